//! [`Driver`]: ages one system's disk, keeps it at a fullness, and measures rows on it.
//!
//! Invariant: an aged row follows random writes without a pause, because an idle system catches up
//! on cleaning and merging. A row that misses its fullness or the write log is reported as failed.

use std::time::Duration;

use anyhow::{Context as _, ensure};

use super::Row;
use super::fullness::{Rounds, Usage};
use super::results::Reading;
use super::store::Store;
use crate::bench::figures::{Figures, Metric, Role, number};
use crate::bench::fio::Disk;
use crate::bench::meter::{Client, Outcome, measure_with};
use crate::bench::options::Options;
use crate::bench::report::Report;
use crate::bench::workload::Workload;

/// Pools report their space about this often.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// If so many further rounds of ageing miss the fullness, it varies too much to be corrected.
const CORRECTIONS_MAX: u32 = 4;
/// The log misses the writes that open it, and closes for a moment at each snapshot.
const LOGGED_PERCENT_MIN: f64 = 95.0;
/// Long enough for a rate and a p99, and too short to age a disk.
const SHORT_S: u64 = 3;
/// A deleted snapshot is being freed by then, so the peak of the used space has passed.
const PEAK_S: u64 = 4;
/// A snapshot's peak depends on the rate. A second attempt starts from the peak of the first.
const SNAPSHOT_ATTEMPTS: u32 = 2;

pub(super) struct Driver<'a, S> {
    store: &'a mut S,
    system: (&'a str, Role),
    options: &'a Options,
    report: &'a mut Report,
    /// How often the disk must still be overwritten before the next aged row.
    owed_turnovers: f64,
    is_aged: bool,
    rounds: Rounds,
    /// The number of the newest snapshot.
    snapshots: u64,
}

/// What happens during and after a client's run.
#[derive(Clone, Copy, Default)]
struct Conduct {
    /// Whether background work is counted until it ends.
    settles: bool,
    /// The second of the run at which the snapshot is first replaced.
    replaces_at_s: Option<u64>,
}

struct Run {
    figures: Figures,
    outcome: Outcome,
    /// The median of the samples, or with snapshots their peak.
    usage: Usage,
}

impl<'a, S: Store> Driver<'a, S> {
    pub(super) fn new(
        store: &'a mut S,
        system: (&'a str, Role),
        options: &'a Options,
        report: &'a mut Report,
    ) -> Self {
        Driver {
            store,
            system,
            options,
            report,
            owed_turnovers: S::TURNOVERS.0,
            is_aged: false,
            rounds: Rounds::default(),
            snapshots: 0,
        }
    }

    /// Adds the reading of `row` at `percent` to the report.
    pub(super) fn measure(&mut self, row: Row, percent: u64) -> anyhow::Result<()> {
        let name = format!("{}, {percent} % full: {}", self.system.0, row.name());
        self.report.progress(&name);
        let run = self.run_row(row, percent).with_context(|| name.clone())?;
        let mut figures = run.figures;
        figures.set(Metric::Used, run.usage.percent());
        let rate = number(figures.get(Metric::Rate).unwrap_or_default());
        self.report.progress(&format!("{name}: {rate} ops/s"));
        if row != Row::New && !run.usage.is_tolerable(percent) {
            let used = run.usage.percent();
            self.report.fail(format!("{name}: {used:.1} % was used"));
        }
        // Whether a variant's log stays open is one of its results.
        if let Some(logged) = figures.get(Metric::Logged)
            && logged < LOGGED_PERCENT_MIN
            && self.system.1 == Role::Subject
        {
            let failure = format!("{name}: the write log took only {logged:.1} % of the writes");
            self.report.fail(failure);
        }
        self.report.steady.push(Reading {
            system: self.system.0.to_owned(),
            role: self.system.1,
            row,
            full_percent: percent,
            figures,
        });
        Ok(())
    }

    fn run_row(&mut self, row: Row, percent: u64) -> anyhow::Result<Run> {
        let (bytes, seconds) = (self.options.steady_bytes(), self.options.steady_seconds());
        let disk = match row {
            Row::Skewed => self.store.disk().skewed(),
            _ => self.store.disk(),
        };
        let lasting = Conduct {
            settles: true,
            ..Conduct::default()
        };
        let (brief, short_s) = (Conduct::default(), seconds.min(SHORT_S));
        if row == Row::New {
            return self.write(&disk, Workload::SMALL_WRITES, short_s, brief);
        }
        // The first ageing is uniform, whatever the row.
        if !self.is_aged && matches!(row, Row::Skewed | Row::Snapshot) {
            self.age(&self.store.disk(), percent)?;
        }
        if row == Row::Snapshot {
            return self.with_snapshots(percent);
        }
        if row == Row::Skewed {
            self.owed_turnovers = S::TURNOVERS.1;
        }
        let usage = self.age(&disk, percent)?.usage;
        // Other load than the ageing's shifts the used space by the writes that are in flight.
        let run = match row {
            Row::Qd1 => self.write(&disk, Workload::SMALL_WRITE, short_s, brief)?,
            Row::Backup => self.back_up()?,
            Row::Large => self.run(disk.single_pass(Workload::LARGE_WRITE, bytes), lasting)?,
            _ => return self.write(&disk, Workload::SMALL_WRITES, seconds, lasting),
        };
        Ok(Run { usage, ..run })
    }

    /// Writes until no turnover is owed and the system is `percent` full. Returns the last round.
    fn age(&mut self, disk: &Disk, percent: u64) -> anyhow::Result<Run> {
        let mut corrections = 0;
        loop {
            let (workload, plain) = (Workload::SMALL_WRITES, Conduct::default());
            let mut round = self.write(disk, workload, S::ROUND_S, plain)?;
            round.usage = self.rounds.smooth(round.usage, self.store.ballast_bytes());
            let (owed, used) = (self.owed_turnovers.max(0.0), round.usage.percent());
            let text = format!("  ageing: {used:.1} % used, {owed:.1} overwrites to go");
            self.report.progress(&text);
            let is_fit = round.usage.is_fit(percent);
            if self.owed_turnovers <= 0.0 {
                if is_fit || corrections == CORRECTIONS_MAX {
                    self.is_aged = true;
                    return Ok(round);
                }
                corrections += 1;
            }
            if !is_fit {
                self.store.fit(round.usage, percent)?;
            }
        }
    }

    /// Sizes the system for a snapshot's peak, first by a model and then by one period of writes.
    fn with_snapshots(&mut self, percent: u64) -> anyhow::Result<Run> {
        let (disk, workload) = (self.store.disk(), Workload::SMALL_WRITES);
        let period_s = self.options.snapshot_seconds;
        let seconds = self.options.steady_seconds().next_multiple_of(period_s);
        let plain = self.write(&disk, workload, S::ROUND_S, Conduct::default())?;
        let writes = plain.outcome.operations / plain.outcome.seconds * period_s as f64;
        let mut peak = (plain.usage).with_snapshot(self.options.steady_bytes(), writes);
        let warm_up = Conduct {
            settles: false,
            replaces_at_s: Some(period_s),
        };
        let measured = Conduct {
            settles: true,
            replaces_at_s: Some(period_s - PEAK_S),
        };
        let mut attempts = 0;
        loop {
            self.store.fit(peak, percent)?;
            self.create_snapshot()?;
            peak = (self.write(&disk, workload, period_s + PEAK_S, warm_up)?).usage;
            if attempts == 0 && !peak.is_fit(percent) {
                self.store.fit(peak, percent)?;
            }
            let run = self.write(&disk, workload, seconds, measured)?;
            self.store.delete_snapshot(&snapshot_name(self.snapshots))?;
            (peak, attempts) = (run.usage, attempts + 1);
            if peak.is_tolerable(percent) || attempts == SNAPSHOT_ATTEMPTS {
                return Ok(run);
            }
            let used = peak.percent();
            (self.report).progress(&format!("the peak was {used:.1} %; repeating the row"));
        }
    }

    fn create_snapshot(&mut self) -> anyhow::Result<String> {
        self.snapshots += 1;
        let name = snapshot_name(self.snapshots);
        self.store.create_snapshot(&name).map(|()| name)
    }

    /// Takes no samples, since their commands would count as the backup's CPU time.
    fn back_up(&mut self) -> anyhow::Result<Run> {
        let (snapshot, daemons) = (self.create_snapshot()?, self.store.daemons()?);
        let (folder, client) = (self.store.folder(), self.store.backup(&snapshot)?);
        let (figures, outcome) =
            measure_with(folder, &daemons, client, self.limit(), |_| None, |_| Ok(()))?;
        self.store.delete_snapshot(&snapshot)?;
        let is_whole = outcome.read_bytes == self.options.steady_bytes() as f64;
        ensure!(is_whole, "the backup read {} bytes", outcome.read_bytes);
        Ok(Run {
            figures,
            outcome,
            usage: Usage::default(),
        })
    }

    /// Runs small writes, and counts those that the write log took.
    fn write(
        &mut self,
        disk: &Disk,
        workload: Workload,
        seconds: u64,
        conduct: Conduct,
    ) -> anyhow::Result<Run> {
        let client = disk.client(workload, self.options.steady_bytes(), seconds);
        let before = self.store.logged_writes()?;
        let mut run = self.run(client, conduct)?;
        let logged = before.zip(self.store.logged_writes()?);
        let share = logged.map(|(from, to)| (to - from) * 100.0 / run.outcome.operations);
        run.figures.set(Metric::Logged, share);
        Ok(run)
    }

    /// Runs `client`, while it samples the used space and replaces the snapshot.
    fn run(&mut self, client: Client, conduct: Conduct) -> anyhow::Result<Run> {
        let (daemons, limit) = (self.store.daemons()?, self.limit());
        let (store, snapshots) = (&*self.store, &mut self.snapshots);
        let (mut samples, mut sample_at) = (Vec::new(), SAMPLE_INTERVAL / 2);
        let mut replace_at_s = conduct.replaces_at_s;
        let meanwhile = |elapsed: Duration| {
            let is_due = replace_at_s.is_some_and(|due_s| elapsed.as_secs() >= due_s);
            if elapsed >= sample_at || is_due {
                samples.push(store.usage()?);
                sample_at = elapsed + SAMPLE_INTERVAL;
            }
            if is_due {
                *snapshots += 1;
                store.create_snapshot(&snapshot_name(*snapshots))?;
                store.delete_snapshot(&snapshot_name(*snapshots - 1))?;
                replace_at_s = replace_at_s.map(|due_s| due_s + self.options.snapshot_seconds);
            }
            Ok(())
        };
        let patience = |_: &Outcome| conduct.settles.then_some(S::PATIENCE);
        let (mut figures, outcome) =
            measure_with(store.folder(), &daemons, client, limit, patience, meanwhile)?;
        if samples.is_empty() {
            samples.push(store.usage()?);
        }
        samples.sort();
        let usage = match conduct.replaces_at_s {
            Some(_) => samples[samples.len() - 1],
            None => samples[samples.len() / 2],
        };
        // The sampling commands count as the client's work.
        figures.remove(&[Metric::ClientCpu, Metric::Efficiency, Metric::Switches]);
        self.owed_turnovers -= outcome.written_bytes / self.options.steady_bytes() as f64;
        if conduct.settles {
            let limit_s = S::PATIENCE.limit.as_secs_f64();
            let has_ended = figures.get(Metric::Settle) < Some(limit_s);
            ensure!(has_ended, "background work did not end in {limit_s} s");
            self.owed_turnovers = S::TURNOVERS.1;
        } else {
            figures.remove(&[Metric::ServerCpu]);
        }
        Ok(Run {
            figures,
            outcome,
            usage,
        })
    }

    /// Longer than any run, unless a pass over the disk makes less than 1 MiB a second.
    fn limit(&self) -> Duration {
        let timed_s = self.options.steady_seconds() + self.options.snapshot_seconds;
        Duration::from_secs(timed_s.max(self.options.steady_bytes() >> 20))
    }
}

fn snapshot_name(number: u64) -> String {
    format!("s{number}")
}
