//! Where every container and Raft group stands at one moment: the input of the oracles on healing.
//!
//! Nodes and stores come from the world, placements from the state of confirmed shard leaders, and
//! memberships from Raft itself.
//! Does not: judge, or use the product's replication report.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use hedgerow_env::{FamilyId, GroupId, NodeId, Scheme, StoreId, VirtualDiskId};
use hedgerow_node::Node;
use hedgerow_pages::shard::inspect::{self, Companion, Held, Placed};
use hedgerow_pages::{GroupReplica, Leadership, View};
use hedgerow_protocol::{
    ClusterView, DiskEntry, DiskState, DomainId, Location, PlacementRule, Policy, ROOT_GROUP,
    Residence, Roles, RootAnswer, RootQuery, ShardTable, Topology,
};

use super::history;
use super::openings::leads;
use super::replicas::records;
use super::sites::Sites;
use super::stripes::Spread;
use crate::view::ReadOnlyCluster;
use crate::view::asking::on_node;
use crate::world::NodeIndex;

/// One question to the root.
pub(crate) const ASK_TIMEOUT: Duration = Duration::from_secs(3);

/// A running node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Host {
    pub(crate) node: NodeId,
    pub(crate) place: Location,
    pub(crate) roles: Roles,
    pub(crate) stores: BTreeMap<StoreId, Residence>,
}

/// What a disk asks of its containers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Wanted {
    pub(crate) policy: Policy,
    pub(crate) sites: Sites,
    /// The scheme of its cold data.
    pub(crate) erasure: Option<Scheme>,
    /// Set for a companion, whose replication factor is its number of fragments.
    pub(crate) spread: Option<Spread>,
    /// The disk that wrote the data is rack-aware, whichever rule its clones ask for.
    pub(crate) has_rack_aware_owner: bool,
}

impl Wanted {
    pub(crate) fn of_disk(entry: &DiskEntry) -> Self {
        Self {
            sites: Sites(entry.options.data_centres()),
            policy: entry.record.policy.clone(),
            erasure: entry.options.erasure().map(|it| it.scheme),
            spread: None,
            has_rack_aware_owner: false,
        }
    }

    /// What it asks of its companions of `scheme`.
    pub(crate) fn of_companion(&self, scheme: Scheme, topology: &Topology) -> Self {
        let keepers = topology.nodes.iter().filter(|node| node.keeps_data());
        let places = keepers.map(|node| &node.location);
        let places = places.filter(|place| self.sites.admit(&place.data_centre));
        let mut wanted = self.clone();
        let sites = BTreeSet::from_iter(places.clone().map(|place| &place.data_centre));
        if self.has_rack_aware_owner && sites.len() <= 1 {
            wanted.policy.placement = PlacementRule::RackAware;
        }
        wanted.spread = Some(Spread::new(scheme, wanted.policy.placement, places));
        wanted.policy.replication_factor = scheme.width();
        if wanted.policy.residence == Residence::Auto {
            wanted.policy.residence = Residence::Hdd;
        }
        wanted
    }

    /// Whether `hosts` have the nodes and failure domains for a companion. True for copies.
    pub(crate) fn fits(&self, hosts: &[Host]) -> bool {
        let admitted = hosts.iter().filter(|host| self.admits(host));
        self.spread
            .is_none_or(|spread| spread.fits(admitted.map(|host| &host.place)))
    }

    /// How many lost nodes its data has to survive.
    fn losses(&self) -> u8 {
        self.erasure
            .map_or(self.policy.replication_factor - 1, Scheme::parity)
    }

    /// Whether `host` may hold a copy.
    pub(crate) fn admits(&self, host: &Host) -> bool {
        host.roles.contains(Roles::HBLOCK) && self.sites.admit(&host.place.data_centre)
    }

    /// Whether it has more copies than `other`, or spreads them more widely.
    fn exceeds(&self, other: &Self) -> bool {
        let spread = |Self { policy, sites, .. }: &Self| {
            let copies = usize::from(policy.replication_factor);
            let is_named = (1..copies).contains(&sites.0.len());
            let most = if is_named { sites.0.len() } else { copies };
            let counts_sites = policy.placement == PlacementRule::DataCentreAware;
            (policy.placement, counts_sites.then_some(most))
        };
        self.policy.replication_factor > other.policy.replication_factor
            || spread(self) > spread(other)
    }
}

/// The cluster at one moment.
#[derive(Debug)]
pub(crate) struct Census {
    pub(crate) hosts: Vec<Host>,
    pub(crate) view: ClusterView,
    pub(crate) table: ShardTable,
    /// The disks that are not being deleted, and those that clones keep.
    pub(crate) disks: BTreeMap<VirtualDiskId, Wanted>,
    /// The domains of those that deduplicate.
    pub(crate) domain_of: BTreeMap<VirtualDiskId, DomainId>,
    /// The live disks, and those in the trash.
    pub(crate) entries: Vec<DiskEntry>,
    /// The same disks, each with its ancestors.
    readers: BTreeMap<VirtualDiskId, Vec<VirtualDiskId>>,
    /// Their placed containers, and those of dropped disks that they refer to.
    pub(crate) containers: Vec<Placed>,
    pub(crate) blobs: Vec<Held>,
    /// Those of the containers that hold fragments.
    pub(crate) companions: Vec<Companion>,
    /// Each group as its leader has it.
    pub(crate) groups: BTreeMap<GroupId, Leadership>,
}

impl Census {
    /// Fails, with the reason, while a group has no leader or a shard is being split.
    pub(crate) async fn take(cluster: &ReadOnlyCluster) -> Result<Self, String> {
        let (asked, _) = leader(cluster, ROOT_GROUP).await?;
        let mut census = Self::of_root(cluster, &asked)
            .await
            .ok_or("the root does not answer, or a shard is being split")?;
        for record in records(census.table.clone()) {
            let (_, replica) = leader(cluster, record.group).await?;
            census.groups.insert(record.group, replica.leadership());
            if record.group != ROOT_GROUP {
                let found = read_shard(cluster, &*replica).await;
                let (containers, blobs, companions) =
                    found.ok_or("the state of a shard's leader cannot be read")?;
                census.containers.extend(containers);
                census.blobs.extend(blobs);
                census.companions.extend(companions);
            }
        }
        let mut containers = std::mem::take(&mut census.containers);
        // A dissolved companion keeps only its epoch.
        containers.retain(|placed| !placed.placement.members.is_empty());
        containers.retain(|placed| census.try_wanted(placed).is_some());
        let kept: BTreeSet<_> = containers.iter().map(|placed| placed.container).collect();
        (census.blobs).retain(|held| kept.contains(&held.name.container));
        (census.companions).retain(|it| kept.contains(&it.container));
        census.containers = containers;
        Ok(census)
    }

    /// What one of [`Census::containers`] is to have: the most that any live disk asks for which
    /// may read it. With pins it serves its whole domain, and the clones of those disks.
    pub(crate) fn wanted(&self, placed: &Placed) -> Wanted {
        let wanted = self.wanted_at_home(placed);
        match placed.container.scheme() {
            Some(scheme) => wanted.of_companion(scheme, &self.view.topology),
            None => wanted,
        }
    }

    /// The same, but for a companion what its home is to have.
    pub(crate) fn wanted_at_home(&self, placed: &Placed) -> Wanted {
        self.try_wanted(placed).expect("others were left out")
    }

    /// The families that have a companion, or ask for a scheme, that `hosts` cannot hold.
    pub(crate) fn cramped_families(&self, hosts: &[Host]) -> BTreeSet<FamilyId> {
        let placed = (self.containers.iter()).filter(|it| !self.wanted(it).fits(hosts));
        let asking = self.entries.iter().filter(|entry| {
            let wanted = Wanted::of_disk(entry);
            let coded = |scheme| wanted.of_companion(scheme, &self.view.topology);
            wanted.erasure.is_some_and(|it| !coded(it).fits(hosts))
        });
        let asking = asking.map(|entry| entry.record.family);
        placed.map(|it| it.container.family).chain(asking).collect()
    }

    fn try_wanted(&self, placed: &Placed) -> Option<Wanted> {
        let own = self.wanted_of(|disk| *disk == placed.container.disk.home());
        let shared = (placed.pinned_domain)
            .and_then(|domain| self.wanted_of(|disk| self.domain_of.get(disk) == Some(&domain)));
        let mut wanted = shared.or_else(|| own.clone())?;
        if let Some(own) = own.filter(|_| wanted.policy.residence != Residence::Flash) {
            wanted.policy.residence = own.policy.residence;
        }
        Some(wanted)
    }

    /// What the readers ask of the data of the disks that `wrote` it.
    fn wanted_of(&self, wrote: impl Fn(&VirtualDiskId) -> bool) -> Option<Wanted> {
        let most = |all: &[&Wanted]| {
            let mut most = (*all.first()?).clone();
            let policies = || all.iter().map(|one| &one.policy);
            most.policy.replication_factor = policies().map(|one| one.replication_factor).max()?;
            most.policy.placement = policies().map(|one| one.placement).max()?;
            let names: BTreeSet<_> = all.iter().flat_map(|one| one.sites.0.clone()).collect();
            let is_any = all.iter().any(|one| one.sites.0.is_empty());
            most.sites = Sites(names.into_iter().filter(|_| !is_any).collect());
            Some(most)
        };
        let has = |all: &[&Wanted], kind| all.iter().any(|one| one.policy.residence == kind);
        let owners = self.readers.keys().filter(|disk| wrote(disk));
        let owners: Vec<&Wanted> = owners.map(|disk| &self.disks[disk]).collect();
        let owned = most(&owners);
        let heirs = (self.readers.iter()).filter(|(_, ancestors)| ancestors.iter().any(&wrote));
        let heirs = heirs.map(|(disk, _)| &self.disks[disk]);
        let strongest = heirs.clone().filter_map(|heir| heir.erasure).max();
        let asked = owned.as_ref().map_or(strongest, |owned| owned.erasure);
        let erasure = asked.filter(|it| heirs.clone().all(|heir| heir.losses() <= it.parity()));
        let heirs = heirs.filter(|heir| owned.as_ref().is_none_or(|owned| heir.exceeds(owned)));
        let all: Vec<&Wanted> = owners.iter().copied().chain(heirs).collect();
        let mut wanted = most(&all)?;
        wanted.erasure = erasure;
        wanted.has_rack_aware_owner =
            (owners.iter()).any(|one| one.policy.placement == PlacementRule::RackAware);
        if has(
            if owners.is_empty() { &all } else { &owners },
            Residence::Flash,
        ) {
            wanted.policy.residence = Residence::Flash;
        } else if owners.is_empty() && has(&all, Residence::Auto) {
            wanted.policy.residence = Residence::Auto;
        }
        Some(wanted)
    }

    fn add_disks(&mut self, entries: &[DiskEntry]) {
        let parent_of = |disk: &VirtualDiskId| {
            let entry = entries.iter().find(|entry| entry.record.disk == *disk)?;
            entry.ancestry().parent.map(|link| link.id.disk)
        };
        for entry in entries {
            let disk = entry.record.disk;
            self.disks.insert(disk, Wanted::of_disk(entry));
            if let Some(domain) = entry.options.dedup_domain() {
                self.domain_of.insert(disk, DomainId(domain));
            }
            if entry.record.is_kept() {
                let ancestors = std::iter::successors(parent_of(&disk), parent_of);
                self.readers.insert(disk, ancestors.collect());
                self.entries.push(entry.clone());
            }
        }
    }

    async fn of_root(cluster: &ReadOnlyCluster, asked: &Node) -> Option<Self> {
        let groups = asked.groups().clone();
        let asking = async move {
            let view = groups.cluster_view(ASK_TIMEOUT).await.ok()?;
            let disks = groups.disk_entries(None, ASK_TIMEOUT).await.ok()?;
            let split = groups.root_query(RootQuery::Split, ASK_TIMEOUT).await;
            let table = groups.root_query(RootQuery::Table, ASK_TIMEOUT).await;
            match (split.ok()?, table.ok()?) {
                (RootAnswer::Split(None), RootAnswer::Table(table)) => Some((view, disks, table)),
                _ => None,
            }
        };
        let (view, disks, table) = on_node(cluster.world(), asked, asking).await??;
        let entries = disks.entries.into_iter();
        let disks = entries
            .filter(|entry| entry.record.state != DiskState::Deleting)
            .chain(history::retained(cluster).await.ok()?);
        let mut census = Self {
            hosts: running_hosts(cluster),
            view,
            table,
            disks: BTreeMap::new(),
            domain_of: BTreeMap::new(),
            readers: BTreeMap::new(),
            containers: Vec::new(),
            blobs: Vec::new(),
            companions: Vec::new(),
            entries: Vec::new(),
            groups: BTreeMap::new(),
        };
        census.add_disks(&disks.collect::<Vec<_>>());
        Some(census)
    }

    /// The stores of each container's members, and of each group's.
    pub(crate) fn memberships(&self) -> impl Iterator<Item = BTreeSet<StoreId>> {
        let containers = self.containers.iter().map(|placed| {
            let members = placed.placement.members.iter();
            members.map(|member| member.store).collect()
        });
        let groups = self.groups.values().map(|group| {
            let members = group.members.iter();
            members.map(|member| member.member.store).collect()
        });
        containers.chain(groups)
    }
}

/// The nodes that run, and are not lost or removed.
pub(crate) fn running_hosts(cluster: &ReadOnlyCluster) -> Vec<Host> {
    let nodes = cluster.nodes().into_iter();
    let nodes = nodes.filter(|(index, _)| !cluster.is_gone(*index));
    nodes
        .map(|(index, node)| host(cluster, index, &node))
        .collect()
}

/// The running node that has `store`.
pub(crate) fn host_of(hosts: &[Host], store: StoreId) -> Option<&Host> {
    hosts.iter().find(|host| host.stores.contains_key(&store))
}

/// The root's topology and state, through whichever node answers first.
pub(crate) async fn root_view(cluster: &ReadOnlyCluster) -> Option<ClusterView> {
    for (_, node) in cluster.nodes() {
        let groups = node.groups().clone();
        let asking = async move { groups.cluster_view(ASK_TIMEOUT).await.ok() };
        if let Some(view) = on_node(cluster.world(), &node, asking).await.flatten() {
            return Some(view);
        }
    }
    None
}

/// Where the world has put a node.
pub(super) fn place(cluster: &ReadOnlyCluster, index: NodeIndex) -> Location {
    let spec = cluster.world().spec(index);
    Location {
        data_centre: spec.dc,
        rack: spec.rack,
    }
}

fn host(cluster: &ReadOnlyCluster, index: NodeIndex, node: &Node) -> Host {
    let stores = cluster.stores_of(index, node).into_iter();
    Host {
        node: node.id(),
        place: place(cluster, index),
        roles: cluster.plan().roles(index),
        stores: stores
            .map(|store| (store.id(), cluster.residence(index, &store)))
            .collect(),
    }
}

/// The replica that a majority confirms as the leader, and its node.
pub(super) async fn leader(
    cluster: &ReadOnlyCluster,
    group: GroupId,
) -> Result<(Node, Arc<dyn GroupReplica>), String> {
    for (_, node) in cluster.nodes() {
        for replica in node.replicas() {
            if replica.group() == group
                && replica.leadership().is_leader
                && leads(cluster.world(), &*replica).await
            {
                return Ok((node, replica));
            }
        }
    }
    Err(format!("Raft group {group} has no leader"))
}

async fn read_shard(
    cluster: &ReadOnlyCluster,
    replica: &dyn GroupReplica,
) -> Option<(Vec<Placed>, Vec<Held>, Vec<Companion>)> {
    read_replica(cluster, replica, |view| {
        let blobs = inspect::contents(view).map(|contents| contents.blobs);
        let companions = inspect::companions(view).ok()?;
        Some((inspect::placements(view).ok()?, blobs.ok()?, companions))
    })
    .await
}

/// What `look` finds in a replica's state.
pub(crate) async fn read_replica<T: Send + 'static>(
    cluster: &ReadOnlyCluster,
    replica: &dyn GroupReplica,
    look: fn(&dyn View) -> Option<T>,
) -> Option<T> {
    let found = Arc::new(Mutex::new(None));
    let filling = Arc::clone(&found);
    let read = replica.read(Box::new(move |view, _| {
        let Ok(view) = view else { return };
        *filling.lock().expect("no panic under this lock") = look(view);
    }));
    // A replica that is stopped meanwhile never answers.
    let limit = std::pin::pin!(cluster.world().sleep(ASK_TIMEOUT));
    drop(futures_util::future::select(read, limit).await);
    found.lock().expect("no panic under this lock").take()
}

#[cfg(test)]
pub(crate) mod fixtures {
    use hedgerow_env::{ContainerId, Generation, PlacementEpoch};
    use hedgerow_protocol::{Layout, MemberState, Placement, PlacementMember};

    use super::*;

    /// Node n, from 1, has store n and stands in the n-th of these (data centre, rack) pairs.
    pub(crate) fn hosts(places: &[(u8, u8)]) -> Vec<Host> {
        let host = |(number, (centre, rack)): (u64, &(u8, u8))| Host {
            node: NodeId(number),
            place: Location {
                data_centre: centre.to_string(),
                rack: rack.to_string(),
            },
            roles: Roles::ALL,
            stores: [(StoreId(number), Residence::Hdd)].into(),
        };
        (1..).zip(places).map(host).collect()
    }

    pub(crate) fn wanted(replication_factor: u8, placement: PlacementRule) -> Wanted {
        Wanted {
            policy: Policy {
                replication_factor,
                placement,
                ..Policy::default()
            },
            sites: Sites::default(),
            erasure: None,
            spread: None,
            has_rack_aware_owner: false,
        }
    }

    /// A container of 100 bytes with these active members.
    pub(crate) fn placed(stores: &[u64]) -> Placed {
        let copies = u8::try_from(stores.len()).unwrap();
        let member = |store: &u64| PlacementMember {
            store: StoreId(*store),
            node: NodeId(*store),
            state: MemberState::Active,
        };
        Placed {
            container: ContainerId::default(),
            placement: Placement {
                epoch: PlacementEpoch(1),
                generation: Generation(1),
                members: stores.iter().map(member).collect(),
                layout: Layout::Replicated { copies },
                write_quorum: copies / 2 + 1,
            },
            stored_bytes: 100,
            lacking: Vec::new(),
            pinned_domain: None,
        }
    }
}
