//! Keeps the cluster's log of alerts up to date, whether or not anybody is notified.
//!
//! The root's leader records what is firing. Nothing can be recorded while the root has no quorum,
//! so each replica records such an outage afterwards.

use std::sync::Arc;

use hedgerow_admin::{AdminClient, AdminError};
use hedgerow_env::{BoxFuture, Env, event};
use hedgerow_protocol::{AlertLogRequest, AlertRecord, Principal};

use super::{LOOK_PERIOD, QUORUM_PATIENCE, SharedStatus, root_outage};
use crate::{Host, RootRole};

/// Keeps an alert firing until two checks in a row lack it, so that one gap does not reset its start.
#[derive(Default)]
struct Debouncer {
    /// `None` before the first check as the leader.
    previous: Option<Vec<AlertRecord>>,
}

impl Debouncer {
    /// The alerts to record as firing. The `logged` ones stand for the former leader's last check.
    fn firing(
        &mut self,
        mut present: Vec<AlertRecord>,
        logged: Vec<AlertRecord>,
    ) -> Vec<AlertRecord> {
        let mut missing = self.previous.replace(present.clone()).unwrap_or(logged);
        missing.retain(|earlier| present.iter().all(|alert| alert.id != earlier.id));
        present.extend(missing);
        present
    }
}

/// Runs for ever in the process of the node called `name`.
#[inline(never)]
pub(super) fn run(
    env: Env,
    name: String,
    host: Arc<dyn Host>,
    status: Arc<SharedStatus>,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let client = AdminClient::local(env.clone(), host.clone(), Principal::local());
        let (mut debouncer, mut unanswered) = (Debouncer::default(), None);
        loop {
            env.sleep(LOOK_PERIOD).await;
            if host.root_role() != RootRole::Leader {
                debouncer = Debouncer::default();
            }
            if host.root_role() == RootRole::None {
                unanswered = None;
                continue;
            }
            let asked = (env.now(), env.cluster_time().estimate);
            let Ok(log) = client.read_alert_log().await else {
                unanswered.get_or_insert(asked);
                continue;
            };
            let recording = async {
                if let Some((since, started)) = unanswered.take()
                    && env.now().since(since) >= QUORUM_PATIENCE
                {
                    let outage = root_outage(&name).to_record(started);
                    (client.call_alert_log(AlertLogRequest::RecordEnded(outage))).await?;
                }
                match host.root_role() {
                    RootRole::Leader => {
                        record(&env, &client, &status, &mut debouncer, log.alerts).await
                    }
                    RootRole::Follower | RootRole::None => Ok(()),
                }
            };
            if let Err(error) = recording.await {
                event!(env, Debug, "alerts", "not recorded: {error}");
            }
        }
    })
}

async fn record(
    env: &Env,
    client: &AdminClient,
    status: &SharedStatus,
    debouncer: &mut Debouncer,
    logged: Vec<AlertRecord>,
) -> Result<(), AdminError> {
    let status = status.get(env, client).await?;
    let now = env.cluster_time().estimate;
    let present = status.alerts.iter().map(|alert| alert.to_record(now));
    let request = AlertLogRequest::RecordFiring(debouncer.firing(present.collect(), logged));
    client.call_alert_log(request).await.map(drop)
}

#[cfg(test)]
mod tests {
    use hedgerow_env::WallTime;

    use super::*;

    #[test]
    fn an_alert_ends_at_the_second_check_that_lacks_it_also_under_a_new_leader() {
        let one = || vec![AlertRecord::new("damaged", false, "", WallTime(1))];
        let mut debouncer = Debouncer::default();
        assert_eq!(debouncer.firing(Vec::new(), one()), one());
        assert_eq!(debouncer.firing(one(), one()), one());
        assert_eq!(debouncer.firing(Vec::new(), one()), one());
        assert_eq!(debouncer.firing(Vec::new(), one()), []);
    }
}
