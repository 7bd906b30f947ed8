//! A live migration over NBD, without faults: both hosts are connected, and only one writes at a time.
//!
//! Neither connection may close or fail, also with snapshots, an early read at the destination, or a
//! cancellation.

use hedgerow_env::Random;

use super::host::{Host, Protocol, Reply};
use super::trial::{Outcome, Trial};
use crate::failure::Failure;

pub(super) const ORACLE: &str = "migration";

/// The destination takes the disk only if its connection is newer by a fifth of the source's age.
const UPTIME_MS: u64 = 10_000;
/// Longer than a node keeps a disk without connections.
const CANCELLED_MS_MAX: u64 = 4_000;

/// The guest, which writes a counter to one block.
struct Guest<'a> {
    trial: &'a Trial,
    random: Random,
    counter: u8,
    steps: Vec<String>,
}

impl Guest<'_> {
    fn failure(&self, what: &str) -> Failure {
        let (Trial { disk, old, new, .. }, steps) = (self.trial, &self.steps);
        let text = format!("{what} in a migration of {disk} from {old} to {new}, after {steps:?}");
        Failure::liveness(ORACLE, text)
    }

    async fn write(&mut self, host: &mut Host<'_>) -> Result<(), Failure> {
        self.counter += 1;
        match host.write(0, self.counter).await {
            Reply::Done => Ok(()),
            reply => Err(self.failure(&format!("a write ended as {reply:?}"))),
        }
    }

    async fn read(&self, host: &mut Host<'_>) -> Result<(), Failure> {
        match host.read(0).await {
            Some(byte) if byte == self.counter => Ok(()),
            Some(byte) => {
                let text = format!("{} reads {byte}, not {}", self.trial.disk, self.counter);
                Err(Failure::correctness(ORACLE, text))
            }
            None => Err(self.failure("a read failed")),
        }
    }

    /// Pauses, then takes up to three snapshots back to back, so that the nodes' cached lists of
    /// disks lag behind.
    async fn idle(&mut self) {
        self.trial.pause(self.random.below(1_500)).await;
        for _ in 0..self.random.below(4) {
            self.trial.snapshot(self.random.bits()).await;
        }
    }

    fn decides(&mut self, step: &str) -> bool {
        let is_taken = self.random.chance(1, 2);
        self.steps.extend(is_taken.then(|| step.to_owned()));
        is_taken
    }
}

pub(super) async fn run(trial: Trial, random: Random) -> Outcome {
    let mut guest = Guest {
        trial: &trial,
        random,
        counter: 0,
        steps: Vec::new(),
    };
    let mut source = Host::connect(&trial, Protocol::Nbd, trial.old).await;
    guest.write(&mut source).await?;
    trial.pause(UPTIME_MS).await;
    let mut destination = Host::connect(&trial, Protocol::Nbd, trial.new).await;
    guest.idle().await;
    if guest.decides("early-read") {
        guest.read(&mut destination).await?;
        guest.idle().await;
    }
    if guest.decides("source-writes") {
        guest.write(&mut source).await?;
        guest.idle().await;
    }
    let mut remaining = if guest.decides("cancelled") {
        drop(destination);
        trial.pause(guest.random.below(CANCELLED_MS_MAX)).await;
        source
    } else {
        guest.steps.push("switched".to_owned());
        guest.write(&mut destination).await?;
        drop(source);
        destination
    };
    guest.write(&mut remaining).await?;
    guest.read(&mut remaining).await?;
    Ok(guest.steps)
}
