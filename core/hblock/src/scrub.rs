//! The periodic scrub: reads everything that a store holds, on a budget, and lists what is damaged, as well as
//! what the store meets by itself.
//!
//! Invariant: reading is spaced by the configured rate, and scheduled like all background work.
//! Does not: check digests (the store does) or repair.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join;
use hedgerow_env::event;

use crate::background::Direction;
use crate::budget::Budget;
use crate::context::Context;
use crate::local::LocalStore;

/// Bytes of one stretch: long enough to be sequential, short enough to yield to clients.
const STRETCH_BYTES: u64 = 1 << 20;

/// Pause after a device failed a read; the stretch is read again then.
const FAULT_PAUSE: Duration = Duration::from_secs(60);

/// Looks for damage in one store, for as long as the task lives.
pub(crate) async fn run(context: Arc<Context>, local: Arc<LocalStore>) {
    join(scrub(&context, &local), listen(&local)).await;
}

async fn listen(local: &LocalStore) {
    loop {
        for name in local.store().damage_met().await {
            local.wound(name);
        }
    }
}

async fn scrub(context: &Context, local: &LocalStore) {
    let env = &context.env;
    env.sleep(context.config.scrub_delay).await;
    let mut budget = Budget::new(context.config.scrub_bytes_per_second, env.now());
    loop {
        let background = &context.background;
        let step = background
            .step(Direction::Local, STRETCH_BYTES, false)
            .await;
        let scrubbed = local.store().scrub(STRETCH_BYTES).await;
        drop(step);
        let stretch = match scrubbed {
            Ok(stretch) => stretch,
            Err(fault) => {
                let store = local.id();
                event!(env, Warn, "hblock", "{store}: scrub: {fault}");
                local.refusal(fault);
                env.sleep(FAULT_PAUSE).await;
                continue;
            }
        };
        for name in stretch.damaged {
            local.wound(name);
        }
        if stretch.finished {
            env.sleep(context.config.scrub_interval).await;
        } else {
            // A stretch without bytes costs a page, so that an odd store cannot make this spin.
            let bytes = stretch.bytes.max(4096);
            env.sleep_until(budget.spend(env.now(), bytes)).await;
        }
    }
}
