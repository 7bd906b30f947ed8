//! The gate between a node's join and the start of its stores' work, its proxy and its gateways.
//!
//! Invariant: a node passes only once its directory shows [`OLDEST_SERVING_LEVEL`] or a higher
//! level. A level never falls, so no code behind the gate tests for it.

use std::sync::Arc;
use std::time::Duration;

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{Backoff, Env, event};
use hedgerow_net::GroupClient;
use hedgerow_protocol::OLDEST_SERVING_LEVEL;

use super::finalise;
use crate::admin::{AdminParts, AdminService, AdminState};

/// Long enough to try a leader that is not reached, and then another member.
const ROOT_TIMEOUT: Duration = Duration::from_secs(2);
/// Between two attempts to raise the level. Each attempt asks every node.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(3));

/// Returns once the cluster is at [`OLDEST_SERVING_LEVEL`] or above, and raises it if it is below.
///
/// It reads the root's view once. If the root has lost its majority since the join, the view from
/// this node's own replica or from a peer is enough.
pub(crate) async fn pass(env: &Env, groups: &GroupClient, admin_state: &AdminState) {
    loop {
        let view = groups.cluster_view(ROOT_TIMEOUT).await;
        if is_open(groups) || active(Mutant::GateOpensEarly) {
            return;
        }
        if let Ok(view) = view {
            return Box::pin(migrate(env, groups, admin_state, view.state.feature_level)).await;
        }
        env.sleep(BACKOFF.peek()).await;
    }
}

fn is_open(groups: &GroupClient) -> bool {
    groups.directory().view().state.is_migrated()
}

/// Tries to raise the level from `from`, until this node, another node or an operator has done so.
async fn migrate(env: &Env, groups: &GroupClient, admin_state: &AdminState, from: u16) {
    let parts = AdminParts::new(env.clone(), groups.rpc().clone(), groups.clone());
    let admin = Arc::new(AdminService::new(parts));
    admin_state.answer_upgrades_with(Arc::clone(&admin));
    let migrating =
        format!("migrating the cluster from feature level {from} to {OLDEST_SERVING_LEVEL}");
    event!(env, Warn, "node", "{migrating}, which cannot be undone");
    admin_state.wait_for(&migrating);
    let (mut backoff, mut logged) = (BACKOFF, String::new());
    while !is_open(groups) {
        if let Err(obstacle) = finalise::attempt(groups, admin.nodes()).await {
            let reason = format!("{migrating}: {obstacle}");
            admin_state.wait_for(&reason);
            if reason != logged {
                event!(env, Warn, "node", "{reason}");
                logged = reason;
            }
            env.sleep(backoff.next_pause()).await;
        }
        // A failure shows in the next attempt.
        groups.cluster_view(ROOT_TIMEOUT).await.ok();
    }
    admin_state.wait_for("starting its roles");
    let migrated = format!("the cluster is migrated to feature level {OLDEST_SERVING_LEVEL}");
    event!(env, Info, "node", "{migrated}");
    for effect in finalise::effects(from) {
        event!(env, Info, "node", "after the migration, {effect}");
    }
}
