//! Clients that write to disks, to a bucket and to a share, one operation at a time, and the history of that.
//!
//! Invariant: contents are a function of a tag, so a read tells which write it shows.

use std::collections::BTreeSet;

use bytes::Bytes;
use hedgerow_admin::{CloneSpec, DiskSpec, NewSnapshot};
use hedgerow_env::Random;
use hedgerow_node::{Node, OperationTag};
use hedgerow_protocol::{
    Attributes, DeleteObject, Encryption, NewBucket, ObjectError, ObjectRange, PlacementRule,
    Precondition, Principal, VersionChoice,
};
use hedgerow_proxy::IoError;

use super::{SECOND, Site, share};
use crate::scenario::Failure;
use crate::world::NodeIndex;

pub(super) const BLOCK_BYTES: u64 = 4096;
/// Neighbours within a container.
const RUN: usize = 8;
/// The tag of zeros, and of an object that is not there.
pub(super) const NOTHING: u64 = 0;
/// What a read makes of a range that is lost.
pub(super) const LOST: u64 = u64::MAX;
/// The bucket's name.
const BUCKET: &str = "photos";
/// On every node, and no block of it is written twice: its blobs alone tell its contents.
pub(super) const LOG: &str = "log";

/// Its cells are far apart, and a write fills all the space between them: up to 1 MiB.
const LARGE: &str = "large";
const LARGE_CELL_BLOCKS: u64 = 32;

/// A block, an object or a file.
#[derive(Debug, Clone)]
pub(super) struct Cell {
    /// The last acknowledged tag, and the later ones of unknown outcome.
    pub(super) possible: BTreeSet<u64>,
    /// Every tag that it may ever have had.
    pub(super) ever: BTreeSet<u64>,
}

impl Cell {
    fn note(&mut self, tag: u64, is_acknowledged: bool) {
        if is_acknowledged {
            self.possible.clear();
        }
        self.possible.insert(tag);
        self.ever.insert(tag);
    }
}

/// A disk, a snapshot, the bucket or the share.
#[derive(Debug, Clone)]
pub(super) struct Volume {
    pub(super) name: String,
    pub(super) snapshot: Option<String>,
    /// Whether each node that the cluster began with has a copy.
    pub(super) is_everywhere: bool,
    /// Its creation or its deletion has an unknown outcome.
    pub(super) is_in_doubt: bool,
    container_bytes: u64,
    pub(super) cells: Vec<Cell>,
}

impl Volume {
    pub(super) fn label(&self) -> String {
        (self.snapshot.iter()).fold(self.name.clone(), |disk, name| format!("{disk}@{name}"))
    }

    pub(super) fn is_bucket(&self) -> bool {
        self.name == BUCKET
    }

    fn is_share(&self) -> bool {
        self.name == share::NAME
    }

    /// Whether its cells are objects or files, whose place only rows tell.
    pub(super) fn has_names(&self) -> bool {
        self.is_bucket() || self.is_share()
    }

    /// `cell` as a user would name it.
    pub(super) fn place(&self, cell: usize) -> String {
        let label = self.label();
        match (self.is_bucket(), self.is_share()) {
            (true, _) => format!("object {cell} of bucket {label}"),
            (_, true) => format!("file {cell} of share {label}"),
            _ => format!("block {} of disk {label}", self.offset(cell) / BLOCK_BYTES),
        }
    }

    fn cell_blocks(&self) -> u64 {
        if self.name == LARGE {
            LARGE_CELL_BLOCKS
        } else {
            1
        }
    }

    /// Where a write to `cell` begins.
    fn start(&self, cell: usize) -> u64 {
        let within = (cell % RUN) as u64 * self.cell_blocks() * BLOCK_BYTES;
        (cell / RUN) as u64 * self.container_bytes + within
    }

    /// The block of `cell` that is read.
    pub(super) fn offset(&self, cell: usize) -> u64 {
        self.start(cell) + (cell as u64 * 13 % self.cell_blocks()) * BLOCK_BYTES
    }

    /// The tag that `cell` shows through `node`: `Ok(None)` for contents that were never written there.
    pub(super) async fn read(
        &self,
        site: &Site,
        node: NodeIndex,
        cell: usize,
    ) -> Result<Option<u64>, String> {
        let (name, offset, is_bucket) = (self.name.clone(), self.offset(cell), self.is_bucket());
        let data = if let Some(snapshot) = &self.snapshot {
            let client = site.client(&[node]);
            let found = client.find_snapshot(&name, snapshot).await.map_err(text)?;
            match client.read_snapshot(&found, offset, 4096).await {
                Err(error) if error.message.contains("it is lost") => None,
                read => Some(read.map_err(text)?.to_vec()),
            }
        } else {
            let read = move |node| async move {
                match is_bucket {
                    true => get(&node, cell).await,
                    false if name == share::NAME => share::read(&node, cell).await,
                    false => read(&node, &name, offset).await,
                }
            };
            site.on((node, 60 * SECOND), read)
                .await
                .ok_or("no answer")??
        };
        let Some(data) = data else {
            return Ok(Some(LOST));
        };
        let is_written = |tag: &u64| *tag != LOST && contents(*tag, is_bucket) == data;
        Ok(self.cells[cell].ever.iter().copied().find(is_written))
    }

    /// Gives the cells from `first` on these tags, in one operation.
    pub(super) async fn write(
        &mut self,
        site: &Site,
        node: NodeIndex,
        first: usize,
        tags: Vec<u64>,
    ) -> Result<(), String> {
        let (name, offset, is_bucket) = (self.name.clone(), self.start(first), self.is_bucket());
        let blocks = usize::try_from(self.cell_blocks()).expect("few");
        let own = Vec::from_iter(tags.iter().flat_map(|tag| [*tag].repeat(blocks)));
        let work = move |node| async move {
            match is_bucket {
                true => put(&node, first, own[0]).await.map_err(text),
                false if name == share::NAME => {
                    let data = (own[0] != NOTHING).then(|| contents(own[0], false));
                    share::write(&node, first, data).await
                }
                false => write(&node, &name, offset, &own).await,
            }
        };
        let outcome = site.on((node, 60 * SECOND), work).await;
        let outcome = outcome.unwrap_or_else(|| Err("no answer".into()));
        for (cell, tag) in self.cells[first..].iter_mut().zip(tags) {
            cell.note(tag, outcome.is_ok());
        }
        outcome
    }
}

pub(super) fn text(error: impl std::fmt::Display) -> String {
    error.to_string()
}

/// An object has from one to twelve blocks.
fn contents(tag: u64, is_object: bool) -> Vec<u8> {
    let blocks = match (is_object, tag) {
        (true, NOTHING) => 0,
        (true, _) => 1 + tag % 12,
        (false, _) => 1,
    };
    let mut bytes = vec![0; usize::try_from(blocks * BLOCK_BYTES).expect("small")];
    if tag != NOTHING {
        Random::from_seed(tag).fill(&mut bytes);
    }
    bytes
}

/// `None` if the block is lost.
async fn read(node: &Node, name: &str, offset: u64) -> Result<Option<Vec<u8>>, String> {
    let proxy = node.proxy().ok_or("no proxy runs")?;
    let disk = proxy.attach(name).await.map_err(text)?;
    let read = disk.read(offset, BLOCK_BYTES).await;
    drop(proxy.detach(&disk).await);
    match read {
        Err(IoError::Damaged(cause)) if cause.contains("it is lost") => Ok(None),
        read => Ok(Some(read.map_err(text)?.to_vec())),
    }
}

async fn write(node: &Node, name: &str, offset: u64, tags: &[u64]) -> Result<(), String> {
    let proxy = node.proxy().ok_or("no proxy runs")?;
    let disk = proxy.attach(name).await.map_err(text)?;
    let data = Bytes::from_iter(tags.iter().flat_map(|tag| contents(*tag, false)));
    let written = match tags[0] {
        NOTHING => disk.zero(offset, data.len() as u64, OperationTag(1)).await,
        tag => disk.write(offset, data, OperationTag(tag)).await,
    };
    drop(proxy.detach(&disk).await);
    written.map_err(text)
}

/// Empty if there is no such object, and `None` if it is damaged.
async fn get(node: &Node, cell: usize) -> Result<Option<Vec<u8>>, String> {
    let get = async {
        let (bucket, key) = (node.objects().bucket(BUCKET).await?, cell.to_string());
        let mut download = bucket
            .get(&key, VersionChoice::Current, ObjectRange::All)
            .await?;
        let mut data = Vec::new();
        while let Some(piece) = download.next().await? {
            data.extend_from_slice(&piece);
        }
        Ok(data)
    };
    match get.await {
        Err(ObjectError::NoSuchKey) => Ok(Some(Vec::new())),
        Err(ObjectError::Damaged(_)) => Ok(None),
        got => got.map(Some).map_err(text),
    }
}

async fn put(node: &Node, cell: usize, tag: u64) -> Result<(), ObjectError> {
    let (bucket, key) = (node.objects().bucket(BUCKET).await?, cell.to_string());
    if tag == NOTHING {
        let deletion = DeleteObject {
            key,
            ..DeleteObject::default()
        };
        return bucket.delete(deletion).await.map(drop);
    }
    let data = contents(tag, true);
    let mut staging = bucket.stage(Some(data.len() as u64))?;
    staging.write(&data).await?;
    let (body, attributes) = (staging.finish().await?, Attributes::default());
    (bucket
        .put(&key, body, attributes, Precondition::default())
        .await)
        .map(drop)
}

async fn create_bucket(site: &Site, random: &mut Random) -> Result<(), Failure> {
    let node = site.members[0];
    let bucket = NewBucket {
        nonce: random.bits(),
        name: BUCKET.into(),
        partitions: Some(2),
        ..NewBucket::default()
    };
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
    last_tag: u64,
}

impl History {
    pub(super) fn labels(&self) -> Vec<String> {
        self.volumes.iter().map(Volume::label).collect()
    }

    fn add(&mut self, name: &str, (container_bytes, cells): (u64, usize), is_everywhere: bool) {
        let blank = Cell {
            possible: [NOTHING].into(),
            ever: [NOTHING].into(),
        };
        self.volumes.push(Volume {
            name: name.into(),
            snapshot: None,
            is_everywhere,
            is_in_doubt: false,
            container_bytes,
            cells: vec![blank; cells],
        });
    }

    /// Creates the disks and the bucket, and a clone of the first disk once that has data.
    pub(super) async fn create(&mut self, site: &Site, random: &mut Random) -> Result<(), Failure> {
        let (client, node) = (site.client(&site.members), site.members[0]);
        let nodes = u8::try_from(site.members.len()).expect("a few");
        // The name, the copies, and the containers.
        let disks = [
            ("plain", 3, 3),
            ("single", 1, 3),
            ("small", nodes, 1),
            (LOG, nodes, 3),
            ("shared", 2, 2),
            ("secret", 3, 2),
            (LARGE, nodes, 2),
        ];
        for (name, copies, containers) in disks {
            let spec = DiskSpec {
                name: name.into(),
                size_bytes: if containers == 1 { 1 << 20 } else { 1 << 40 },
                replication_factor: Some(copies),
                placement: Some(PlacementRule::Agnostic),
                deduplication: Some(name == "shared"),
                encryption: (name == "secret").then_some(Encryption::Aes256Gcm),
                ..DiskSpec::default()
            };
            let nonce = Some(random.bits());
            site.until("creating a disk", || {
                client.provision_disk(spec.clone(), nonce)
            })
            .await?;
            let size = |node: Node| async move {
                let mut listed = node
                    .groups()
                    .disk_entries(Some(name), 5 * SECOND)
                    .await
                    .ok()?;
                Some(listed.entries.pop()?.record.container_bytes)
            };
            let look = async || {
                site.on((node, 10 * SECOND), size)
                    .await
                    .flatten()
                    .ok_or("no answer")
            };
            let container_bytes = site.until("finding a disk", look).await?;
            self.add(name, (container_bytes, containers * RUN), copies == nodes);
        }
        create_bucket(site, random).await?;
        self.add(BUCKET, (0, RUN), false);
        share::create(site, random).await?;
        self.add(share::NAME, (0, RUN), false);
        for _ in 0..12 {
            drop(self.change(site, node, 0, random).await);
        }
        self.add_clone(site, 0, "clone", random).await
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
        let parent = self.volumes[parent].clone();
        let spec = CloneSpec {
            name: name.into(),
            ..CloneSpec::default()
        };
        let clone = || client.clone_disk(&parent.name, spec.clone(), nonce);
        site.until("cloning", clone).await?;
        self.volumes.push(Volume {
            name: name.into(),
            ..parent
        });
        Ok(())
    }

    /// A new tag; for the deduplicating disk often one that it has elsewhere.
    pub(super) fn tag(&mut self, at: usize, random: &mut Random) -> u64 {
        self.last_tag += 1;
        match self.volumes[at].name == "shared" && random.chance(1, 2) {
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

    /// Some dozens of operations through `nodes`.
    pub(super) async fn work(&mut self, site: &Site, nodes: &[NodeIndex], random: &mut Random) {
        let (client, give_up) = (site.client(nodes), site.env.now() + 90 * SECOND);
        let live = self
            .volumes
            .iter()
            .filter(|it| it.snapshot.is_none())
            .count();
        for _ in 0..10 + random.below(50) {
            let (node, at) = (nodes[random.index(nodes.len())], random.index(live));
            let (disk, last) = (self.volumes[at].name.clone(), self.volumes.len() - 1);
            match random.below(40) {
                _ if site.env.now() >= give_up => return,
                0..3 if !["small", LOG, BUCKET, share::NAME].contains(&&*disk) => {
                    let name = format!("s{}", random.bits());
                    let new = NewSnapshot {
                        name: name.clone(),
                        description: String::new(),
                        keep_seconds: None,
                    };
                    let is_in_doubt = client.create_snapshot(&disk, new, None).await.is_err();
                    let snapshot = Some(name);
                    self.volumes.push(Volume {
                        snapshot,
                        is_in_doubt,
                        ..self.volumes[at].clone()
                    });
                }
                3 if let Some(name) = self.volumes[last].snapshot.clone() => {
                    self.volumes[last].is_in_doubt = true;
                    if let Ok(found) = client.find_snapshot(&self.volumes[last].name, &name).await {
                        drop(client.delete_snapshot(&found, false).await);
                    }
                }
                4 if site.disaster.may_split => drop(client.start_split(1).await),
                5 if random.chance(1, 3) => {
                    if let Ok(clone) = client.find_disk("clone").await {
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
