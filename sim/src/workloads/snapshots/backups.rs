//! Backs up snapshots of disks and restores them. A restored disk is judged like a clone.

use hedgerow_env::Random;

use super::clients;
use super::workload::{PREFIX, Workload};
use crate::oracles::images::{Content, ImageKey};
use crate::workloads::backups::{Backups, PAUSE_MS_MAX};

pub(super) async fn work(workload: &Workload) {
    let mut random = workload.random("disk backups", 0);
    let mut backups = Backups::new(&workload.cluster, "disks");
    while backups.has_rounds_left() && workload.next_step(&mut random, PAUSE_MS_MAX).await {
        Box::pin(round(workload, &mut backups, &mut random)).await;
    }
}

async fn round(
    workload: &Workload,
    backups: &mut Backups<ImageKey>,
    random: &mut Random,
) -> Option<()> {
    let mut all = workload.with(|state| Vec::from_iter(state.snapshots.values().cloned()));
    // A hold would keep a scheduled snapshot from expiring.
    all.retain(|snapshot| !snapshot.record.is_scheduled);
    let snapshot = backups.choose(random, &all, |snapshot| &snapshot.disk_name)?;
    let image = || workload.with(|state| Some(state.snapshots.get(&snapshot.record.id)?.image));
    let names = (&*snapshot.disk_name, &*snapshot.record.name);
    workload.count(backups.back_up(names, image).await?);
    let name = format!("{PREFIX}{}", workload.number());
    let (record, image) = backups.restore(name, random).await?;
    workload.cluster.asked_copies().created(&record);
    let disk = workload.with(|state| {
        let key = state.model.add_disk(Content::Image(image));
        state.add_disk(&record, key, false);
        state.disks[&record.disk].clone()
    });
    workload.count("restore");
    for window in workload.layout.windows(disk.size_bytes) {
        clients::read(workload, &disk, window).await;
    }
    Some(())
}
