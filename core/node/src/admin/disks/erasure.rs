//! Erasure coding in operators' requests: the option after an edit, whether coded data would fit in
//! another form, and the warning that no node is spare.
//!
//! Does not: check nodes and failure domains (the root does), or reserve the space that it finds.

use std::slice;

use hedgerow_env::{ByteCount, Scheme, VirtualDiskId};
use hedgerow_protocol::{
    ClassRecord, ClusterView, CodedUsage, DiskEdit, DiskEntry, DiskOptions, DiskState, Erasure,
    NewDisk, NodeRecord, NodeReply, NodeRequest, NodeState, Policy, PolicyChange, PoolReport,
    ReplicationReport, Topology,
};

use super::Disks;
use crate::admin::cluster::GROUP_TIMEOUT;
use crate::control::{AdminError, Pending};

/// Coded data becomes copies only in stores that are less full (docs/protocol/erasure.md).
const USED_PERCENT_MAX: u64 = 90;

/// The form that the coded data of one disk is to take.
#[derive(Debug, Clone, Copy)]
enum StorageForm {
    Copies(u8),
    Coded(Scheme),
}

impl StorageForm {
    /// The raw space that `usage` takes in this form, beyond what its fragments take now.
    fn growth_bytes(self, usage: &CodedUsage) -> u64 {
        let (parts, data_parts) = match self {
            Self::Copies(copies) => (copies, 1),
            Self::Coded(scheme) => (scheme.width(), scheme.data()),
        };
        let bytes = usage.coded_bytes.saturating_mul(parts.into()) / u64::from(data_parts);
        bytes.saturating_sub(usage.fragment_bytes)
    }
}

/// The option after `edit` of a disk that has `present`. A class replaces that.
pub(super) fn after_edit(
    edit: &DiskEdit,
    class: Option<&ClassRecord>,
    present: Option<Erasure>,
) -> Result<Option<Erasure>, AdminError> {
    let (edit, base) = (edit.erasure(), class.map_or(present, ClassRecord::erasure));
    edit.check(base).map_err(AdminError::invalid)?;
    Ok(edit.applied_to(base))
}

/// As [`after_edit`] for an existing disk, which has its former delay if it is coded again.
pub(super) fn after_change(
    edit: &DiskEdit,
    class: Option<&ClassRecord>,
    present: &DiskOptions,
) -> Result<Option<Erasure>, AdminError> {
    let mut edit = edit.clone();
    if class.is_none() {
        edit.set_erasure(edit.erasure().with_kept_delay(&present.extensions));
    }
    after_edit(&edit, class, present.erasure())
}

/// The nodes that can take data within `data_centres`; in any if it is empty.
fn keepers<'a>(
    topology: &'a Topology,
    data_centres: &'a [String],
) -> impl Iterator<Item = &'a NodeRecord> {
    topology.nodes.iter().filter(|node| {
        let is_within =
            data_centres.is_empty() || data_centres.contains(&node.location.data_centre);
        is_within && node.keeps_data() && node.state != NodeState::Draining
    })
}

/// Says that the cluster is short of nodes for the disk's scheme, or has none to spare.
pub(in crate::admin) fn erasure_warning(entry: &DiskEntry, topology: &Topology) -> Option<String> {
    let scheme = entry.options.erasure()?.scheme;
    let nodes = keepers(topology, &entry.options.data_centres()).count();
    // Without any node, the list of nodes is not known yet.
    shortage(scheme, nodes).filter(|_| nodes > 0)
}

fn shortage(scheme: Scheme, nodes: usize) -> Option<String> {
    let width = usize::from(scheme.width());
    Some(match width.checked_sub(nodes)? {
        0 => format!(
            "erasure coding {scheme} on {nodes} nodes has no spare node: while one is missing, its \
             fragments are not rebuilt, and new data stays as copies"
        ),
        missing => format!(
            "erasure coding {scheme} needs {width} nodes and has only {nodes}: missing fragments \
             are not rebuilt, and new data stays as copies, until you add {missing} more"
        ),
    })
}

/// The ancestors that become copies for a clone with `policy` and `erasure`. A deleted ancestor has the
/// scheme of its clones, of which only `source` is known here: the clone itself, or its parent.
fn forced_to_copies(
    ancestors: &[DiskEntry],
    source: &DiskEntry,
    (policy, erasure): (&Policy, Option<Erasure>),
) -> Vec<(VirtualDiskId, StorageForm)> {
    let losses = policy.losses_to_survive(erasure);
    let is_forced = |ancestor: &&DiskEntry| {
        let own = ancestor.options.erasure();
        match ancestor.record.state {
            DiskState::Ready | DiskState::Trashed => {
                own.is_some_and(|it| it.scheme.parity() < losses)
            }
            DiskState::Deleting => erasure.is_none() && own.or(source.options.erasure()).is_some(),
        }
    };
    let converted = |ancestor: &DiskEntry| {
        let own = ancestor.record.policy.replication_factor;
        (
            ancestor.record.disk,
            StorageForm::Copies(own.max(policy.replication_factor)),
        )
    };
    ancestors.iter().filter(is_forced).map(converted).collect()
}

/// What a pool can take before it is too full for a conversion.
fn room_bytes(pool: &PoolReport) -> Option<u64> {
    let used = pool.used_bytes?;
    let size = used.saturating_add(pool.available_bytes?);
    (size / 100 * USED_PERCENT_MAX).checked_sub(used)
}

/// The widest scheme that a disk may have left from an earlier option, on so many data `nodes`.
/// `usage` tells neither 2+1 from 4+2, nor whether it is copies or fragments that wait.
fn widest_leftover(usage: &CodedUsage, nodes: usize) -> Option<Scheme> {
    if usage.coded_bytes == 0 || usage.waiting_bytes == 0 {
        return None;
    }
    let data_bytes = usage.coded_bytes.saturating_add(usage.dead_bytes);
    let parity_bytes = usage.fragment_bytes.saturating_sub(data_bytes);
    if parity_bytes < data_bytes && nodes >= usize::from(Scheme::FourPlusTwo.width()) {
        Some(Scheme::FourPlusTwo)
    } else if parity_bytes > data_bytes / 2 {
        Some(Scheme::TwoPlusTwo)
    } else {
        Some(Scheme::TwoPlusOne)
    }
}

impl Disks {
    /// Refuses a change after which the coded data of the disk and its ancestors would not fit.
    #[inline(never)]
    pub(super) fn check_room_for_change<'a>(
        &'a self,
        entry: &'a DiskEntry,
        change: &'a PolicyChange,
    ) -> Pending<'a, ()> {
        Box::pin(async move {
            let (before, mut policy) = (entry.options.erasure(), entry.record.policy.clone());
            let losses = policy.losses_to_survive(before);
            let copies = change
                .replication_factor
                .unwrap_or(policy.replication_factor);
            policy.replication_factor = copies;
            let after = change.erasure().applied_to(before);
            let scheme = after.map(|it| it.scheme);
            let mut conversions = Vec::new();
            if before.is_some_and(|it| Some(it.scheme) != scheme) {
                let form = scheme.map_or(StorageForm::Copies(copies), StorageForm::Coded);
                conversions.push((entry.record.disk, form));
            }
            if !conversions.is_empty() || policy.losses_to_survive(after) > losses {
                let ancestors = self.ancestors_of(entry).await?;
                conversions.extend(forced_to_copies(&ancestors, entry, (&policy, after)));
            }
            let named = change.data_centres.clone();
            let data_centres = named.unwrap_or_else(|| entry.options.data_centres());
            match self.excess_growth(&conversions, &data_centres).await? {
                None => Ok(()),
                Some(growth) => Err(AdminError::invalid(format!(
                    "after this change the erasure-coded data that {} reads would take {growth} \
                     more, which does not fit in the pools that are up below {USED_PERCENT_MAX}% \
                     full: add capacity or delete data first",
                    entry.record.name
                ))),
            }
        })
    }

    /// Refuses a clone for which coded data would have to become copies that do not fit.
    #[inline(never)]
    pub(super) fn check_room_for_clone<'a>(
        &'a self,
        parent: &'a DiskEntry,
        new: &'a NewDisk,
    ) -> Pending<'a, ()> {
        Box::pin(async move {
            let erasure = new.options.erasure();
            let losses = new.policy.losses_to_survive(erasure);
            if losses <= (parent.record.policy).losses_to_survive(parent.options.erasure()) {
                return Ok(());
            }
            let mut ancestors = self.ancestors_of(parent).await?;
            ancestors.push(parent.clone());
            let conversions = forced_to_copies(&ancestors, parent, (&new.policy, erasure));
            let data_centres = parent.options.data_centres();
            match self.excess_growth(&conversions, &data_centres).await? {
                None => Ok(()),
                Some(growth) => Err(AdminError::invalid(format!(
                    "this clone has to survive {losses} lost nodes, so the erasure-coded data of \
                     {} would become copies and take {growth} more, which does not fit in the \
                     pools that are up below {USED_PERCENT_MAX}% full: give the clone its \
                     parent's policy, or add capacity",
                    parent.record.name
                ))),
            }
        })
    }

    async fn ancestors_of(&self, entry: &DiskEntry) -> Result<Vec<DiskEntry>, AdminError> {
        let no_faults = ReplicationReport::default();
        self.surveyor
            .sources_of(slice::from_ref(entry), &no_faults)
            .await
    }

    /// The raw space that `conversions` take, if the pools in `data_centres` have less room.
    async fn excess_growth(
        &self,
        conversions: &[(VirtualDiskId, StorageForm)],
        data_centres: &[String],
    ) -> Result<Option<ByteCount>, AdminError> {
        if conversions.is_empty() {
            return Ok(None);
        }
        let view = self.groups.cluster_view(GROUP_TIMEOUT).await?;
        let copies = self.surveyor.copies(&view).await;
        if let Some(shard) = copies.unreported.first() {
            let text = format!("shard {} did not report how much data is coded", shard.0);
            return Err(AdminError::TryAgain(text));
        }
        let mut growth = 0_u64;
        for (disk, form) in conversions {
            let usage = copies.sum.disk(*disk).coded().unwrap_or_default();
            growth = growth.saturating_add(form.growth_bytes(&usage));
        }
        let fits = growth == 0 || growth <= self.conversion_room_bytes(&view, data_centres).await;
        Ok((!fits).then_some(ByteCount(growth)))
    }

    async fn conversion_room_bytes(&self, view: &ClusterView, data_centres: &[String]) -> u64 {
        let nodes = Vec::from_iter(keepers(&view.topology, data_centres).cloned());
        let replies = self
            .cluster
            .ask_unless_down(&nodes, &NodeRequest::Pools)
            .await;
        let mut sum = 0;
        for (node, reply) in nodes.iter().zip(replies) {
            let Some(NodeReply::Pools(pools)) = reply else {
                continue;
            };
            let stays = |pool: &&PoolReport| {
                (node.stores.iter()).any(|it| Some(it.store) == pool.store && !it.is_draining())
            };
            sum = pools
                .iter()
                .filter(stays)
                .filter_map(room_bytes)
                .fold(sum, u64::saturating_add);
        }
        sum
    }

    /// Of the schemes that disks ask for or may still have, the one that needs the most nodes.
    /// The root is asked only if some data is coded, or is to be.
    pub(in crate::admin) async fn widest_scheme(
        &self,
        copies: &ReplicationReport,
    ) -> Result<Option<Scheme>, AdminError> {
        if copies.disks.iter().all(|disk| disk.coded().is_none()) {
            return Ok(None);
        }
        let entries = self.lookup.entries_with_trash().await?;
        let view = self.groups.cluster_view(GROUP_TIMEOUT).await?;
        let nodes = view.topology.nodes.iter();
        let nodes = nodes.filter(|it| it.keeps_data()).count();
        let schemes = entries
            .iter()
            .filter_map(|it| Some(it.options.erasure()?.scheme));
        let usages = copies.disks.iter().filter_map(|disk| disk.coded());
        let leftovers = usages.filter_map(|usage| widest_leftover(&usage, nodes));
        Ok(schemes.chain(leftovers).max_by_key(|scheme| scheme.width()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_nodes_are_counted() {
        let text = |nodes| shortage(Scheme::TwoPlusTwo, nodes);
        let short = text(2).unwrap();
        assert!(short.contains("needs 4 nodes and has only 2"), "{short}");
        assert!(short.ends_with("add 2 more"), "{short}");
        assert!(text(4).unwrap().contains("no spare node"));
        assert_eq!(text(5), None);
    }

    #[test]
    fn fragments_count_until_they_are_converted() {
        let mut usage = CodedUsage::default();
        (usage.coded_bytes, usage.fragment_bytes) = (100, 150);
        assert_eq!(widest_leftover(&usage, 6), None);
        usage.waiting_bytes = 100;
        assert_eq!(widest_leftover(&usage, 6), Some(Scheme::FourPlusTwo));
        assert_eq!(widest_leftover(&usage, 4), Some(Scheme::TwoPlusOne));
        usage.fragment_bytes = 200;
        assert_eq!(widest_leftover(&usage, 6), Some(Scheme::TwoPlusTwo));
    }

    #[test]
    fn a_conversion_takes_what_the_freed_fragments_do_not_cover() {
        let mut usage = CodedUsage::default();
        (usage.coded_bytes, usage.fragment_bytes) = (100, 160);
        assert_eq!(StorageForm::Copies(3).growth_bytes(&usage), 140);
        assert_eq!(
            StorageForm::Coded(Scheme::TwoPlusTwo).growth_bytes(&usage),
            40
        );
        assert_eq!(
            StorageForm::Coded(Scheme::TwoPlusOne).growth_bytes(&usage),
            0
        );
    }

    #[test]
    fn a_clone_forces_copies_on_the_ancestors_that_survive_fewer_losses() {
        let schemes = [
            (1, None),
            (2, Some(Scheme::TwoPlusOne)),
            (3, Some(Scheme::FourPlusTwo)),
        ];
        let ancestors = schemes.map(|(id, scheme)| {
            let mut entry = DiskEntry::from(crate::tests::record(id, "a"));
            entry
                .options
                .set_erasure(scheme.map(|it| Erasure::new(it, 1)));
            entry
        });
        let forced = |replication_factor| {
            let policy = Policy {
                replication_factor,
                ..Policy::default()
            };
            let found = forced_to_copies(&ancestors, &ancestors[0], (&policy, None));
            Vec::from_iter(found.iter().map(|(disk, _)| disk.0))
        };
        assert_eq!([2, 3, 4].map(forced), [vec![], vec![2], vec![2, 3]]);
    }
}
