//! An operator drains one or two data pools beside the workload, removes each if it is empty by then, and adds
//! it again. `pool_retirement` does so on the healed cluster, where it can judge the drain.
//!
//! Invariant: drawn only where no disk is damaged, since data that moves onto one would not be counted
//! among what it may lose.

use std::time::Duration;

use hedgerow_env::Random;
use hedgerow_protocol::{AdminReply, AdminRequest, PoolChange, PoolSettings, Roles};

use crate::cluster::console::Console;
use crate::plan::layout::pool_directory;
use crate::plan::survival::Survival;
use crate::plan::{OperatorAction, OperatorOp, Plan, Release, Script};
use crate::world::{DiskIndex, NodeIndex};

const DRAIN_MS_MAX: u64 = 10_000;
const PAUSE: Duration = Duration::from_millis(500);
/// For so long the cluster goes on without a pool that was removed.
const ABSENCE: Duration = Duration::from_secs(3);

/// Call it when all faults are drawn.
pub(crate) fn draw(random: &mut Random, plan: &mut Plan) {
    let is_quiet =
        plan.losses.is_empty() && plan.restoration.is_none() && plan.release == Release::Newest;
    if plan.pools < 2 || !is_quiet {
        return;
    }
    if !(Survival::of(&Script::from(plan.clone())).damaged()).is_empty() {
        return;
    }
    let end_ns = u64::try_from(plan.safety.as_nanos()).expect("a run is short");
    let at_ns = random.below(end_ns / 2);
    let until_ns = end_ns.min(at_ns + 1_000_000 * (2_000 + random.below(DRAIN_MS_MAX)));
    let mut nodes = Vec::from_iter((0..plan.founders()).map(NodeIndex));
    nodes.retain(|node| plan.roles(*node).contains(Roles::HBLOCK));
    for _ in 0..nodes.len().min(1 + random.index(2)) {
        let node = nodes.swap_remove(random.index(nodes.len()));
        let disk = u16::try_from(random.below(u64::from(plan.pools - 1))).expect("fewer");
        let deed = OperatorOp::DrainPool {
            node,
            disk: DiskIndex(1 + disk),
            until_ns,
        };
        plan.operators.push(OperatorAction { at_ns, deed });
    }
    plan.operators.sort_by_key(|action| action.at_ns);
}

/// Ends with the pool in service again. `node` is the node's name or id.
pub(crate) async fn perform(console: &Console, node: &str, disk: DiskIndex, until_ns: u64) {
    let world = console.cluster().world();
    let ask = |change| {
        console.request(AdminRequest::ChangePool {
            node: node.to_owned(),
            directory: pool_directory(disk),
            change,
        })
    };
    for change in [PoolChange::Drain, PoolChange::Remove] {
        while world.now_ns() < until_ns && ask(change.clone()).await != Some(AdminReply::Done) {
            world.sleep(PAUSE).await;
        }
    }
    world.sleep(ABSENCE).await;
    let add = PoolChange::Add(PoolSettings::default());
    for change in [add, PoolChange::CancelDrain] {
        while ask(change.clone()).await != Some(AdminReply::Done) {
            world.sleep(PAUSE).await;
        }
    }
}
