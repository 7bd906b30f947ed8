//! fio as the client of every block protocol: its command lines, and what it reports.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::Value;

use super::meter::{Client, Outcome};
use super::process::{COMMAND_TIMEOUT, Folder};
use super::rounds::Plan;
use super::workload::Workload;

/// A pass over a disk that is slower than this hangs.
const SLOWEST_OPERATIONS_PER_S: u64 = 5;

/// How fio reaches a disk.
#[derive(Debug, Clone)]
pub(super) struct Disk {
    /// The engine and its options.
    engine: Vec<String>,
    /// If it stands for several disks: the option that names each.
    disks: Vec<String>,
    pub(super) environment: &'static [(&'static str, &'static str)],
    /// The most requests that one connection serves at a time.
    pub(super) connection_depth: u32,
}

impl Disk {
    pub(super) fn new(engine: &[&str]) -> Disk {
        Disk {
            engine: engine.iter().map(|&option| option.to_owned()).collect(),
            disks: Vec::new(),
            environment: &[],
            connection_depth: u32::MAX,
        }
    }

    pub(super) fn nbd(url: &str) -> Disk {
        Disk::new(&["--ioengine=nbd", &format!("--uri={url}")])
    }

    /// With this engine, the disks that these options name. Only [`Disk::client`] uses them.
    pub(super) fn several(self, disks: impl Iterator<Item = String>) -> Disk {
        let disks = disks.collect();
        Disk { disks, ..self }
    }

    /// Visits each block of the first `bytes` once. fio's buffers are incompressible.
    fn command(&self, workload: Workload, bytes: u64) -> Command {
        let connections = workload.depth.div_ceil(self.connection_depth);
        let pattern = match (workload.is_random(), workload.write_percent) {
            (false, 0) => "read",
            (false, _) => "write",
            (true, 0) => "randread",
            (true, 100) => "randwrite",
            (true, _) => "randrw",
        };
        let (name, depth) = match u32::try_from(self.disks.len()) {
            Ok(disks @ 1..) => ("--name=global", workload.depth / disks),
            _ => ("--name=bench", workload.depth / connections),
        };
        let mut command = Command::new("fio");
        command.envs(self.environment.iter().copied());
        command.args(["--output-format=json", name, "--thread"]);
        command.args(&self.engine).args([
            format!("--rw={pattern}"),
            format!("--bs={}", workload.bytes),
            format!("--size={bytes}"),
            format!("--numjobs={connections}"),
            format!("--iodepth={depth}"),
        ]);
        if workload.is_mixed() {
            command.arg(format!("--rwmixwrite={}", workload.write_percent));
        }
        command.args(["--group_reporting", "--unified_rw_reporting=both"]);
        command.args(["--lat_percentiles=1", "--percentile_list=50:99"]);
        command.args(["--randrepeat=0", "--disk_util=0"]);
        command
    }

    /// Runs `workload` on the first `bytes` for `seconds`.
    pub(super) fn client(&self, workload: Workload, bytes: u64, seconds: u64) -> Client {
        let mut command = self.command(workload, workload.disk_bytes(bytes));
        command.args(["--time_based", "--norandommap"]);
        command.arg(format!("--runtime={seconds}"));
        // fio creates `meter::STARTED` for this command's output.
        command.arg("--exec_prerun=true");
        for disk in &self.disks {
            command.arg("--name=bench").args(&self.engine).arg(disk);
        }
        Client {
            command,
            parse,
            helper: None,
        }
    }

    /// Writes blocks of the first `bytes` slowly until it is interrupted, and reads each back.
    pub(super) fn verifying_writer(&self, bytes: u64) -> Command {
        let mut command = self.command(Workload::SMALL_WRITES, bytes);
        command.args(["--iodepth=4", "--rate_iops=200"]);
        command.args(["--verify=crc32c", "--verify_backlog=64", "--verify_fatal=1"]);
        command
    }

    /// Writes the first `bytes` and reads them back, since not every system caches what it writes.
    pub(super) fn fill(&self, folder: &Folder, bytes: u64) -> anyhow::Result<()> {
        self.pass(folder, Workload::LARGE_WRITE, bytes)?;
        self.pass(folder, Workload::LARGE_READ, bytes).map(drop)
    }

    /// Fills the disk of `plan`. To age it, each block is written once more, in random order.
    pub(super) fn prepare(&self, folder: &Folder, plan: &Plan) -> anyhow::Result<()> {
        if plan.aged_percent.is_none() {
            return self.fill(folder, plan.size_bytes);
        }
        let mut passes = [
            Workload::LARGE_WRITE,
            Workload::SMALL_WRITES,
            Workload::LARGE_READ,
        ]
        .into_iter();
        passes.try_for_each(|one| self.pass(folder, one, plan.size_bytes).map(drop))
    }

    /// Runs `workload` once over each block of the first `bytes`.
    pub(super) fn pass(
        &self,
        folder: &Folder,
        workload: Workload,
        bytes: u64,
    ) -> anyhow::Result<Outcome> {
        let slowest = Duration::from_secs(bytes / workload.bytes / SLOWEST_OPERATIONS_PER_S);
        let command = &mut self.command(workload, bytes);
        parse(&folder.run_within(command, COMMAND_TIMEOUT + slowest)?)
    }
}

/// fio's JSON, before which some engines print lines of their own.
fn json_of(output: &str) -> anyhow::Result<Value> {
    let start = output.find("{\n").context("fio printed no result")?;
    let mut values = serde_json::Deserializer::from_str(&output[start..]).into_iter::<Value>();
    Ok(values.next().context("fio printed no result")??)
}

/// The time that the slowest write took.
pub(super) fn longest_write_s(output: &str) -> Option<f64> {
    Some(json_of(output).ok()?["jobs"][0]["write"]["lat_ns"]["max"].as_f64()? / 1e9)
}

/// Reads what fio has printed.
pub(super) fn parse(output: &str) -> anyhow::Result<Outcome> {
    let report = json_of(output)?;
    let job = &report["jobs"][0];
    let code = job["error"].as_i64().context("fio reported no job")?;
    let cause = std::io::Error::from_raw_os_error(code.try_into()?);
    ensure!(code == 0, "fio's I/O failed: {cause}");
    let count = |kind: &str, key: &str| job[kind][key].as_f64().unwrap_or(0.0);
    let kinds = ["mixed", "read", "write"];
    let kind = kinds.into_iter().find(|&one| count(one, "total_ios") > 0.0);
    let kind = kind.context("fio completed no operation")?;
    let latency_us = |key: &str| Some(job[kind]["lat_ns"]["percentile"][key].as_f64()? / 1e3);
    Ok(Outcome {
        operations: count(kind, "total_ios"),
        seconds: count(kind, "runtime") / 1e3,
        read_bytes: count("read", "io_bytes"),
        written_bytes: count("write", "io_bytes"),
        p50_us: latency_us("50.000000"),
        p99_us: latency_us("99.000000"),
    })
}

/// The operations completed in each of `seconds` seconds, from fio's log of averaged IOPS.
///
/// A line has its time in milliseconds and the rate since the line before. A stall leaves no line.
pub(super) fn rates(log: &str, seconds: u64) -> anyhow::Result<Vec<f64>> {
    let mut rates = vec![0.0; usize::try_from(seconds)?];
    let mut from_ms = 0;
    for line in log.lines() {
        let mut fields = line.split(',').map(|field| field.trim().parse::<usize>());
        let (Some(Ok(to_ms)), Some(Ok(rate))) = (fields.next(), fields.next()) else {
            anyhow::bail!("fio's log has an unknown form: {line}");
        };
        let seconds = rates.iter_mut().enumerate().skip(from_ms / 1000);
        for (second, sum) in seconds.take_while(|(second, _)| second * 1000 < to_ms) {
            let end_ms = to_ms.min(second * 1000 + 1000);
            let overlap_ms = end_ms.saturating_sub(from_ms.max(second * 1000));
            *sum += (rate * overlap_ms) as f64 / 1000.0;
        }
        from_ms = to_ms;
    }
    Ok(rates)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::run::typed;

    fn output(job: &Value) -> String {
        let report = json!({ "jobs": [job] });
        format!("fio: connected to NBD server\n{report:#}\nfio: done\n")
    }

    #[test]
    fn a_mixed_run_has_the_latencies_of_both_directions() {
        let job = json!({
            "error": 0,
            "read": { "total_ios": 7, "io_bytes": 28_672 },
            "write": { "total_ios": 3, "io_bytes": 12_288 },
            "mixed": {
                "total_ios": 10,
                "runtime": 2500,
                "lat_ns": { "percentile": { "50.000000": 1500, "99.000000": 9000 } },
            },
        });
        let expected = Outcome {
            operations: 10.0,
            seconds: 2.5,
            read_bytes: 28_672.0,
            written_bytes: 12_288.0,
            p50_us: Some(1.5),
            p99_us: Some(9.0),
        };
        assert_eq!(parse(&output(&job)).unwrap(), expected);
    }

    #[test]
    fn a_run_with_an_error_or_without_operations_is_no_result() {
        let error = |text: &str| parse(text).unwrap_err().to_string();
        let full = json!({ "error": 28, "write": { "total_ios": 3 } });
        assert!(error(&output(&full)).contains("No space left"));
        assert!(error(&output(&json!({ "error": 0 }))).contains("no operation"));
        assert!(error("killed").contains("no result"));
    }

    #[test]
    fn a_depth_beyond_one_connections_is_split() {
        let mut disk = Disk::nbd("nbd://localhost/disk");
        let line = |disk: &Disk| typed(&disk.command(Workload::SMALL_WRITES, 1 << 30));
        assert!(line(&disk).contains("--numjobs=1 --iodepth=32"));
        disk.connection_depth = 16;
        assert!(line(&disk).contains("--numjobs=2 --iodepth=16"));
    }

    #[test]
    fn a_stall_lowers_the_rates_and_an_early_end_leaves_zeros() {
        let log = "1000, 800, 1, 0, 0\n3500, 100, 1, 0, 0\n4000, 300, 1, 0, 0\n";
        assert_eq!(rates(log, 5).unwrap(), [800.0, 100.0, 100.0, 200.0, 0.0]);
        assert_eq!(rates(log, 1).unwrap(), [800.0]);
        assert!(rates("nonsense", 1).is_err());
    }
}
