//! What shards commit, looked at while faults strike: a blob has its write quorum of copies, and they stand
//! in two domains of the disk's placement rule where its members do (invariant 3 of pages.md).
//!
//! A blob is judged when it is seen first, and only if its container's placement has not changed since
//! the look before: whoever holds it then held it when it was committed, or has got it since. So a
//! commit with too few copies shows as long as the late ones are on their way. A replica that is behind the last one
//! looked at may show a blob that came and went under an earlier placement, and is not asked for that. And while its
//! writer may commit, the shard remembers that its name was used (invariant 6 there), whichever shard that is by now.
//!
//! A disk that was moved to a node elsewhere takes its copies along, and nobody commits them anew: they may
//! span domains as its members stood before, or as they stand now.
//!
//! The shard also counts for each member how many blobs it lacks, and catching up rests on that.
//!
//! Where no disk is damaged, no blob is ever held by fewer members than its write quorum afterwards either:
//! a member leaves only when enough others hold what it holds.
//!
//! Where operators change the first disk's policy, a blob may have been committed under any of its policies.
//! A change of its replication factor also reaches the containers of other disks whose data it shares.
//!
//! A coded blob has all its fragments, and no more than m of them in one domain.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use hedgerow_env::{BlobName, ContainerId, GroupId, PlacementEpoch, StoreId, VirtualDiskId};
use hedgerow_pages::GroupReplica;
use hedgerow_pages::shard::inspect::{self, Contents, Held};
use hedgerow_protocol::{Location, PlacementRule, Policy, ROOT_GROUP, Topology};

use super::place::holders;
use super::references::References;
use super::stripes::Spread;
use crate::failure::Failure;
use crate::plan::OperatorOp;
use crate::view::ReadOnlyCluster;
use crate::world::World;

const ORACLE: &str = "commits";
/// The root numbers disks from 1, and a run makes its own before any other.
const FIRST_DISK: VirtualDiskId = VirtualDiskId(1);
/// Between two looks at what shards have.
const PAUSE: Duration = Duration::from_secs(1);

/// What was seen so far.
#[derive(Debug, Default)]
pub struct Commits {
    /// Names that some shard had at some time.
    names: BTreeSet<BlobName>,
    epochs: BTreeMap<ContainerId, PlacementEpoch>,
    /// The log index of the latest state that was looked at.
    latest: BTreeMap<GroupId, u64>,
    /// Where stores stood at the last look.
    locations: BTreeMap<StoreId, Location>,
    /// Where those stood whose disks were moved to nodes elsewhere, before the last time.
    former: BTreeMap<StoreId, Location>,
    /// The policies that the first disk may have had, in a run that changes it.
    policies: Vec<Policy>,
    /// The first disk may be on its way into one data centre, where its fragments have no limit.
    changes_sites: bool,
    next_ns: u64,
}

impl Commits {
    /// The names of all blobs that were seen.
    #[must_use]
    pub fn names(&self) -> &BTreeSet<BlobName> {
        &self.names
    }

    /// Looks into one replica of each shard, now and then.
    ///
    /// # Errors
    /// A blob was committed without its quorum, or a reference lacks its pin.
    pub(crate) async fn look(
        &mut self,
        cluster: &ReadOnlyCluster,
        references: &References,
    ) -> Result<(), Failure> {
        let (world, rule) = (cluster.world(), cluster.plan().policy.placement);
        if world.now_ns() < self.next_ns {
            return Ok(());
        }
        let is_sound = |index| !cluster.is_damaged(index);
        // Removing a dead node drops its members at once.
        let sound = cluster.indexes().into_iter().all(is_sound) && cluster.lost_stores().is_empty();
        self.next_ns = world.now_ns() + u64::try_from(PAUSE.as_nanos()).expect("a second");
        self.policies = cluster.plan().first_policies();
        self.changes_sites = cluster.plan().operators.iter().any(|action| {
            matches!(&action.deed, OperatorOp::SetPolicy(edit) if edit.placement.is_some())
        });
        let mut looked = BTreeSet::from([ROOT_GROUP]);
        let mut shared = inspect::Shared::default();
        for (_, node) in cluster.nodes() {
            let topology = node.groups().directory().topology();
            for replica in node.replicas() {
                if !looked.insert(replica.group()) {
                    continue;
                }
                let (index, found) = contents_of(world, &*replica).await;
                if let Some(wrong) = found.miscounted.first() {
                    let text = format!(
                        "container {}: the shard's count of the blobs that a member lacks is \
                         wrong: {wrong:?}",
                        wrong.container
                    );
                    return Err(Failure::correctness(ORACLE, text));
                }
                self.follow(&topology);
                let is_behind = self.is_behind(replica.group(), index);
                if sound {
                    let mut served = found.blobs.iter().filter(|held| !held.is_elsewhere);
                    served.try_for_each(|held| has_quorum(cluster, held))?;
                }
                self.judge(found.blobs, &topology, rule, is_behind)?;
                shared.add(found.shared);
            }
        }
        references.look(cluster, &shared).await
    }

    /// Whether a later state of the group was looked at before.
    fn is_behind(&mut self, group: GroupId, index: u64) -> bool {
        let latest = self.latest.entry(group).or_default();
        let is_behind = index < *latest;
        *latest = index.max(*latest);
        is_behind
    }

    /// Notes which stores stand elsewhere than before.
    fn follow(&mut self, topology: &Topology) {
        for node in &topology.nodes {
            for store in &node.stores {
                let before = self.locations.insert(store.store, node.location.clone());
                if let Some(before) = before.filter(|before| *before != node.location) {
                    self.former.insert(store.store, before);
                }
            }
        }
    }

    fn judge(
        &mut self,
        found: Vec<Held>,
        topology: &Topology,
        rule: PlacementRule,
        is_behind: bool,
    ) -> Result<(), Failure> {
        let mut epochs = BTreeMap::new();
        for held in found {
            let container = held.name.container;
            epochs.insert(container, held.epoch);
            let stands = self.epochs.get(&container) == Some(&held.epoch);
            if !held.is_marked {
                let text = format!(
                    "blob {} is committed, but the shard has not marked its sequence as used, so \
                     it could be committed twice",
                    held.name
                );
                return Err(Failure::correctness(ORACLE, text));
            }
            let policies = (self.policies.iter()).filter(|_| container.disk.home() == FIRST_DISK);
            if !self.names.insert(held.name) || !stands || is_behind {
                continue;
            }
            // Other disks have rules of their own.
            let is_exempt = self.changes_sites && container.scheme().is_some();
            let rule = if container.disk.home() == FIRST_DISK && !is_exempt {
                rule
            } else {
                PlacementRule::Agnostic
            };
            let now = |store| location(topology, store);
            let before = |store| self.former.get(&store).cloned().or_else(|| now(store));
            let is_short = |rule| short(&held, now, rule).and(short(&held, before, rule));
            let mut rules = policies.map(|policy| policy.placement);
            if let Some(why) = is_short(rule)
                && rules.all(|rule| is_short(rule).is_some())
            {
                let text = format!(
                    "blob {} is committed {why}\n  {}",
                    held.name,
                    holders(&held)
                );
                return Err(Failure::correctness(ORACLE, text));
            }
        }
        if !is_behind {
            self.epochs.extend(epochs);
        }
        Ok(())
    }
}

/// A blob has the write quorum of its placement, or that of a policy which it had before.
fn has_quorum(cluster: &ReadOnlyCluster, held: &Held) -> Result<(), Failure> {
    let (family, is_shared) = (
        held.name.container.family,
        cluster.plan().policy.deduplication,
    );
    let former = (cluster.fewest_asked_copies(family, is_shared)).map(|copies| copies / 2 + 1);
    let former = former.filter(|_| held.name.container.scheme().is_none());
    if held.holders.len() >= usize::from(former.unwrap_or(u8::MAX).min(held.write_quorum)) {
        return Ok(());
    }
    let text = format!(
        "blob {} is committed with fewer copies than the write quorum\n  {}",
        held.name,
        holders(held)
    );
    Err(Failure::correctness(ORACLE, text))
}

/// What a replica of a shard has, and at which index of its log; nothing if it does not answer.
pub(crate) async fn contents_of(world: &World, replica: &dyn GroupReplica) -> (u64, Contents) {
    let found = Arc::new(Mutex::new((0, Contents::default())));
    let filling = Arc::clone(&found);
    let read = replica.read(Box::new(move |view, index| {
        let contents = view.ok().and_then(|view| inspect::contents(view).ok());
        *filling.lock().expect("no panic under this lock") = (index, contents.unwrap_or_default());
    }));
    // A replica that is stopped meanwhile never answers.
    let limit = std::pin::pin!(world.sleep(PAUSE));
    drop(futures_util::future::select(read, limit).await);
    std::mem::take(&mut *found.lock().expect("no panic under this lock"))
}

/// Why a blob cannot have been committed while its members stood where `place` says.
fn short(
    held: &Held,
    place: impl Fn(StoreId) -> Option<Location>,
    rule: PlacementRule,
) -> Option<&'static str> {
    let needed = usize::from(held.write_quorum);
    if held.holders.len() < needed {
        return Some("with fewer copies than the write quorum");
    }
    let domains = |stores: &[StoreId]| -> BTreeSet<(String, String)> {
        let places = stores.iter().filter_map(|store| place(*store));
        places.map(|place| domain(place, rule)).collect()
    };
    let all_known = held.writable.iter().all(|store| place(*store).is_some());
    if let Some(scheme) = held.name.container.scheme() {
        let places = Vec::from_iter(held.writable.iter().filter_map(|store| place(*store)));
        let is_crowded = all_known && !Spread::new(scheme, rule, &places).fits(&places);
        return is_crowded.then_some("with more fragments in one failure domain than it can lose");
    }
    let spans = all_known && needed >= 2 && domains(&held.writable).len() >= 2;
    (spans && domains(&held.holders).len() < 2).then_some("with every copy in one failure domain")
}

fn location(topology: &Topology, store: StoreId) -> Option<Location> {
    let mut nodes = topology.nodes.iter();
    let node = nodes.find(|node| node.stores.iter().any(|one| one.store == store))?;
    Some(node.location.clone())
}

pub(super) fn domain(place: Location, rule: PlacementRule) -> (String, String) {
    let Location {
        data_centre, rack, ..
    } = place;
    match rule {
        PlacementRule::Agnostic => (String::new(), String::new()),
        PlacementRule::RackAware => (data_centre, rack),
        PlacementRule::DataCentreAware => (data_centre, String::new()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hedgerow_env::{ContainerIndex, FamilyId, NodeId, Sequence, WriterId};
    use hedgerow_protocol::{NodeRecord, NodeState, Residence, Roles, StoreRecord};

    fn node(number: u64, rack: &str) -> NodeRecord {
        NodeRecord {
            node: NodeId(number),
            name: String::new(),
            address: String::new(),
            roles: Roles::HBLOCK,
            location: Location {
                rack: rack.into(),
                ..Location::default()
            },
            stores: vec![StoreRecord {
                store: StoreId(number),
                capacity_bytes: 0,
                residence: Residence::Hdd,
                system: true,
            }],
            state: NodeState::Up,
            reason: String::new(),
        }
    }

    fn held(sequence: u64, holders: &[u64]) -> Held {
        Held {
            is_marked: true,
            is_elsewhere: false,
            name: BlobName {
                container: ContainerId {
                    family: FamilyId(1),
                    disk: FIRST_DISK,
                    index: ContainerIndex(0),
                },
                writer: WriterId(1),
                sequence: Sequence(sequence),
            },
            epoch: PlacementEpoch(1),
            write_quorum: 2,
            writable: vec![StoreId(1), StoreId(2), StoreId(3)],
            holders: holders.iter().map(|store| StoreId(*store)).collect(),
        }
    }

    fn topology(rack_of_the_second: &str) -> Topology {
        Topology {
            nodes: vec![node(1, "a"), node(2, rack_of_the_second), node(3, "b")],
            ..Topology::default()
        }
    }

    #[test]
    fn copies_are_counted_and_must_span_what_the_members_span() {
        let topology = topology("a");
        let place = |store| location(&topology, store);
        let short = |holders: &[u64], rule| short(&held(1, holders), place, rule);
        assert!(short(&[1], PlacementRule::Agnostic).is_some());
        assert!(short(&[1, 2], PlacementRule::Agnostic).is_none());
        assert!(short(&[1, 2], PlacementRule::RackAware).is_some());
        assert!(short(&[1, 3], PlacementRule::RackAware).is_none());
    }

    #[test]
    fn copies_span_domains_as_members_stood_before_a_move_or_stand_now() {
        let after = |first: &str, holders: &[u64]| {
            let mut commits = Commits::default();
            let mut look = |sequence, rack: &str| {
                let topology = topology(rack);
                commits.follow(&topology);
                let found = vec![held(sequence, holders)];
                commits.judge(found, &topology, PlacementRule::RackAware, false)
            };
            look(1, first).expect("nothing is known of its epoch yet");
            look(2, "a")
        };
        after("a", &[1, 2]).unwrap_err();
        after("b", &[1, 2]).unwrap();
        after("b", &[2, 3]).unwrap();
        after("b", &[2]).unwrap_err();
    }

    #[test]
    fn a_state_from_before_the_last_look_does_not_show_who_held_a_blob_when_it_was_committed() {
        let topology = topology("a");
        let rule = PlacementRule::RackAware;
        let second_look = |index| {
            let mut commits = Commits::default();
            assert!(!commits.is_behind(GroupId(1), 100));
            let first = vec![held(1, &[1, 3])];
            commits.judge(first, &topology, rule, false).unwrap();
            let is_behind = commits.is_behind(GroupId(1), index);
            let found = vec![held(2, &[1, 2])];
            commits.judge(found, &topology, rule, is_behind)
        };
        second_look(99).unwrap();
        second_look(101).unwrap_err();
    }
}
