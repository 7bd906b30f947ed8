//! A node loses the other nodes and keeps its hosts. A host whose write waits there must lose its
//! connection, and get no new one until the node is back.

use std::time::Duration;

use hedgerow_env::Random;

use super::host::{Host, Protocol, Reply};
use super::trial::{Outcome, RETRY_PAUSE_MS, Trial};
use crate::failure::Failure;

pub(super) const ORACLE: &str = "cut-off";

pub(super) async fn run(trial: Trial, mut random: Random) -> Outcome {
    // What the manual promises, and a tenth more for the drift of the node's clock.
    let (protocol, limit_s) = [(Protocol::Nbd, 66), (Protocol::Iscsi, 33)][random.index(2)];
    let failure = |what: &str| {
        let text = format!("{} is cut off, and {what} over {protocol:?}", trial.old);
        Err(Failure::liveness(ORACLE, text))
    };
    let mut host = Host::connect(&trial, protocol, trial.old).await;
    if random.chance(1, 2) {
        host.write(0, 1).await;
    }
    trial.isolate_old_node();
    let retrying = async {
        while host.write(0, 2).await != Reply::Closed {
            trial.pause(RETRY_PAUSE_MS).await;
        }
    };
    let waiting = trial.env.timeout(Duration::from_secs(limit_s), retrying);
    if waiting.await.is_err() {
        return failure(&format!("has kept a host waiting for {limit_s} s"));
    }
    if (Host::try_connect(&trial, protocol, trial.old).await).is_some() {
        return failure("accepts a new connection");
    }
    trial.heal();
    loop {
        let mut host = Host::connect(&trial, protocol, trial.old).await;
        if host.write(0, 3).await == Reply::Done {
            return Ok(vec!["closed".to_owned()]);
        }
    }
}
