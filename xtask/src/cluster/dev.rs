//! [`Dev`]: `hedgerow dev`, a whole cluster in one process.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::ensure;
use serde_json::Value;

use super::logs::{self, Log};
use super::{START_TIMEOUT, STOP_TIMEOUT, free_ports, json, program};
use crate::run::{Background, set_up};

/// `hedgerow dev`, running.
pub(crate) struct Dev {
    pub(crate) process: Background,
    /// Of the disk `demo`.
    pub(crate) url: String,
    pub(crate) directory: PathBuf,
    /// From the start of the process to its line `ready`.
    pub(crate) ready_after: Duration,
    log_folder: Option<PathBuf>,
}

/// How `hedgerow dev` is started.
pub(crate) struct DevStart<'a> {
    pub(crate) program: PathBuf,
    pub(crate) directory: &'a Path,
    /// Where `logs/` is; by default beside the directory.
    pub(crate) log_folder: Option<&'a Path>,
    pub(crate) port: u16,
    pub(crate) mutant: Option<&'a str>,
    pub(crate) limit: Duration,
    /// Whether it takes workloads for its proxy. It then keeps no log.
    pub(crate) bench_proxy: bool,
    /// Further options of `dev`.
    pub(crate) arguments: Vec<String>,
}

impl DevStart<'_> {
    /// The usual start; see the fields for what may differ.
    pub(crate) fn new(directory: &Path, port: u16) -> DevStart<'_> {
        DevStart {
            program: program(),
            directory,
            log_folder: directory.parent(),
            port,
            mutant: None,
            limit: START_TIMEOUT,
            bench_proxy: false,
            arguments: Vec::new(),
        }
    }

    /// Starts it and waits until its disk can be used.
    pub(crate) fn start(&self) -> anyhow::Result<Dev> {
        let dev = self.launch(|process| process.wait_line("ready ", self.limit))?;
        let url = &dev.url;
        ensure!(url.starts_with("iscsi://"), "ready {url}: no iscsi:// URL");
        Ok(dev)
    }

    /// `ready` waits until the process serves, and returns the URL of its disk.
    fn launch(
        &self,
        ready: impl FnOnce(&mut Background) -> anyhow::Result<String>,
    ) -> anyhow::Result<Dev> {
        let mut command = Command::new(&self.program);
        command.args(["--log", "info", "dev", "--iscsi"]);
        command.arg(format!("127.0.0.1:{}", self.port));
        command.arg("--dir").arg(self.directory);
        command.args(&self.arguments);
        command.args(self.bench_proxy.then_some("--bench-proxy"));
        command.envs(self.mutant.map(|mutant| ("HEDGEROW_MUTANT", mutant)));
        let (began, is_first_start) = (Instant::now(), !self.directory.exists());
        let log_folder = self.log_folder.filter(|_| !self.bench_proxy);
        let mut process = match log_folder {
            Some(folder) => {
                Log::new(folder, &name(self.directory))?.start("hedgerow dev", &mut command)?
            }
            None => Background::start_talking("hedgerow dev", &mut command)?,
        };
        let url = match is_first_start {
            true => set_up("the cluster's first start", || ready(&mut process))?,
            false => ready(&mut process)?,
        };
        Ok(Dev {
            process,
            url,
            directory: self.directory.to_path_buf(),
            ready_after: began.elapsed(),
            log_folder: log_folder.map(Path::to_owned),
        })
    }
}

/// Starts `hedgerow dev --json` in `folder/data`, with NBD and the API on free ports. Returns it
/// with the URL of its API and its admin token.
pub(crate) fn start_with_api(folder: &Path) -> anyhow::Result<(Dev, String, String)> {
    let (directory, ports) = (folder.join("data"), free_ports(3)?);
    let mut start = DevStart::new(&directory, ports[0]);
    let (nbd, api) = (ports[1], ports[2]);
    let arguments = format!("--json --nbd 127.0.0.1:{nbd} --api 127.0.0.1:{api}");
    start.arguments = arguments.split(' ').map(str::to_owned).collect();
    let mut ready = Value::Null;
    let dev = start.launch(|process| {
        ready = serde_json::from_str(&format!("{{{}", process.wait_line("{", START_TIMEOUT)?))?;
        super::text(&ready, "/ready/0")
    })?;
    let [url, token] = ["/endpoints/api", "/token"].map(|key| super::text(&ready, key));
    Ok((dev, url?, token?))
}

/// The name of the log of the cluster in `directory`.
fn name(directory: &Path) -> String {
    let name = directory.file_name().unwrap_or_default();
    name.to_string_lossy().into_owned()
}

impl Dev {
    /// What `hedgerow ARGUMENTS --json` says of this cluster.
    pub(crate) fn ask(&self, arguments: &[&str]) -> anyhow::Result<Value> {
        json(&mut self.command(arguments))
    }

    pub(crate) fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(program());
        command.args(arguments).arg("--dir").arg(&self.directory);
        command
    }

    /// Ctrl-C: it ends in time with exit code 0.
    pub(crate) fn interrupt(&mut self) -> anyhow::Result<()> {
        let status = self.process.stop("INT", STOP_TIMEOUT)?;
        let tail = self.process.tail();
        ensure!(status.success(), "after Ctrl-C: {status}{tail}");
        Ok(())
    }
}

impl Drop for Dev {
    fn drop(&mut self) {
        if let (true, Some(folder)) = (self.process.is_running(), &self.log_folder) {
            logs::save_status(folder, &name(&self.directory), &self.command(&["status"]));
        }
    }
}
