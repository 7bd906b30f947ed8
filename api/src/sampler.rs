//! Has the last minute added to the cluster's history, while this node leads the root.

use std::sync::Arc;
use std::time::Duration;

use hedgerow_admin::AdminClient;
use hedgerow_env::{BoxFuture, Env, event};
use hedgerow_protocol::Principal;

use crate::{Host, RootRole};

const MINUTE_MS: u64 = 60_000;
/// After the minute's end, so that no small error of a clock puts the sample into the wrong one.
const DELAY_MS: u64 = 1000;

/// Runs for ever.
#[inline(never)]
pub fn sample(env: Env, host: Arc<dyn Host>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let client = AdminClient::local(env.clone(), host.clone(), Principal::local());
        loop {
            let left_ms = MINUTE_MS - env.cluster_time().estimate.0 % MINUTE_MS;
            env.sleep(Duration::from_millis(left_ms + DELAY_MS)).await;
            if host.root_role() == RootRole::Leader
                && let Err(error) = client.record_history().await
            {
                event!(env, Debug, "history", "a minute is not recorded: {error}");
            }
        }
    })
}
