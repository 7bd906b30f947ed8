//! Finds the drives that have failed while no client uses them.
//!
//! Invariant: every open pool is written to once a period, so a dead drive stops its store and its
//! copies stop counting, and a drive that hangs shows as a sync in flight.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use hedgerow_disk::{Store, Superblock};
use hedgerow_env::Env;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_protocol::{Condition, ConditionCause};

use crate::roles::Running;
use crate::stores::Stores;

/// One journal mark in this time costs an idle HDD under a hundredth of its time.
const PERIOD: Duration = Duration::from_secs(2);
/// A sync that has been in flight for this long is reported. A busy HDD needs a tenth of it.
const HUNG_AFTER: Duration = Duration::from_secs(3);

/// Probes the pools for as long as the node lives.
pub(crate) async fn probe(env: Env, stores: Arc<Stores>) {
    loop {
        env.sleep(PERIOD).await;
        // While the first drive hangs, the node's Raft replicas do nothing.
        stores.system().journal().probe();
        let mut all = stores.all();
        all.retain(|store| store.journal().is_stopped().is_none());
        all.iter().for_each(|store| store.journal().measure());
        join_all(all.iter().map(|store| check_present(&env, store))).await;
    }
}

/// Hands the leadership of this node's groups to others while its first drive hangs. The node's
/// heartbeats need no drive, so its followers would not elect another leader.
pub(crate) async fn step_down_while_hung(env: Env, stores: Arc<Stores>, running: Arc<Running>) {
    loop {
        env.sleep(PERIOD / 4).await;
        let waited = stores.system().journal().sync_latency();
        if waited.is_none_or(|waited| waited < HUNG_AFTER) || active(Mutant::SilentDiskAwaited) {
            continue;
        }
        for replica in running.replicas() {
            let (leadership, followers) = (replica.leadership(), replica.followers());
            let voters = (followers.iter()).filter(|one| leadership.voters.contains(&one.member));
            if let Some(next) = voters
                .max_by_key(|one| one.matched)
                .filter(|_| leadership.is_leader)
            {
                let transfer = replica.transfer_leadership(next.member);
                env.timeout(PERIOD / 4, transfer).await.ok();
            }
        }
    }
}

/// Open files still take writes after they were deleted, or after a lazy unmount.
async fn check_present(env: &Env, store: &Store) {
    let directory = store.directory();
    if store.sync_latency().is_some_and(|waited| waited >= PERIOD) {
        return;
    }
    let exists = env.timeout(PERIOD / 4, Superblock::exists(env, directory));
    if matches!(exists.await, Ok(Ok(false))) {
        let reason = format!("{directory}: its files were deleted, or its drive was unmounted");
        store.journal().stop(&reason);
    }
}

/// The condition of the node called `name` if one of its drives hangs.
pub(crate) fn condition(stores: &Stores, name: &str) -> Option<Condition> {
    let all = stores.all().into_iter();
    let working = all.filter(|store| store.journal().is_stopped().is_none());
    let waits = working.filter_map(|store| Some((store.sync_latency()?, store)));
    let (waited, store) = waits.max_by_key(|(waited, _)| *waited)?;
    let detail = format!("pool {}", store.directory());
    (waited >= HUNG_AFTER)
        .then(|| Condition::new(ConditionCause::DRIVE_HUNG, name, waited.as_secs(), &detail))
}
