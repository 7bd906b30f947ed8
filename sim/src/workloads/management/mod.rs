//! The management workload: tenants, tokens and access rules under the faults of a run.
//!
//! `tenants`, `trash`, `tokens`, `records`, `rules`, `billing` and `closing` each have their actors and oracles. All make
//! their requests through `caller`, whose record of answers `audit` compares with the audit log.
//!
//! Invariants: what the actors do is a function of the seed, so a tape needs one flag for it; a
//! plan without that flag keeps its trace; the tenants' disks are gone before the run is judged.

mod audit;
mod billing;
mod caller;
mod closing;
mod records;
mod rules;
mod tenants;
mod tokens;
mod trash;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::{join, join_all, join5};
use hedgerow_env::Random;

use self::caller::Caller;
use self::tenants::Tenant;
use super::{RunningWorkload, Step};
use crate::cluster::Cluster;
use crate::cluster::attendance::Attendance;
use crate::cluster::healing::attend;
use crate::failure::Failure;
use crate::plan::{Class, Plan, nanoseconds};
use crate::view::asking::{LOOK_PAUSE, SERVE_TIMEOUT};

/// Of so many mixed seeds, one has this workload.
const ONE_SEED_OF: u64 = 3;

pub(crate) fn draw(random: &mut Random, plan: &mut Plan, wanted: &[Class]) {
    plan.management = Class::Management.is_due(random, ONE_SEED_OF, wanted);
}

/// The running workload, if the plan has one.
pub(super) struct Management {
    cluster: Cluster,
    caller: Caller,
    is_healed: AtomicBool,
    is_done: AtomicBool,
}

impl Management {
    /// Starts the actors, which work until the faults end.
    pub(super) fn start(cluster: &Cluster) -> Arc<Self> {
        let is_planned = cluster.plan().management;
        let this = Arc::new(Self {
            cluster: cluster.clone(),
            caller: Caller::new(cluster),
            is_healed: AtomicBool::new(false),
            is_done: AtomicBool::new(!is_planned),
        });
        if is_planned {
            let running = Arc::clone(&this);
            cluster.spawn("management", async move {
                running.run().await;
                running.is_done.store(true, Ordering::Relaxed);
            });
        }
        this
    }

    async fn run(&self) {
        let caller = &self.caller;
        let tenants = join_all([0, 1].map(|number| Tenant::create(caller, number))).await;
        let (revoked, (), (), (), (billing, ())) = join5(
            tokens::work(caller),
            records::work(caller),
            tenants::work(caller, &tenants),
            rules::work(caller, &tenants),
            join(billing::work(caller), closing::work(caller)),
        )
        .await;
        while !self.is_healed.load(Ordering::Relaxed) {
            self.cluster.world().sleep(LOOK_PAUSE).await;
        }
        tokens::check(caller, &revoked).await;
        rules::check(caller, &tenants).await;
        join_all(tenants.iter().map(|tenant| tenant.check_and_delete(caller))).await;
        if let Some(billing) = billing {
            billing.check(caller).await;
        }
        closing::finish(caller).await;
        audit::check(caller).await;
    }
}

impl RunningWorkload for Management {
    /// Runs the final checks on the healed cluster.
    fn finish(&self) -> Step<'_> {
        Box::pin(async {
            self.is_healed.store(true, Ordering::Relaxed);
            // The actors' last requests may take one bound of service, and the checks another.
            let (world, limit) = (self.cluster.world(), SERVE_TIMEOUT * 2);
            let give_up_ns = world.now_ns() + nanoseconds(limit);
            let mut attendance = Attendance::default();
            while !self.is_done.load(Ordering::Relaxed) {
                if world.now_ns() >= give_up_ns {
                    let text = format!(
                        "management requests still hang {limit:?} after I/O resumed: {}",
                        self.caller.last()
                    );
                    return Err(Failure::liveness("management", text));
                }
                world.sleep(LOOK_PAUSE).await;
                attend(&self.cluster, &mut attendance).await?;
            }
            Ok(())
        })
    }
}
