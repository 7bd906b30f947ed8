//! Rot that is scattered: on every node copies of blobs rot, and never the last whole one of a blob. However much that is,
//! it is survivable.
//!
//! Invariants: of one blob one copy rots, at most; another one is then durable, where it belongs, on a disk that the plan
//! does not damage; and the blob has so many that this stays so, wherever they move.
//! Of a coded blob one fragment rots, while k others stay so.
//! Does not: strike journals, nor what the nodes know of each other.

use std::collections::{BTreeMap, BTreeSet};

use hedgerow_disk::Store;
use hedgerow_env::{BlobName, GroupId, Random, StoreId};

use crate::cluster::Cluster;
use crate::oracles::commits::contents_of;
use crate::oracles::stripes;
use crate::plan::survival::Survival;
use crate::plan::{Class, Plan, Script, nanoseconds};
use crate::world::{FaultAction, NodeIndex, TimedFault, World};

/// Of so many seeds one has it.
const ONE_OF: u64 = 3;
/// How often it strikes, at most.
const TIMES: u64 = 8;
/// Until it is tried again, where nothing can be spared yet: blobs begin in journals.
const AGAIN_NS: u64 = 2_000_000_000;
/// Copies that rot at once, at most.
const AT_ONCE: u64 = 12;

/// Gives some plans such rot: before anything that moves what a plan has to another time.
pub(crate) fn draw(random: &mut Random, plan: &mut Plan, wanted: &[Class]) {
    if !Class::ScatteredRot.is_due(random, ONE_OF, wanted) || plan.policy.replication_factor < 2 {
        return;
    }
    let end_ns = nanoseconds(plan.safety);
    for _ in 0..=random.below(TIMES) {
        plan.faults.push(TimedFault {
            at_ns: random.below(end_ns),
            action: FaultAction::RotCopies(random.bits()),
        });
    }
    plan.faults.sort_by_key(|fault| fault.at_ns);
}

/// One copy of a blob in an extent.
struct Copy {
    node: NodeIndex,
    store: Store,
    bytes: u64,
}

/// What of a script is of this kind.
pub(crate) struct ScatteredRot {
    /// When, and what chooses the copies; the latest first.
    due: Vec<(u64, u64)>,
    /// Whose disks anything else damages, at any time.
    victims: BTreeSet<NodeIndex>,
}

impl ScatteredRot {
    pub(crate) fn of(script: &Script, began_ns: u64) -> Self {
        let faults = script.plan.faults.iter().rev();
        let due = faults.filter_map(|fault| match fault.action {
            FaultAction::RotCopies(choice) => Some((began_ns + fault.at_ns, choice)),
            _ => None,
        });
        let victims = Survival::of(script).damaged().clone();
        // A member leaves once W others have the blob, and the whole copy may be its own: with this one fewer than W
        // must be damaged.
        let write_quorum = usize::from(script.plan.fewest_copies() / 2 + 1);
        let losses = usize::from(!script.plan.losses.is_empty());
        let is_spared = victims.is_empty() || victims.len() + losses + 1 < write_quorum;
        Self {
            due: due.filter(|_| is_spared).collect(),
            victims,
        }
    }

    /// Strikes where it is time to.
    pub(crate) async fn look(&mut self, world: &World, cluster: &Cluster) {
        while let Some((_, choice)) = self.due.pop_if(|(at_ns, _)| *at_ns <= world.now_ns()) {
            let mut spared = self.spared(world, cluster).await;
            if spared.is_empty() {
                self.due.push((world.now_ns() + AGAIN_NS, choice));
                return;
            }
            let random = &mut Random::from_seed(choice);
            for _ in 0..=random.below(AT_ONCE) {
                if spared.is_empty() {
                    break;
                }
                let (name, mut copies) = take_one(&mut spared, random);
                let copy = copies.swap_remove(random.index(copies.len()));
                cluster.note_rotten(name, copy.store.id());
                if let Some((path, offset)) = copy.store.byte_place(name, random.below(copy.bytes))
                {
                    world.apply(&FaultAction::RotAt(copy.node, path, offset));
                }
            }
        }
    }

    /// The blobs of which a copy may rot, each with its whole copies.
    async fn spared(&self, world: &World, cluster: &Cluster) -> Vec<(BlobName, Vec<Copy>)> {
        let mut stores: BTreeMap<StoreId, (NodeIndex, Store)> = BTreeMap::new();
        let mut latest: BTreeMap<GroupId, (u64, Vec<_>)> = BTreeMap::new();
        for (index, node) in cluster.nodes() {
            if !self.victims.contains(&index) {
                let own = node.stores().into_iter();
                stores.extend(own.map(|store| (store.id(), (index, store))));
            }
            for replica in node.replicas() {
                let (applied, found) = contents_of(world, &*replica).await;
                let known = latest.entry(replica.group()).or_default();
                if applied > known.0 {
                    *known = (applied, found.blobs);
                }
            }
        }
        let copy = |name: BlobName, holder: &StoreId| {
            let (node, store) = stores.get(holder)?;
            store.payload_place(name)?;
            let bytes = u64::from(store.blob_length(name)?);
            (bytes > 0).then_some(Copy {
                node: *node,
                store: store.clone(),
                bytes,
            })
        };
        let blobs = latest.into_values().flat_map(|(_, blobs)| blobs);
        let whole = blobs
            .filter(|held| held.name.container.scheme().is_none() && !cluster.has_rotten(held.name))
            .map(|held| {
                let copies = held
                    .holders
                    .iter()
                    .filter_map(|holder| copy(held.name, holder));
                (held.name, copies.collect::<Vec<_>>())
            });
        // A permanent loss may take one more.
        let spare = 1 + usize::from(!cluster.plan().losses.is_empty());
        let mut spared = Vec::from_iter(whole.filter(|(_, copies)| copies.len() > spare));
        for companion in stripes::of_leaders(cluster).await {
            let scheme = companion.container.scheme().expect("it is a companion");
            // Any fragment may move to a victim.
            let is_bearable = self.victims.len() + spare <= scheme.parity().into();
            for (&name, holders) in companion.blobs.iter().filter(|_| is_bearable) {
                let sound = holders.iter().filter(|store| stores.contains_key(store));
                let count = stripes::positions(&companion.placement, sound).len();
                let has_spare = count >= usize::from(scheme.data()) + spare;
                let fragments = Vec::from_iter(holders.iter().filter_map(|it| copy(name, it)));
                if has_spare && !fragments.is_empty() && !cluster.has_rotten(name) {
                    spared.push((name, fragments));
                }
            }
        }
        spared
    }
}

/// Takes any blob out of those that may rot.
fn take_one(spared: &mut Vec<(BlobName, Vec<Copy>)>, random: &mut Random) -> (BlobName, Vec<Copy>) {
    let (name, copies) = spared.swap_remove(random.index(spared.len()));
    // While a shard is split two of them name it.
    spared.retain(|(other, _)| *other != name);
    (name, copies)
}

#[cfg(test)]
mod tests {
    use hedgerow_env::Sequence;

    use super::*;

    #[test]
    fn a_blob_that_two_shards_name_is_struck_once() {
        let name = |number| BlobName {
            sequence: Sequence(number),
            ..BlobName::default()
        };
        let mut spared = Vec::from([1, 2, 1].map(|number| (name(number), Vec::new())));
        let mut random = Random::from_seed(1);
        let mut struck = Vec::new();
        while !spared.is_empty() {
            struck.push(take_one(&mut spared, &mut random).0);
        }
        struck.sort_unstable();
        assert_eq!(struck, [name(1), name(2)]);
    }
}
