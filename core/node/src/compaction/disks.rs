//! [`Disks`]: which disks are attached, kept up to date by the changes of the list.

use std::collections::{BTreeMap, BTreeSet};

use hedgerow_env::VirtualDiskId;
use hedgerow_net::GroupClient;

use super::LIST_TIMEOUT;

#[derive(Default)]
pub(super) struct Disks {
    revision: Option<u64>,
    ids: BTreeMap<String, VirtualDiskId>,
    is_attached: BTreeMap<VirtualDiskId, bool>,
}

impl Disks {
    /// Whether each of `wanted` is attached now, unless it is gone. A deleted disk whose data is kept
    /// counts as detached.
    pub(super) async fn attached(
        &mut self,
        groups: &GroupClient,
        wanted: BTreeSet<VirtualDiskId>,
        has_retained: bool,
    ) -> Option<BTreeMap<VirtualDiskId, bool>> {
        let update = groups.disk_list_since(self.revision, LIST_TIMEOUT).await;
        if let Some(update) = update.ok()? {
            for disk in update.take_outdated(&mut self.ids).values() {
                self.is_attached.remove(disk);
            }
            self.revision = update.list.revision();
            for record in update.list.entries.into_iter().map(|entry| entry.record) {
                (self.is_attached).insert(record.disk, !record.attachments.is_empty());
                self.ids.insert(record.name, record.disk);
            }
        }
        let known = |disk: &VirtualDiskId| Some((*disk, *self.is_attached.get(disk)?));
        let mut attached = BTreeMap::from_iter(wanted.iter().filter_map(known));
        if has_retained && attached.len() < wanted.len() {
            let retained = groups.retained_disks(LIST_TIMEOUT).await.ok()?;
            let records = retained.into_iter().map(|entry| entry.record);
            attached.extend(records.map(|it| (it.disk, !it.attachments.is_empty())));
        }
        Some(attached)
    }
}
