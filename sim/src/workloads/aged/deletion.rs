//! The aged disk goes to the trash while it fills the pools.
//!
//! Oracle `trash`: it does not stay there while a pool is past 80 %, and its early purge is audited.

use std::time::Duration;

use hedgerow_protocol::{DiskRecord, TrashFilter};

use super::workload::Workload;
use crate::cluster::deletions::{Disposal, EARLY_PURGE, FULL_PERCENT, undelete_of};
use crate::cluster::requests::Answer;
use crate::plan::nanoseconds;
use crate::workloads::trash::ORACLE;

/// The cluster purges one entry at a time, and the trash may have a few others.
const PURGE_TIMEOUT: Duration = Duration::from_secs(100);

/// Deletes the disk, and undeletes it if the pools leave it in the trash. Returns whether it is back.
pub(super) async fn round_trip(workload: &Workload, record: &DiskRecord) -> bool {
    let (console, cluster, disk) = (&workload.console, &workload.cluster, record.disk);
    while console.delete_disk(disk, Disposal::Trash).await.is_none() {
        workload.pause().await;
    }
    let give_up_ns = cluster.world().now_ns() + nanoseconds(PURGE_TIMEOUT);
    loop {
        let listed = console.list_trash(TrashFilter::Disk(disk)).await;
        match listed.as_deref() {
            Some([entry]) if cluster.fullest_pool_percent() <= FULL_PERCENT => {
                console.ask(&undelete_of(entry, record.name.clone())).await;
            }
            Some([_]) if cluster.world().now_ns() >= give_up_ns => {
                let text = format!(
                    "the aged disk is still in the trash after {PURGE_TIMEOUT:?} of full pools:{}",
                    workload.spaces().await
                );
                workload.fail(ORACLE, text);
                return false;
            }
            Some([]) => match console.find(disk).await {
                Answer::Done(_) => return true,
                Answer::Refused(_) => break,
                Answer::Unknown => {}
            },
            _ => {}
        }
        workload.pause().await;
    }
    // An entry that is never written ends the run for lack of progress.
    while (console.audited_actions(&record.name).await).is_none_or(|it| !it.contains(EARLY_PURGE)) {
        console.note("the aged disk has left the trash without an audited early purge".into());
        workload.pause().await;
    }
    false
}
