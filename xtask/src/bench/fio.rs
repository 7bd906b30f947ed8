//! fio as the client of every block protocol: its command lines, and what it reports.

use std::ops::Range;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::Value;

use super::meter::{Client, Outcome};
use super::process::{COMMAND_TIMEOUT, Folder};
use super::workload::Workload;

/// A pass over a disk that is slower than this hangs.
const SLOWEST_OPERATIONS_PER_S: u64 = 5;

/// How fio reaches a disk.
#[derive(Debug, Clone)]
pub(super) struct Disk {
    /// The engine, and options for every run.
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

    /// Writes new random bytes each time. Otherwise neighbouring blocks would compress together.
    pub(super) fn with_new_data(mut self) -> Disk {
        self.engine.push("--refill_buffers".into());
        self
    }

    /// Sends 90 % of the random requests to the first 10 % of the disk.
    pub(super) fn skewed(mut self) -> Disk {
        (self.engine).push("--random_distribution=zoned:90/10:10/90".into());
        self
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
        self.client_of(command)
    }

    /// Runs `workload` once over each block of the first `bytes`.
    pub(super) fn single_pass(&self, workload: Workload, bytes: u64) -> Client {
        self.client_of(self.command(workload, bytes))
    }

    fn client_of(&self, mut command: Command) -> Client {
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

    /// Writes `range`, which is whole MiB and may be empty.
    pub(super) fn write_range(&self, folder: &Folder, range: Range<u64>) -> anyhow::Result<()> {
        if range.is_empty() {
            return Ok(());
        }
        let mut disk = self.clone();
        disk.engine.push(format!("--offset={}", range.start));
        let bytes = range.end - range.start;
        disk.pass(folder, Workload::LARGE_WRITE, bytes).map(drop)
    }

    /// Runs [`Disk::single_pass`] to its end, without measuring its costs.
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

/// The time that the slowest request took.
pub(super) fn longest_s(output: &str) -> anyhow::Result<f64> {
    Ok(parse(output)?.longest_us.context("fio timed no request")? / 1e6)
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
        longest_us: job[kind]["lat_ns"]["max"].as_f64().map(|ns| ns / 1e3),
    })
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
                "lat_ns": { "max": 9500, "percentile": { "50.000000": 1500, "99.000000": 9000 } },
            },
        });
        let expected = Outcome {
            operations: 10.0,
            seconds: 2.5,
            read_bytes: 28_672.0,
            written_bytes: 12_288.0,
            p50_us: Some(1.5),
            p99_us: Some(9.0),
            longest_us: Some(9.5),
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
}
