//! The health of the data that disks read: asks the root for the disks that wrote it, and has
//! `faults` add those up.
//!
//! Invariant: while every copy is in place and no data waits to be converted, no other disk is looked
//! up. A report on one disk otherwise looks up its chain, not its siblings.

pub(super) mod faults;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use hedgerow_env::VirtualDiskId;
use hedgerow_protocol::{
    CHAIN_LAYERS_MAX, ClusterView, DiskEntry, DiskRecord, DiskReplication, KeptCopies,
    PlacementRule, ReplicationReport, Shortfall,
};

use self::faults::{Audience, Sources, may_name, shortfall};
use super::Surveyor;
use crate::admin::cluster::GROUP_TIMEOUT;
use crate::control::AdminError;

/// Disks that are looked up one at a time. For more, the list of all disks is cheaper.
const LOOKUPS_MAX: usize = 8;

/// The state of the data that one disk reads.
pub(in crate::admin) struct DataHealth {
    pub(in crate::admin) copies: DiskReplication,
    /// Says that its containers are kept above its policy.
    pub(in crate::admin) warning: Option<String>,
}

impl Surveyor {
    /// One for each of `entries`. `report` is the sum of all shards' reports.
    pub(super) async fn data_health(
        &self,
        entries: &[DiskEntry],
        view: &ClusterView,
        report: &ReplicationReport,
    ) -> Result<Vec<DataHealth>, AdminError> {
        let kept = |entry: &DiskEntry| report.disk(entry.record.disk).shared().kept;
        let mut others = Vec::new();
        if (report.disks.iter()).any(|one| shortfall(one).is_fault() || is_converting(one)) {
            others = self.sources_of(entries, report).await?;
        }
        if let [entry] = entries
            && let Some(clone) = kept(entry).and_then(|kept| kept.clone)
        {
            others.extend(self.lookup.entries_by_id(clone).await?.entries);
        }
        let borrowers = self.borrowers(view, report).await;
        let known = entries.iter().chain(&others);
        let mut sources = Sources::new(report, known.clone());
        sources.borrowers = borrowers;
        let health = |entry: &DiskEntry| DataHealth {
            copies: sources.copies_and_conversions(entry.record.disk),
            warning: kept(entry).map(|kept| {
                let mut records = known.clone().map(|other| &other.record);
                let clone = records.find(|other| Some(other.disk) == kept.clone);
                kept_warning(&entry.record, &kept, clone)
            }),
        };
        Ok(entries.iter().map(health).collect())
    }

    /// The copies of all that `entry` reads, with what is to move of other disks' data.
    pub(in crate::admin) async fn copies_to_settle(
        &self,
        entry: &DiskEntry,
        report: &ReplicationReport,
    ) -> Result<DiskReplication, AdminError> {
        let mut others = Vec::new();
        if (report.disks.iter())
            .any(|one| shortfall(one) != Shortfall::default() || is_converting(one))
        {
            others = self.sources_of(std::slice::from_ref(entry), report).await?;
        }
        let known = std::iter::once(entry).chain(&others);
        let sources = Sources::new(report, known);
        let mut copies = sources.copies_and_conversions(entry.record.disk);
        copies.misplaced_bytes += sources.misplaced_elsewhere(entry.record.disk);
        Ok(copies)
    }

    /// Adds to each disk of `report` the faults of the other disks' data that it reads, and lists
    /// the disks that have only such data.
    pub(in crate::admin) async fn add_inherited_faults(
        &self,
        view: &ClusterView,
        report: &mut ReplicationReport,
    ) -> Result<(), AdminError> {
        if !(report.disks.iter()).any(|one| shortfall(one).is_fault()) {
            return Ok(());
        }
        let entries = self.entries_with_data().await?;
        let borrowers = self.borrowers(view, report).await;
        let mut sources = Sources::new(report, &entries);
        sources.borrowers = borrowers;
        let listed = entries.iter().map(|entry| entry.record.disk);
        let disks: BTreeSet<_> = (listed.chain(report.disks.iter().map(|one| one.disk))).collect();
        let copies = |disk| sources.copies_of(disk, Audience::Operator);
        let disks = disks.into_iter().map(copies).collect();
        report.disks = disks;
        Ok(())
    }

    /// Every disk, and the deleted ones that clones still read.
    async fn entries_with_data(&self) -> Result<Vec<DiskEntry>, AdminError> {
        let mut listed = self.groups.disk_entries(None, GROUP_TIMEOUT).await?;
        if listed.has_retained() {
            let retained = self.groups.retained_disks(GROUP_TIMEOUT).await?;
            listed.entries.extend(retained);
        }
        Ok(listed.entries)
    }

    /// At least the ancestors of `entries`, and the faulty disks whose data they may share.
    pub(in crate::admin) async fn sources_of(
        &self,
        entries: &[DiskEntry],
        report: &ReplicationReport,
    ) -> Result<Vec<DiskEntry>, AdminError> {
        let mut wanted: BTreeSet<_> = entries.iter().filter_map(DiskEntry::parent_disk).collect();
        if (entries.iter()).any(|entry| entry.record.policy.deduplication) {
            let lenders = report.disks.iter().filter(|one| one.lent_to().is_some());
            let faulty = lenders.filter(|one| shortfall(one).is_fault());
            wanted.extend(faulty.map(|one| one.disk));
        }
        let mut seen: BTreeSet<VirtualDiskId> = entries.iter().map(|one| one.record.disk).collect();
        let (mut found, mut retained) = (Vec::new(), None);
        for _ in 0..CHAIN_LAYERS_MAX {
            wanted.retain(|disk| seen.insert(*disk));
            if wanted.len() > LOOKUPS_MAX {
                return self.entries_with_data().await;
            }
            for disk in std::mem::take(&mut wanted) {
                let mut entry = self.lookup.entries_by_id(disk).await?.entries.pop();
                if entry.is_none() {
                    let mut deleted = retained.iter().flatten();
                    // A disk may have been deleted since that list was read.
                    if !deleted.any(|one: &DiskEntry| one.record.disk == disk) {
                        retained = Some(self.groups.retained_disks(GROUP_TIMEOUT).await?);
                    }
                    let mut deleted = retained.iter().flatten();
                    entry = deleted.find(|one| one.record.disk == disk).cloned();
                }
                wanted.extend(entry.as_ref().and_then(DiskEntry::parent_disk));
                found.extend(entry);
            }
        }
        Ok(found)
    }
}

fn is_converting(copies: &DiskReplication) -> bool {
    copies.coded().is_some_and(|usage| usage.waiting_bytes > 0)
}

/// `clone` is the record of the clone that `kept` names, if it is known.
fn kept_warning(disk: &DiskRecord, kept: &KeptCopies, clone: Option<&DiskRecord>) -> String {
    let copies = match kept.replication_factor {
        1 => "1 copy".to_owned(),
        copies => format!("{copies} copies"),
    };
    let spread = match kept.placement {
        PlacementRule::Agnostic => "",
        PlacementRule::RackAware => ", spread over racks",
        PlacementRule::DataCentreAware => ", spread over data centres",
    };
    let sites = match kept.data_centres.as_slice() {
        [] => String::new(),
        names => format!(" within {}", names.join(", ")),
    };
    let (name, rules) = (&disk.name, format!("{copies}{spread}{sites}"));
    if !kept.is_for_clones {
        return format!(
            "the data of {name} that deduplicated disks share keeps {rules}, because one of them \
             asks for that"
        );
    }
    let example = clone.filter(|clone| may_name(disk, clone));
    let example = example.map_or_else(String::new, |clone| format!(", such as {}", clone.name));
    format!(
        "{name} keeps {rules}, for clones that ask for more than it does{example}: its own policy \
         applies once those are lowered, flattened or deleted"
    )
}
