//! The example `load` of `hedgerow-nvme` as the client of NVMe/TCP and of iSCSI.
//!
//! No user-space NVMe/TCP host is packaged. One program for both protocols also sends both the same
//! way, so that the difference in the nodes' CPU time is the gateways'.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, bail};

use super::meter::{Client, Outcome, STARTED, line_after};
use super::options::Options;
use super::rounds::Plan;
use super::workload::Workload;
use crate::repository;
use crate::run::shown;

const EXAMPLE: [&str; 4] = ["-p", "hedgerow-nvme", "--example", "load"];

/// Builds or finds the client, if a protocol needs it. `binary` is the one that is measured.
pub(super) fn client_path(options: &Options, binary: &Path) -> anyhow::Result<Option<PathBuf>> {
    if !options.protocols().iter().any(|one| one.is_direct()) {
        return Ok(None);
    }
    if options.load_client.is_none() && options.binary.is_none() && !options.no_build {
        let build = ["build", "--profile", options.cargo_profile()];
        shown(repository::cargo().args(build).args(EXAMPLE))?;
    }
    let beside = || binary.with_file_name("examples/load");
    let path = options.load_client.clone().unwrap_or_else(beside);
    let found = path.canonicalize().with_context(|| {
        let (path, example) = (path.display(), EXAMPLE.join(" "));
        format!("{path}: run `cargo build {example}`, and name the result with --load-client")
    });
    found.map(Some)
}

/// Runs `workload` on the disk at `url`.
pub(super) fn client(program: &Path, url: &str, plan: &Plan, workload: Workload) -> Client {
    let (write_percent, depth) = (workload.write_percent.into(), workload.depth.into());
    let numbers = [
        plan.size_bytes,
        workload.bytes,
        write_percent,
        depth,
        plan.seconds,
    ];
    let mut command = Command::new(program);
    command.arg(url).args(numbers.map(|one| one.to_string()));
    command.arg(STARTED);
    Client {
        command,
        parse,
        helper: None,
    }
}

fn parse(output: &str) -> anyhow::Result<Outcome> {
    let numbers = line_after(output, "result ")?.split(' ').map(str::parse);
    let numbers: Vec<f64> = numbers.collect::<Result<_, _>>()?;
    let [request_bytes, reads, writes, elapsed_us, p50_us, p99_us] = numbers[..] else {
        bail!("the client's result has the wrong length: {output}");
    };
    Ok(Outcome {
        operations: reads + writes,
        seconds: elapsed_us / 1e6,
        read_bytes: reads * request_bytes,
        written_bytes: writes * request_bytes,
        p50_us: Some(p50_us),
        p99_us: Some(p99_us),
        longest_us: None,
    })
}
