//! `qemu-img bench` as the iSCSI client of the sequential workloads.
//!
//! It calls libiscsi itself, so no second process copies each MiB. It writes one repeated byte,
//! runs for a number of requests instead of a time, and reports no latencies.

use std::process::Command;

use anyhow::{Context as _, bail};

use super::meter::{Client, Outcome, line_after};
use super::workload::Workload;

/// The requests that stand for one second: about what three nodes serve on two cores.
const WRITES_PER_S: u64 = 500;
const READS_PER_S: u64 = 1500;

/// Runs `workload` on the disk at `url`, and starts again at the disk's end.
pub(super) fn client(url: &str, workload: Workload, seconds: u64) -> Client {
    let mut command = Command::new("qemu-img");
    command.args(["bench", "-f", "raw", "-t", "none"]);
    command.args(["-s", &workload.bytes.to_string()]);
    command.args(["-d", &workload.depth.to_string()]);
    let per_s = match workload.writes() {
        true => {
            // Not zeros, which a disk need not store.
            command.args(["-w", "--pattern=165"]);
            WRITES_PER_S
        }
        false => READS_PER_S,
    };
    command.args(["-c", &(per_s * seconds).to_string(), url]);
    Client::unmarked(&command, parse)
}

fn parse(output: &str) -> anyhow::Result<Outcome> {
    let words = Vec::from_iter(line_after(output, "Sending ")?.split(' '));
    let [count, kind, "requests,", bytes, ..] = words[..] else {
        bail!("qemu-img's output has an unknown form: {output}");
    };
    let seconds = line_after(output, "Run completed in ")?.strip_suffix(" seconds.");
    let operations: f64 = count.parse()?;
    let bytes = operations * bytes.parse::<f64>()?;
    Ok(Outcome {
        operations,
        seconds: seconds.context("qemu-img printed no time")?.parse()?,
        read_bytes: if kind == "read" { bytes } else { 0.0 },
        written_bytes: if kind == "write" { bytes } else { 0.0 },
        ..Outcome::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_completed_run_is_a_result() {
        let begun = "Sending 10 write requests, 1048576 bytes each, 8 in parallel \
                     (starting at offset 0, step size 1048576)\n";
        assert!(parse(begun).is_err());
        let outcome = parse(&format!("{begun}Run completed in 0.250 seconds.\n")).unwrap();
        let found = (outcome.seconds, outcome.read_bytes, outcome.written_bytes);
        assert_eq!(found, (0.25, 0.0, 10_485_760.0));
    }
}
