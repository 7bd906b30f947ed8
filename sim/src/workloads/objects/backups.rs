//! Backs up snapshots of buckets and restores them. A restored bucket is judged like a clone.

use hedgerow_env::Random;

use super::operator;
use super::workload::{Known, Snapshot, Workload};
use crate::workloads::backups::{Backups, PAUSE_MS_MAX};

pub(super) async fn work(workload: &Workload) {
    let mut random = workload.random("bucket backups", 0);
    let mut backups = Backups::new(&workload.cluster, "buckets");
    while backups.has_rounds_left() && workload.next_step(&mut random, PAUSE_MS_MAX).await {
        Box::pin(round(workload, &mut backups, &mut random)).await;
    }
}

async fn round(
    workload: &Workload,
    backups: &mut Backups<Snapshot>,
    random: &mut Random,
) -> Option<()> {
    let all = || workload.with(|state| state.snapshots.clone());
    let snapshot = backups.choose(random, &all(), |snapshot| &snapshot.of.name)?;
    let find = || (all().into_iter()).find(|one| one.record.id == snapshot.record.id);
    let names = (&*snapshot.of.name, &*snapshot.record.name);
    workload.count(backups.back_up(names, find).await?);
    let name = format!("restored-{}", workload.number());
    let (record, of) = backups.restore(name, random).await?;
    let bucket = Known {
        versions: of.of.versions,
        is_clone: false,
        ..operator::known(workload, &record, of.of.kind, Some(of.image))
    };
    workload.with(|state| state.buckets.insert(bucket.id, bucket));
    workload.count("restore");
    Some(())
}
