//! [`AskedCopies`]: the fewest copies that anybody has asked of each family of disks.
//!
//! Invariant: a request is noted before it is sent, so it counts even if its answer is lost.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};

use hedgerow_env::{FamilyId, VirtualDiskId};
use hedgerow_protocol::DiskRecord;

use crate::plan::{OperatorAction, Plan};

#[derive(Debug, Default)]
struct Table {
    families: BTreeMap<VirtualDiskId, FamilyId>,
    fewest: BTreeMap<FamilyId, u8>,
}

/// Of the disks that are cloned, or whose policy changes.
#[derive(Debug, Default)]
pub(crate) struct AskedCopies(Mutex<Table>);

impl AskedCopies {
    fn table(&self) -> MutexGuard<'_, Table> {
        self.0.lock().expect("no panic under this lock")
    }

    /// The disk exists.
    pub(crate) fn created(&self, record: &DiskRecord) {
        self.table().families.insert(record.disk, record.family);
        self.ask(record.disk, Some(record.policy.replication_factor));
    }

    /// The first disk exists. With deduplication it shares data with the disks of operators.
    pub(crate) fn created_first(&self, record: &DiskRecord, plan: &Plan) {
        self.created(record);
        let others = plan.operators.iter().filter_map(OperatorAction::creates);
        let sharing = others.filter_map(|(_, policy)| policy.deduplication.then_some(policy));
        for policy in sharing.chain(&plan.first_policies()) {
            self.ask(record.disk, Some(policy.replication_factor));
        }
    }

    /// `copies` will be asked for `disk`, or for a clone of it.
    pub(crate) fn ask(&self, disk: VirtualDiskId, copies: Option<u8>) {
        let mut table = self.table();
        if let (Some(&family), Some(copies)) = (table.families.get(&disk), copies) {
            let fewest = table.fewest.entry(family).or_insert(copies);
            *fewest = copies.min(*fewest);
        }
    }

    /// `None` if the family's policy cannot have changed. Data that `is_shared` may have the copies
    /// of any disk that reads it.
    pub(crate) fn of(&self, family: FamilyId, is_shared: bool) -> Option<u8> {
        match is_shared {
            true => self.table().fewest.values().min().copied(),
            false => self.table().fewest.get(&family).copied(),
        }
    }
}
