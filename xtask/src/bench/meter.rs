//! Measures one run of a client against a system's daemons.
//!
//! The rate and the latencies are the client's. The costs are counted from its first request until
//! the daemons are quiet again, so work that a system defers is charged to the run that caused it.

use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};

use super::counters::{Group, Machine, READING_INTERVAL, Work};
use super::figures::{Figures, Metric};
use super::options::AwaitFlush;
use super::os;
use super::process::{COMMAND_TIMEOUT, Folder, sleep, wait_for};

/// The file that a client creates once it has connected, just before its first request.
pub(super) const STARTED: &str = "bench.prerun.txt";
/// An idle cluster of either kind uses a third of this or less.
pub(super) const QUIET_CORES: f64 = 0.1;
const QUIET_WINDOW: Duration = Duration::from_millis(250);
/// A node flushes its journal at most 10 s after a write.
const FLUSH_DELAY: Duration = Duration::from_millis(10_250);
/// Flushing less than this takes too little time to disturb another run.
const LARGE_RUN_BYTES: f64 = (64 << 20) as f64;
/// Background work that outlasts this is left to go on, and shows as another system's load.
pub(super) const SETTLE_TIMEOUT: Duration = Duration::from_secs(30);

/// How long background work is awaited.
#[derive(Debug, Clone, Copy)]
pub(super) struct Patience {
    /// The shortest wait.
    delay: Duration,
    /// The daemons must be quiet for so long on end.
    quiet: Duration,
    pub(super) limit: Duration,
}

impl Patience {
    /// For a system whose background work has no pauses.
    pub(super) const UNTIL_QUIET: Patience = Patience {
        delay: Duration::ZERO,
        quiet: Duration::from_secs(1),
        limit: Duration::from_secs(600),
    };
    /// For nodes, which begin a pass of merging 5 s after they have planned it.
    pub(super) const UNTIL_MERGED: Patience = Patience {
        delay: FLUSH_DELAY,
        quiet: Duration::from_secs(6),
        ..Patience::UNTIL_QUIET
    };
}

/// What a client reports.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(super) struct Outcome {
    pub(super) operations: f64,
    /// Zero if the client does not time itself. Its whole run then counts.
    pub(super) seconds: f64,
    pub(super) read_bytes: f64,
    pub(super) written_bytes: f64,
    pub(super) p50_us: Option<f64>,
    pub(super) p99_us: Option<f64>,
    pub(super) longest_us: Option<f64>,
}

/// A program that loads a system.
pub(super) struct Client {
    pub(super) command: Command,
    /// Reads its standard output.
    pub(super) parse: fn(&str) -> anyhow::Result<Outcome>,
    /// A lasting process that is a part of the client.
    pub(super) helper: Option<u32>,
}

impl Client {
    /// For a program that cannot create [`STARTED`]. Its start-up counts as its work.
    pub(super) fn unmarked(program: &Command, parse: fn(&str) -> anyhow::Result<Outcome>) -> Self {
        let mut command = Command::new("sh");
        command.args(["-c", &format!(": > {STARTED} && exec \"$@\""), "sh"]);
        command.arg(program.get_program()).args(program.get_args());
        for (name, value) in program.get_envs() {
            match value {
                Some(value) => command.env(name, value),
                None => command.env_remove(name),
            };
        }
        Client {
            command,
            parse,
            helper: None,
        }
    }
}

/// What a run cost.
#[derive(Debug, Default)]
struct Costs {
    server: Work,
    client: Work,
    /// Of the whole machine, while the client ran.
    machine_switches: f64,
    foreign_cores: f64,
    /// Read and written.
    device_bytes: Option<(f64, f64)>,
    /// The part of the written bytes that came after the client's end.
    deferred_bytes: Option<f64>,
    peaks_mib: Vec<f64>,
    settle_s: Option<f64>,
}

/// Runs `client` in `folder` for about `seconds`.
pub(super) fn measure(
    folder: &Folder,
    daemons: &[u32],
    client: Client,
    seconds: u64,
    await_flush: AwaitFlush,
) -> anyhow::Result<Figures> {
    let patience = |outcome: &Outcome| {
        Some(Patience {
            delay: flush_delay(await_flush, outcome.written_bytes),
            quiet: Duration::ZERO,
            limit: SETTLE_TIMEOUT,
        })
    };
    let length = Duration::from_secs(seconds);
    Ok(measure_with(folder, daemons, client, length, patience, |_| Ok(()))?.0)
}

/// Runs `client` for at most about `length`, and calls `meanwhile` often with the time since its start.
/// Without `patience`, neither background work nor device bytes are counted.
pub(super) fn measure_with(
    folder: &Folder,
    daemons: &[u32],
    mut client: Client,
    length: Duration,
    patience: impl FnOnce(&Outcome) -> Option<Patience>,
    mut meanwhile: impl FnMut(Duration) -> anyhow::Result<()>,
) -> anyhow::Result<(Figures, Outcome)> {
    let (mut servers, mut helper) = (Group::new(daemons), Group::new(client.helper.as_slice()));
    let marker = folder.path().join(STARTED);
    // The first run finds none.
    drop(std::fs::remove_file(&marker));
    servers.reset_peaks()?;
    let (servers_before, helper_before) = (servers.read()?, helper.read()?);
    let children_before = os::children()?;
    let process = folder.spawn("client", &mut client.command)?;
    wait_for("the client to connect", COMMAND_TIMEOUT, || {
        match marker.exists() {
            true => Ok(Some(())),
            false => process.running().map(|_| None),
        }
    })?;
    // Loading its libraries and preparing its requests is no cost of an operation.
    let start_up = Group::new(&[process.pid()]).read()?;
    let before = Machine::read(folder.path())?;
    let mut read_at = Instant::now();
    wait_for("the client to end", length + COMMAND_TIMEOUT, || {
        meanwhile(before.at.elapsed())?;
        if read_at.elapsed() >= READING_INTERVAL {
            servers.read()?;
            helper.read()?;
            read_at = Instant::now();
        }
        Ok(process.has_ended()?.then_some(()))
    })?;
    let after = Machine::read(folder.path())?;
    let server = servers.read()? - servers_before;
    let client_work = os::children()? - children_before - start_up + helper.read()? - helper_before;
    let mut outcome = (client.parse)(&process.output())?;
    ensure!(outcome.operations > 0.0, "no operation completed");
    let run_s = (after.at - before.at).as_secs_f64();
    if outcome.seconds == 0.0 {
        outcome.seconds = run_s;
    }
    let machine = after.work - before.work;
    let mut costs = Costs {
        server,
        client: client_work,
        machine_switches: machine.switches,
        foreign_cores: (machine - server - client_work).cpu_s.max(0.0) / run_s,
        ..Costs::default()
    };
    if let Some(patience) = patience(&outcome) {
        costs.server = server + settle(&mut servers, patience)?.0;
        costs.settle_s = Some(after.at.elapsed().as_secs_f64());
        os::sync_file_system(folder.path())?;
        let last = Machine::read(folder.path())?.device;
        let since = |first: &Machine| {
            let (from, to) = first.device.zip(last)?;
            let written_bytes = to.written_bytes - from.written_bytes;
            Some((to.read_bytes - from.read_bytes, written_bytes))
        };
        costs.device_bytes = since(&before);
        costs.deferred_bytes = since(&after).map(|(_, written_bytes)| written_bytes);
    }
    costs.peaks_mib = servers.peaks_mib()?;
    Ok((figures(&outcome, &costs), outcome))
}

/// How long to wait for the flush after writing `written_bytes`.
pub(super) fn flush_delay(await_flush: AwaitFlush, written_bytes: f64) -> Duration {
    match await_flush {
        AwaitFlush::All if written_bytes > 0.0 => FLUSH_DELAY,
        AwaitFlush::Large if written_bytes >= LARGE_RUN_BYTES => FLUSH_DELAY,
        _ => Duration::ZERO,
    }
}

/// Waits until the daemons are quiet. Returns their work meanwhile, without that of quiet windows,
/// which is heartbeats; and false if the limit came first.
fn settle(daemons: &mut Group, patience: Patience) -> anyhow::Result<(Work, bool)> {
    let window = patience.quiet.clamp(QUIET_WINDOW, Duration::from_secs(1));
    let (began, mut busy_at) = (Instant::now(), Instant::now());
    let (mut deferred, mut last) = (Work::default(), daemons.read()?);
    while began.elapsed() < patience.limit {
        sleep(window)?;
        let now = daemons.read()?;
        let work = now - std::mem::replace(&mut last, now);
        if work.cpu_s > QUIET_CORES * window.as_secs_f64() {
            (deferred, busy_at) = (deferred + work, Instant::now());
        } else if began.elapsed() >= patience.delay && busy_at.elapsed() >= patience.quiet {
            return Ok((deferred, true));
        }
    }
    Ok((deferred, false))
}

/// Waits until the daemons have been quiet for `length` on end. False if `limit` came first.
pub(super) fn await_quiet(
    daemons: &[u32],
    length: Duration,
    limit: Duration,
) -> anyhow::Result<bool> {
    let patience = Patience {
        delay: Duration::ZERO,
        quiet: length,
        limit,
    };
    Ok(settle(&mut Group::new(daemons), patience)?.1)
}

/// The last line of `output` that begins with `prefix`, without it.
pub(super) fn line_after<'a>(output: &'a str, prefix: &str) -> anyhow::Result<&'a str> {
    let mut lines = output.lines().rev();
    let line = lines.find_map(|line| line.strip_prefix(prefix));
    line.with_context(|| format!("the client printed no result: {output}"))
}

fn figures(outcome: &Outcome, costs: &Costs) -> Figures {
    let (operations, total) = (outcome.operations, costs.server + costs.client);
    let user_bytes = outcome.read_bytes + outcome.written_bytes;
    let mut figures = Figures::default();
    figures.set(Metric::Rate, operations / outcome.seconds);
    figures.set(Metric::Throughput, user_bytes / outcome.seconds);
    figures.set(Metric::P50, outcome.p50_us);
    figures.set(Metric::P99, outcome.p99_us);
    figures.set(Metric::Longest, outcome.longest_us);
    figures.set(Metric::ServerCpu, costs.server.cpu_s * 1e6 / operations);
    figures.set(Metric::ClientCpu, costs.client.cpu_s * 1e6 / operations);
    figures.set(Metric::Efficiency, operations / total.cpu_s);
    figures.set(Metric::Switches, total.switches / operations);
    figures.set(Metric::MachineSwitches, costs.machine_switches / operations);
    if let Some((read_bytes, written_bytes)) = costs.device_bytes {
        figures.set(Metric::DeviceReads, read_bytes / outcome.read_bytes);
        figures.set(Metric::DeviceWrites, written_bytes / outcome.written_bytes);
    }
    let deferred = costs
        .deferred_bytes
        .map(|bytes| bytes / outcome.written_bytes);
    figures.set(Metric::DeferredWrites, deferred);
    let peaks = || costs.peaks_mib.iter().copied();
    figures.set(Metric::Memory, peaks().reduce(|sum, peak| sum + peak));
    figures.set(Metric::ProcessMemory, peaks().reduce(f64::max));
    figures.set(Metric::Foreign, costs.foreign_cores);
    figures.set(Metric::Settle, costs.settle_s);
    figures
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn costs_are_those_of_daemons_and_client_for_each_operation() {
        let outcome = Outcome {
            operations: 1000.0,
            seconds: 2.0,
            written_bytes: 4_096_000.0,
            ..Outcome::default()
        };
        let work = |cpu_s, switches| Work { cpu_s, switches };
        let costs = Costs {
            server: work(1.5, 7000.0),
            client: work(0.5, 1000.0),
            device_bytes: Some((512.0, 24_576_000.0)),
            peaks_mib: vec![100.0, 300.0],
            ..Costs::default()
        };
        let figures = figures(&outcome, &costs);
        for (metric, value) in [
            (Metric::Rate, Some(500.0)),
            (Metric::Throughput, Some(2_048_000.0)),
            (Metric::ServerCpu, Some(1500.0)),
            (Metric::Efficiency, Some(500.0)),
            (Metric::Switches, Some(8.0)),
            (Metric::DeviceWrites, Some(6.0)),
            (Metric::DeviceReads, None),
            (Metric::P50, None),
            (Metric::Memory, Some(400.0)),
            (Metric::ProcessMemory, Some(300.0)),
        ] {
            assert_eq!(figures.get(metric), value, "{metric:?}");
        }
    }

    #[test]
    fn only_writes_wait_for_the_flush() {
        assert_eq!(flush_delay(AwaitFlush::All, 0.0), Duration::ZERO);
        assert_eq!(flush_delay(AwaitFlush::All, 4096.0), FLUSH_DELAY);
        assert_eq!(flush_delay(AwaitFlush::Large, 4096.0), Duration::ZERO);
        assert_eq!(flush_delay(AwaitFlush::Large, 1e9), FLUSH_DELAY);
        assert_eq!(flush_delay(AwaitFlush::None, 1e9), Duration::ZERO);
    }
}
