//! Clients that write to disks, to a bucket and to a share, one operation at a time, and the history of that.
//!
//! Invariant: disks and clones are created before the dump, so every recovery knows them.

use hedgerow_admin::{AdminClient, CloneSpec, DiskSpec, HasPolicy as _, NewSnapshot};
use hedgerow_env::Random;
use hedgerow_node::Node;
use hedgerow_protocol::{Encryption, NewBucket, PlacementRule, Principal};

use super::burst::{self, Burst};
use super::outdated::LastWrite;
use super::volume::{BUCKET, LOST, NOTHING, RUN, Volume, text};
use super::{SECOND, Site, share};
use crate::failure::Failure;
use crate::plan::disaster_variety::Layout;
use crate::world::NodeIndex;

/// On every node, and no block of it is written twice: its blobs alone tell its contents.
pub(super) const LOG: &str = "log";
/// On every node, with writes of about 1 MiB.
const LARGE: &str = "large";
/// Of that disk in a plan without layouts.
const LARGE_CELL_BYTES: usize = 128 << 10;
/// Of the busy disk: those of three seconds.
const BUSY_WRITES: usize = 30;

/// A disk's name, copies, containers and layout.
type NewDisk = (&'static str, u8, usize, Option<Layout>);

fn disks(site: &Site) -> Vec<NewDisk> {
    let nodes = u8::try_from(site.members.len()).expect("a few");
    let variety = site.disaster.variety;
    let mut disks = vec![
        ("plain", 3, 3, variety.map(|it| it.plain)),
        ("single", 1, 3, variety.map(|it| it.single)),
        ("small", nodes, 1, None),
        (LOG, nodes, 3, None),
        ("shared", 2, 2, variety.map(|it| it.shared)),
        ("secret", 3, 2, variety.map(|it| it.secret)),
        (LARGE, nodes, 2, variety.map(|it| it.large)),
    ];
    if let Some(variety) = variety {
        disks.push(("shared-too", 2, 1, Some(variety.shared)));
        disks.extend(variety.coded.map(|it| ("coded", 3, 2, Some(it))));
    }
    let layout = |form| Layout {
        form,
        block_size: 4096,
        cell_bytes: 4096,
    };
    let burst = site.disaster.burst.map(layout);
    disks.extend(burst.map(|it| (burst::NAME, 3, burst::CONTAINERS, Some(it))));
    disks
}

async fn create_disk(
    (site, client): (&Site, &AdminClient),
    (name, copies, containers, layout): NewDisk,
    random: &mut Random,
) -> Result<Volume, Failure> {
    let mut spec = DiskSpec {
        name: name.into(),
        size_bytes: if name == "small" { 1 << 20 } else { 1 << 40 },
        replication_factor: Some(copies),
        placement: Some(PlacementRule::Agnostic),
        clustered: name == "secret" && site.disaster.variety.is_some_and(|it| it.is_clustered),
        ..DiskSpec::default()
    }
    .or(layout.map(Layout::policy).unwrap_or_default());
    spec.deduplication.get_or_insert(name == "shared");
    spec.encryption = (spec.encryption).or((name == "secret").then_some(Encryption::Aes256Gcm));
    let (nonce, node) = (Some(random.bits()), site.members[0]);
    let create = || client.provision_disk(spec.clone(), nonce);
    site.until("creating a disk", create).await?;
    let size = |node: Node| async move {
        let listed = node.groups().disk_entries(Some(name), 5 * SECOND).await;
        Some(listed.ok()?.entries.pop()?.record.container_bytes)
    };
    let look = async || {
        let found = site.on((node, 10 * SECOND), size).await;
        found.flatten().ok_or("no answer")
    };
    let mut volume = Volume::new(site, name, containers * RUN);
    volume.container_bytes = site.until("finding a disk", look).await?;
    let scheme = layout.and_then(|it| it.form.scheme);
    volume.is_everywhere = usize::from(copies) == site.members.len() && scheme.is_none();
    volume.tolerated_losses = scheme
        .map_or(copies - 1, hedgerow_env::Scheme::parity)
        .into();
    match layout {
        Some(layout) => volume.cell_bytes = layout.cell_bytes as usize,
        None if name == LARGE => volume.cell_bytes = LARGE_CELL_BYTES,
        None => {}
    }
    Ok(volume)
}

async fn create_bucket(site: &Site, random: &mut Random) -> Result<(), Failure> {
    let node = site.members[0];
    let mut bucket = NewBucket {
        nonce: random.bits(),
        name: BUCKET.into(),
        partitions: Some(2),
        ..NewBucket::default()
    };
    if let Some(variety) = site.disaster.variety {
        let (fields, settings) = (variety.bucket.policy(), &mut bucket.settings);
        let (policy, services) = fields.edits();
        settings.policy = policy;
        settings.set_services(&services);
        settings.set_codec(fields.codec);
        settings.set_erasure(fields.erasure_edit());
    }
    let create = async || {
        let bucket = bucket.clone();
        let work = |node: Node| async move {
            node.objects()
                .service()
                .create(Principal::local(), bucket)
                .await
        };
        site.on((node, 30 * SECOND), work)
            .await
            .ok_or("no answer")?
            .map_err(text)
    };
    site.until("creating the bucket", create).await.map(drop)
}

/// All that clients were told.
#[derive(Debug, Default)]
pub(super) struct History {
    pub(super) volumes: Vec<Volume>,
    pub(super) last_writes: Vec<LastWrite>,
    pub(super) burst: Burst,
    last_tag: u64,
}

impl History {
    pub(super) fn labels(&self) -> Vec<String> {
        self.volumes.iter().map(Volume::label).collect()
    }

    /// Creates the disks, the bucket and the share, and clones of disks that have data.
    pub(super) async fn create(&mut self, site: &Site, random: &mut Random) -> Result<(), Failure> {
        let (client, node) = (site.client(&site.members), site.members[0]);
        for disk in disks(site) {
            let volume = create_disk((site, &client), disk, random).await?;
            self.volumes.push(volume);
        }
        create_bucket(site, random).await?;
        self.volumes.push(Volume::new(site, BUCKET, RUN));
        self.volumes.push(share::create(site, random).await?);
        for _ in 0..12 {
            drop(self.change(site, node, 0, random).await);
        }
        self.add_clone(site, 0, "clone", random).await?;
        if site.disaster.variety.is_some() {
            // Any disk, or the first clone, which makes a chain.
            let parents = self.changing_disks();
            let parent = parents[random.index(parents.len())];
            for _ in 0..3 {
                drop(self.change(site, node, parent, random).await);
            }
            self.add_clone(site, parent, "clone-too", random).await?;
        }
        Ok(())
    }

    /// The positions of the disks that are snapshotted and cloned.
    fn changing_disks(&self) -> Vec<usize> {
        let is_changing = |at: &usize| {
            let volume = &self.volumes[*at];
            volume.snapshot.is_none()
                && !["small", LOG, BUCKET, share::NAME].contains(&&*volume.name)
        };
        (0..self.volumes.len()).filter(is_changing).collect()
    }

    /// Clones the volume at index `parent`.
    pub(super) async fn add_clone(
        &mut self,
        site: &Site,
        parent: usize,
        name: &str,
        random: &mut Random,
    ) -> Result<(), Failure> {
        let (client, nonce) = (site.client(&site.members), Some(random.bits()));
        let mut parent = self.volumes[parent].clone();
        let spec = CloneSpec {
            name: name.into(),
            ..CloneSpec::default()
        };
        let clone = || client.clone_disk(&parent.name, spec.clone(), nonce);
        site.until("cloning", clone).await?;
        (parent.name, parent.is_clone) = (name.into(), true);
        self.volumes.push(parent);
        Ok(())
    }

    /// A new tag; for a deduplicating disk often one that is stored elsewhere.
    pub(super) fn tag(&mut self, at: usize, random: &mut Random) -> u64 {
        self.last_tag += 1;
        match self.volumes[at].name.starts_with("shared") && random.chance(1, 2) {
            true => (1 << 32) + random.below(4),
            false => self.last_tag,
        }
    }

    /// One write, unmap, put or deletion.
    async fn change(
        &mut self,
        site: &Site,
        node: NodeIndex,
        at: usize,
        random: &mut Random,
    ) -> Result<(), String> {
        let volume = &self.volumes[at];
        let (first, is_log) = (random.index(volume.cells.len()), volume.name == LOG);
        if is_log && volume.cells[first].ever.len() > 1 {
            return Ok(());
        }
        let count = match is_log || volume.has_names() {
            true => 1,
            false => 1 + random.index(RUN - first % RUN),
        };
        let tags = match !is_log && random.chance(1, 7) {
            true => vec![NOTHING; count],
            false => (0..count).map(|_| self.tag(at, random)).collect(),
        };
        self.volumes[at].write(site, node, first, tags).await
    }

    /// Writes four to eight cells of each disk at once, so that a replay has blobs of every layout.
    pub(super) async fn write_runs(&mut self, site: &Site, random: &mut Random) {
        for at in self.changing_disks() {
            let run = random.index(self.volumes[at].cells.len() / RUN);
            let count = RUN - random.index(RUN / 2 + 1);
            let first = run * RUN + random.index(RUN - count + 1);
            let tags = Vec::from_iter((0..count).map(|_| self.tag(at, random)));
            let node = site.members[random.index(site.members.len())];
            drop(self.volumes[at].write(site, node, first, tags).await);
        }
    }

    /// Has `node` write to some disk with small cells, and go on holding it.
    pub(super) async fn keep_busy(&mut self, site: &Site, node: NodeIndex, random: &mut Random) {
        let mut disks = self.changing_disks();
        let smallest = disks.iter().map(|at| self.volumes[*at].cell_bytes).min();
        let bytes_max = smallest.unwrap_or_default().max(20 << 10);
        disks.retain(|at| self.volumes[*at].cell_bytes <= bytes_max);
        let (at, mut writes) = (disks[random.index(disks.len())], Vec::new());
        for _ in 0..BUSY_WRITES {
            self.last_tag += 1;
            writes.push((random.index(self.volumes[at].cells.len()), self.last_tag));
        }
        let name = &self.volumes[at].name;
        site.note(&format!("node {node} keeps writing to disk {name}"));
        self.volumes[at].keep_busy(site, node, &writes).await;
    }

    /// Snapshots the disks at these positions at one instant.
    async fn snapshot(&mut self, client: &AdminClient, disks: &[usize], random: &mut Random) {
        let name = format!("s{}", random.bits());
        let new = NewSnapshot {
            name: name.clone(),
            description: String::new(),
            keep_seconds: None,
        };
        let names = Vec::from_iter(disks.iter().map(|at| self.volumes[*at].name.clone()));
        let is_in_doubt = client.create_snapshots(names, new, None).await.is_err();
        for at in disks {
            let mut snapshot = self.volumes[*at].clone();
            (snapshot.snapshot, snapshot.is_in_doubt) = (Some(name.clone()), is_in_doubt);
            self.volumes.push(snapshot);
        }
    }

    /// Some dozens of operations through `nodes`.
    pub(super) async fn work(&mut self, site: &Site, nodes: &[NodeIndex], random: &mut Random) {
        let (client, give_up) = (site.client(nodes), site.env.now() + 90 * SECOND);
        let live = self
            .volumes
            .iter()
            .filter(|it| it.snapshot.is_none())
            .count();
        let is_varied = site.disaster.variety.is_some();
        for _ in 0..10 + random.below(50) {
            let (node, at) = (nodes[random.index(nodes.len())], random.index(live));
            let (changing, mut last) = (self.changing_disks(), self.volumes.len() - 1);
            if is_varied && last > live {
                last -= random.index(last - live + 1);
            }
            match random.below(40) {
                _ if site.env.now() >= give_up => return,
                0..3 if changing.contains(&at) => {
                    let mut disks = vec![at];
                    if is_varied && random.chance(1, 4) {
                        disks.push(changing[random.index(changing.len())]);
                        disks.dedup();
                    }
                    self.snapshot(&client, &disks, random).await;
                }
                3 if let Some(name) = self.volumes[last].snapshot.clone() => {
                    self.volumes[last].is_in_doubt = true;
                    if let Ok(found) = client.find_snapshot(&self.volumes[last].name, &name).await {
                        drop(client.delete_snapshot(&found, false).await);
                    }
                }
                4 if site.disaster.may_split => drop(client.start_split(1).await),
                5 if random.chance(1, 3) => {
                    let is_second = is_varied && random.chance(1, 2);
                    let name = if is_second { "clone-too" } else { "clone" };
                    if let Ok(clone) = client.find_disk(name).await {
                        drop(client.flatten_disk(&clone).await);
                    }
                }
                _ => drop(self.change(site, node, at, random).await),
            }
        }
    }

    /// Overwrites the small disk, and some of the others, lost blocks too. Every write must succeed.
    pub(super) async fn heal(&mut self, site: &Site, random: &mut Random) -> Result<(), Failure> {
        for at in 0..self.volumes.len() {
            for cell in 0..self.volumes[at].cells.len() {
                let volume = &self.volumes[at];
                let is_lost = volume.cells[cell].possible.contains(&LOST);
                let is_wanted =
                    volume.name == "small" || random.chance(1, if is_lost { 2 } else { 6 });
                if volume.snapshot.is_none() && is_wanted {
                    let (tag, node) = (
                        self.tag(at, random),
                        site.members[random.index(site.members.len())],
                    );
                    let mut written = Err(String::new());
                    for _ in 0..10 {
                        if written.is_err() {
                            written = self.volumes[at].write(site, node, cell, vec![tag]).await;
                        }
                    }
                    let name = &self.volumes[at].name;
                    written.map_err(|cause| {
                        Failure::liveness("overwrite", format!("{name} {cell}: {cause}"))
                    })?;
                }
            }
        }
        Ok(())
    }
}
