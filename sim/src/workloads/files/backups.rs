//! Backs up snapshots of shares and restores them. A restored share is judged like a clone.

use std::sync::Arc;

use hedgerow_env::Random;

use super::operator;
use super::workload::Workload;
use crate::oracles::trees::History;
use crate::workloads::backups::{Backups, PAUSE_MS_MAX};

pub(super) async fn work(workload: Arc<Workload>) {
    let mut random = workload.random("share backups", 0);
    let mut backups = Backups::new(&workload.cluster, "shares");
    while backups.has_rounds_left() && workload.next_step(&mut random, PAUSE_MS_MAX).await {
        Box::pin(round(&workload, &mut backups, &mut random)).await;
    }
}

async fn round(
    workload: &Workload,
    backups: &mut Backups<Vec<History>>,
    random: &mut Random,
) -> Option<()> {
    let snapshot = backups.choose(random, &workload.snapshots(), |view| &view.name)?;
    let name = snapshot.snapshot.as_ref()?;
    let trees = || operator::copies(workload, &snapshot);
    workload.count(backups.back_up((&snapshot.name, name), trees).await?);
    let name = format!("{}{}", operator::PREFIX, workload.number());
    let (record, trees) = backups.restore(name, random).await?;
    let view = operator::add(workload, &record, trees, false);
    workload.count("restore");
    workload.share(&view, |share| share.is_busy = false)
}
