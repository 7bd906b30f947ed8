//! The faults of a plan, each at its time, and what became of them.
//!
//! Invariant: there is one record for each fault, in the plan's order, whenever the test ends.

use std::sync::Mutex;
use std::time::Duration;

use futures_util::future::join_all;
use hedgerow_env::{Instant, event};

use super::clients::Shared;
use super::faults::{Fault, FaultRecord, TimedFault};
use super::service::stops_processes;
use super::target::Struck;

/// How far a fault has come.
enum Stage {
    Waiting,
    /// The target is beginning or ending it.
    Changing,
    /// It has begun, as aimed.
    Striking(Fault),
    Over,
}

/// The faults of a test.
pub(super) struct Strikes<'a> {
    shared: &'a Shared,
    faults: &'a [TimedFault],
    zero: Instant,
    records: Mutex<Vec<(Stage, FaultRecord)>>,
}

impl<'a> Strikes<'a> {
    /// Faults whose times count from now.
    pub(super) fn new(shared: &'a Shared, faults: &'a [TimedFault]) -> Self {
        let names = &shared.target.node_names();
        let zero_ns = shared.recorder.now_ns();
        let record = |timed: &TimedFault| FaultRecord {
            at_ns: zero_ns + timed.at_ms * 1_000_000,
            until_ns: None,
            kind: timed.kind.clone(),
            nodes: timed.fault.victims(names),
            text: timed.fault.text(names),
            struck: false,
            unverified: false,
        };
        let records = faults.iter().map(|timed| (Stage::Waiting, record(timed)));
        Self {
            shared,
            faults,
            zero: shared.env.now(),
            records: Mutex::new(records.collect()),
        }
    }

    /// Begins and ends each fault at its time.
    pub(super) async fn all(&self) {
        let strikes = self.faults.iter().enumerate();
        join_all(strikes.map(|(number, timed)| self.strike(number, timed))).await;
    }

    /// What became of each.
    pub(super) fn records(&self) -> Vec<FaultRecord> {
        let records = self.records.lock().expect("no panic under this lock");
        records.iter().map(|(_, record)| record.clone()).collect()
    }

    /// The test ends now: what is on ends, with its evidence, and what is not on never begins.
    pub(super) async fn cut_short(&self) {
        for (number, fault) in self.stop() {
            self.end(number, &fault).await;
        }
    }

    /// The test is interrupted: the faults that are on are left for the target's abort to undo.
    pub(super) fn abandon(&self) {
        for (number, _) in self.stop() {
            self.note(number, Stage::Over, |record, now_ns| {
                record.until_ns = Some(now_ns);
                record.unverified = !record.struck;
                record.text.push_str(match record.struck {
                    true => "; in force when the test was interrupted",
                    false => "; interrupted, so not verified",
                });
            });
        }
    }

    /// Closes every record, and returns the faults that are on.
    fn stop(&self) -> Vec<(usize, Fault)> {
        let now_ns = self.shared.recorder.now_ns();
        let mut records = self.records.lock().expect("no panic under this lock");
        let mut striking = Vec::new();
        for (number, (stage, record)) in records.iter_mut().enumerate() {
            match std::mem::replace(stage, Stage::Over) {
                Stage::Waiting => record.text.push_str("; not begun: the test was cut short"),
                Stage::Striking(fault) => striking.push((number, fault)),
                Stage::Changing => {
                    record.until_ns = Some(now_ns);
                    record.text.push_str("; the test was cut short");
                }
                Stage::Over => {}
            }
        }
        striking
    }

    async fn strike(&self, number: usize, timed: &TimedFault) {
        let (env, names) = (&self.shared.env, &self.shared.target.node_names());
        let at = |ms: u64| self.zero + Duration::from_millis(ms);
        env.sleep_until(at(timed.at_ms)).await;
        let fault = timed.aimed(self.shared.target.used_node());
        event!(env, Info, "nemesis", "begin {}", fault.text(names));
        self.note(number, Stage::Changing, |record, now_ns| {
            record.at_ns = now_ns;
            record.nodes = fault.victims(names);
            record.text = fault.text(names);
        });
        if let Err(error) = self.shared.target.begin(&fault).await {
            event!(env, Warn, "nemesis", "not begun: {error}");
            return self.note(number, Stage::Over, |record, _| {
                record.text.push_str(&format!("; not begun: {error}"));
            });
        }
        self.note(number, Stage::Striking(fault.clone()), |record, _| {
            // This stands only if the test is interrupted before the fault's end.
            record.struck = stops_processes(&fault);
        });
        env.sleep_until(at(timed.until_ms)).await;
        self.note(number, Stage::Changing, |_, _| {});
        self.end(number, &fault).await;
    }

    async fn end(&self, number: usize, fault: &Fault) {
        let (env, names) = (&self.shared.env, &self.shared.target.node_names());
        let struck = self.shared.target.end(fault).await;
        let (struck, evidence) = match struck {
            Struck::Yes(evidence) => (true, evidence),
            Struck::No(why) => (false, format!("did not strike: {why}")),
        };
        event!(
            env,
            Info,
            "nemesis",
            "ended {}: {evidence}",
            fault.text(names)
        );
        self.note(number, Stage::Over, |record, now_ns| {
            record.until_ns = Some(now_ns);
            record.struck = struck;
            record.text.push_str(&format!("; {evidence}"));
        });
    }

    fn note(&self, number: usize, stage: Stage, change: impl FnOnce(&mut FaultRecord, u64)) {
        let now_ns = self.shared.recorder.now_ns();
        let mut records = self.records.lock().expect("no panic under this lock");
        records[number].0 = stage;
        change(&mut records[number].1, now_ns);
    }
}
