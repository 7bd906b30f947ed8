//! Clusters of real processes: `hedgerow dev`, `hedgerow node`, and the commands that ask them.

use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use serde_json::Value;

use crate::ci::PROFILE;
use crate::repository;
use crate::run::{Background, expected};

/// A person waits no longer than this for `hedgerow dev`.
pub(crate) const READY_TIMEOUT: Duration = Duration::from_secs(20);
/// A clean stop writes what it has to and closes sessions; more is a hang.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

/// The `hedgerow` of the profile that tests use.
pub(crate) fn program() -> PathBuf {
    repository::target().join(PROFILE).join("hedgerow")
}

/// `hedgerow dev`, running.
pub(crate) struct Dev {
    pub(crate) process: Background,
    /// Of the disk `demo`.
    pub(crate) url: String,
    pub(crate) directory: PathBuf,
    /// From the start of the process to its line `ready`.
    pub(crate) ready_after: Duration,
}

/// How `hedgerow dev` is started.
pub(crate) struct DevStart<'a> {
    pub(crate) program: PathBuf,
    pub(crate) directory: &'a Path,
    pub(crate) port: u16,
    pub(crate) mutant: Option<&'a str>,
    pub(crate) limit: Duration,
    /// Whether it takes workloads for its proxy.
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
            port,
            mutant: None,
            limit: READY_TIMEOUT,
            bench_proxy: false,
            arguments: Vec::new(),
        }
    }

    /// Starts it and waits until its disk can be used.
    pub(crate) fn start(&self) -> anyhow::Result<Dev> {
        let mut command = Command::new(&self.program);
        command.args([
            "--log",
            "info",
            "dev",
            "--iscsi",
            &format!("127.0.0.1:{}", self.port),
        ]);
        command
            .arg("--dir")
            .arg(self.directory)
            .args(&self.arguments);
        if let Some(mutant) = self.mutant {
            command.env("HEDGEROW_MUTANT", mutant);
        }
        let began = Instant::now();
        let mut process = if self.bench_proxy {
            Background::start_talking("hedgerow dev", command.arg("--bench-proxy"))?
        } else {
            Background::start("hedgerow dev", &mut command)?
        };
        let url = process.wait_line("ready ", self.limit)?;
        let ready_after = began.elapsed();
        if !url.starts_with("iscsi://") {
            bail!("ready {url}: an iscsi:// URL is expected");
        }
        Ok(Dev {
            process,
            url,
            directory: self.directory.to_path_buf(),
            ready_after,
        })
    }
}

impl Dev {
    /// What `hedgerow ARGUMENTS --json` says of this cluster.
    pub(crate) fn ask(&self, arguments: &[&str]) -> anyhow::Result<Value> {
        let mut command = Command::new(program());
        command
            .args(arguments)
            .arg("--json")
            .arg("--dir")
            .arg(&self.directory);
        json(&mut command)
    }

    /// Ctrl-C: it ends in time with exit code 0.
    pub(crate) fn interrupt(&mut self) -> anyhow::Result<()> {
        let status = self.process.stop("INT", STOP_TIMEOUT)?;
        if !status.success() {
            bail!("after Ctrl-C: {status}{}", self.process.tail());
        }
        Ok(())
    }
}

/// What `hedgerow ARGUMENTS --json` says of the cluster of the node at `address`.
pub(crate) fn ask_node(address: &str, arguments: &[&str]) -> anyhow::Result<Value> {
    let mut command = Command::new(program());
    command
        .args(arguments)
        .args(["--json", "--connect", address]);
    json(&mut command)
}

fn json(command: &mut Command) -> anyhow::Result<Value> {
    let text = expected(command)?;
    let value: Value = serde_json::from_str(&text).with_context(|| text.clone())?;
    if value["schema_version"] != 1 {
        bail!("schema_version is not 1: {text}");
    }
    Ok(value)
}

/// Asks again and again until `wanted` finds what it looks for, for `limit` at most.
pub(crate) fn wait_until<T>(
    limit: Duration,
    mut ask: impl FnMut() -> anyhow::Result<Value>,
    mut wanted: impl FnMut(&Value) -> Option<T>,
) -> anyhow::Result<T> {
    let end = Instant::now() + limit;
    loop {
        // A cluster that forms or elects may refuse to answer for a moment.
        let answer = ask();
        if let Ok(value) = &answer
            && let Some(found) = wanted(value)
        {
            return Ok(found);
        }
        if Instant::now() >= end {
            bail!(
                "not so after {} s; the last answer: {answer:?}",
                limit.as_secs()
            );
        }
        std::thread::sleep(Duration::from_millis(200));
    }
}

/// The URL of a disk in the answer of `disk list`, once it is exported.
pub(crate) fn url_of(list: &Value, name: &str) -> Option<String> {
    let disk = list["disks"]
        .as_array()?
        .iter()
        .find(|disk| disk["name"] == name)?;
    Some(disk["urls"].as_array()?.first()?.as_str()?.to_owned())
}

/// Whether every one of `nodes` nodes is up and nothing lacks a copy, by the word of all of them.
pub(crate) fn whole(status: &Value, nodes: usize) -> Option<()> {
    let listed = status["nodes"].as_array()?;
    let up = listed.iter().filter(|node| node["state"] == "up").count();
    let lacking = status["under_replicated_bytes"].as_u64()?;
    let silent = |who: &str| status[who].as_array().map(Vec::len);
    let told = silent("silent_groups")? == 0 && silent("silent_nodes")? == 0;
    (up == nodes && lacking == 0 && told && status["damaged"] == 0).then_some(())
}

/// Ports of loopback that are free now; held together, so that they differ.
pub(crate) fn free_ports(count: usize) -> anyhow::Result<Vec<u16>> {
    // Below the ephemeral ports, one of which any outgoing connection could take meanwhile.
    const PORTS: std::ops::Range<u32> = 21_000..32_000;
    static TRIED: AtomicU32 = AtomicU32::new(0);
    let next = |_| {
        let turn = std::process::id() % 1000 * 211 + TRIED.fetch_add(1, Ordering::Relaxed);
        u16::try_from(PORTS.start + turn % (PORTS.end - PORTS.start)).expect("a port")
    };
    let is_free = |port: &u16| TcpListener::bind(("127.0.0.1", *port)).is_ok();
    let ports: Vec<u16> = PORTS.map(next).filter(is_free).take(count).collect();
    anyhow::ensure!(ports.len() == count, "no free port on loopback");
    Ok(ports)
}

/// One process `hedgerow node`.
pub(crate) struct Node {
    pub(crate) name: String,
    pub(crate) address: String,
    config: PathBuf,
    process: Option<Background>,
}

impl Node {
    /// Writes the node's configuration below `folder`. It is not started yet.
    pub(crate) fn configure(
        folder: &Path,
        number: usize,
        addresses: &[String],
        portal: Option<&str>,
    ) -> anyhow::Result<Node> {
        let name = format!("node-{number}");
        let address = addresses[number - 1].clone();
        let iscsi = portal
            .map(|portal| format!("\n[iscsi]\nlisten = \"{portal}\"\nexports = \"all\"\n"))
            .unwrap_or_default();
        let text = format!(
            "name = \"{name}\"\n\
             data_directory = {:?}\n\
             listen = \"{address}\"\n\
             seeds = {addresses:?}\n\
             \n\
             [location]\n\
             rack = \"rack-{number}\"\n\
             \n\
             [[pool]]\n\
             directory = \"pool-0\"\n\
             capacity = \"20GiB\"\n\
             {iscsi}",
            folder.join(&name)
        );
        let config = folder.join(format!("{name}.toml"));
        std::fs::write(&config, text)?;
        Ok(Node {
            name,
            address,
            config,
            process: None,
        })
    }

    /// Adds `sections` to its configuration.
    pub(crate) fn append(&self, sections: &str) -> anyhow::Result<()> {
        let text = std::fs::read_to_string(&self.config)? + sections;
        Ok(std::fs::write(&self.config, text)?)
    }

    pub(crate) fn set_data_centre(&self, name: &str) -> anyhow::Result<()> {
        let text = std::fs::read_to_string(&self.config)?;
        let location = format!("[location]\ndata_centre = {name:?}\n");
        Ok(std::fs::write(
            &self.config,
            text.replace("[location]\n", &location),
        )?)
    }

    /// Gives its pool another capacity.
    pub(crate) fn set_capacity(&self, capacity: &str) -> anyhow::Result<()> {
        let text = std::fs::read_to_string(&self.config)?;
        Ok(std::fs::write(
            &self.config,
            text.replace("20GiB", capacity),
        )?)
    }

    /// Adds `keys` to the top of its file, before any table.
    pub(crate) fn prepend(&self, keys: &str) -> anyhow::Result<()> {
        let text = std::fs::read_to_string(&self.config)?;
        Ok(std::fs::write(&self.config, format!("{keys}{text}"))?)
    }

    /// Replaces its seeds, for a cluster of which only some nodes are founders.
    pub(crate) fn set_seeds(&self, seeds: &[String]) -> anyhow::Result<()> {
        let text = std::fs::read_to_string(&self.config)?;
        let old = text.lines().find(|line| line.starts_with("seeds = "));
        let text = text.replacen(old.context("no seeds")?, &format!("seeds = {seeds:?}"), 1);
        Ok(std::fs::write(&self.config, text)?)
    }

    pub(crate) fn pid(&self) -> anyhow::Result<u32> {
        Ok(self.process.as_ref().context("it is not running")?.pid())
    }

    /// The newest lines of its output; none if it is not running.
    pub(crate) fn tail(&self) -> String {
        self.process
            .as_ref()
            .map(Background::tail)
            .unwrap_or_default()
    }

    /// Waits until its log has `text`. A client can have its answer before the line is read here.
    pub(crate) fn wait_for_log(&self, text: &str) -> anyhow::Result<()> {
        let end = Instant::now() + READY_TIMEOUT;
        while !self.tail().contains(text) {
            ensure!(Instant::now() < end, "no {text:?} in:{}", self.tail());
            std::thread::sleep(Duration::from_millis(20));
        }
        Ok(())
    }

    pub(crate) fn start(&mut self) -> anyhow::Result<()> {
        self.start_program(&program(), READY_TIMEOUT)
    }

    /// Runs `program` on this node's configuration, without waiting for it or keeping it.
    pub(crate) fn spawn(&self, program: &Path) -> anyhow::Result<Background> {
        let mut command = Command::new(program);
        command
            .args(["--log", "info", "node", "--config"])
            .arg(&self.config);
        Background::start(&self.name, &mut command)
    }

    /// Starts the node with a given build of `hedgerow`, which has `limit` to get ready.
    pub(crate) fn start_program(&mut self, program: &Path, limit: Duration) -> anyhow::Result<()> {
        let mut process = self.spawn(program)?;
        process.wait_line("ready node", limit)?;
        self.process = Some(process);
        Ok(())
    }

    /// `kill -9`.
    pub(crate) fn kill(&mut self) -> anyhow::Result<()> {
        let mut process = self.process.take().context("it is not running")?;
        process.kill()
    }

    /// SIGTERM, as service managers do: it ends in time with exit code 0.
    pub(crate) fn terminate(&mut self) -> anyhow::Result<()> {
        let mut process = self.process.take().context("it is not running")?;
        let status = process.stop("TERM", STOP_TIMEOUT)?;
        if !status.success() {
            bail!("{}: after SIGTERM: {status}{}", self.name, process.tail());
        }
        Ok(())
    }

    /// An error, with its output, if it ended by itself.
    pub(crate) fn must_run(&mut self) -> anyhow::Result<()> {
        self.process
            .as_mut()
            .context("it is not running")?
            .must_run()
    }
}
