//! Three servers on loopback, on which the shell blocks of the installation manual are run.
//!
//! Invariant: a block runs as it is written, but for addresses, directories and the placeholder
//! `TOKEN`. `sudo` runs its command as the present user, and `systemctl` runs the `ExecStart` of the
//! package's unit.

use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, ensure};
use serde_json::Value;

use crate::cluster::logs::Log;
use crate::cluster::{CONVERGE_TIMEOUT, program, wait_for, whole};
use crate::repository;
use crate::run::{Background, collected, expected, limited};

pub(super) const SERVERS: [usize; 3] = [1, 2, 3];

const MANUAL: &str = "docs/operations/install.md";
const RUNBOOKS: [&str; 2] = ["docs/operations/nodes.md", "docs/operations/recovery.md"];
const UNIT: &str = "packaging/hedgerow.service";
/// RPC, iSCSI and the API, as the manual has them.
const PORTS: [u16; 3] = [7100, 3260, 7480];
const SUDO: &str = r#"sudo() { if [ "$1" = -u ]; then shift 2; fi; "$@"; }"#;

pub(super) struct Servers {
    folder: PathBuf,
    manual: String,
    /// Server N has the address `127.0.2.{decade}N`.
    decade: u32,
    nodes: [Option<Background>; 3],
    /// The newest join token that a block printed.
    token: String,
}

/// The shell blocks between `heading` and the next heading.
fn blocks<'a>(manual: &'a str, heading: &str) -> Vec<&'a str> {
    let section = manual.split(&format!("## {heading}\n")).nth(1);
    let section = section.and_then(|rest| rest.split("\n##").next());
    let opened = section.unwrap_or_default().split("```sh\n").skip(1);
    opened.filter_map(|rest| rest.split("```").next()).collect()
}

impl Servers {
    pub(super) fn new(folder: &Path) -> anyhow::Result<Self> {
        let is_free = |decade: &u32| {
            let hosts = SERVERS.map(|server| format!("127.0.2.{decade}{server}"));
            (hosts.iter()).all(|host| {
                PORTS
                    .iter()
                    .all(|port| TcpListener::bind((&host[..], *port)).is_ok())
            })
        };
        let read = |page| std::fs::read_to_string(repository::root().join(page));
        // Two runs on one machine start their search at different addresses.
        let mut decades = (0..24).map(|step| 1 + (std::process::id() + step) % 24);
        for server in SERVERS {
            std::fs::create_dir_all(folder.join(format!("{server}/etc")))?;
        }
        Ok(Self {
            folder: folder.to_owned(),
            manual: read(MANUAL)? + &read(RUNBOOKS[0])? + &read(RUNBOOKS[1])?,
            decade: decades
                .find(is_free)
                .context("the manual's ports are in use on loopback")?,
            nodes: [None, None, None],
            token: String::new(),
        })
    }

    /// `text` with the addresses of these servers and the directories of `server`.
    pub(super) fn local(&self, server: usize, text: &str) -> String {
        let home = self.folder.join(server.to_string());
        text.replace("10.0.0.", &format!("127.0.2.{}", self.decade))
            .replace("/etc/hedgerow", &home.join("etc").to_string_lossy())
            .replace("/var/lib/hedgerow", &home.join("data").to_string_lossy())
            .replace("/usr/bin/hedgerow", &program().to_string_lossy())
    }

    /// A shell on `server` that runs `script`. Exported variables last from one to the next.
    pub(super) fn shell(&self, server: usize, script: &str) -> Command {
        let home = self.folder.join(server.to_string());
        let script = self.local(server, script);
        let script =
            format!("{SUDO}\n[ ! -f exported ] || . ./exported\n{script}\nexport -p > exported");
        let path = std::env::var("PATH").unwrap_or_default();
        let mut command = limited(CONVERGE_TIMEOUT, "sh");
        command
            .args(["-ec", &script])
            .current_dir(&home)
            .env_clear()
            .env("HOME", &home)
            .env("HEDGEROW_CONFIG", home.join("etc/node.toml"));
        command.env(
            "PATH",
            format!("{}:{path}", program().with_file_name("").display()),
        );
        command
    }

    /// Runs `script`, which must succeed, on `server`.
    pub(super) fn run(&self, server: usize, script: &str) -> anyhow::Result<String> {
        expected(&mut self.shell(server, script))
    }

    /// Runs `script`, which must fail and name `cause`, on `server`.
    pub(super) fn refused(&self, server: usize, script: &str, cause: &str) -> anyhow::Result<()> {
        let finished = collected(&mut self.shell(server, script))?;
        let is_refused = !finished.status.success() && finished.text.contains(cause);
        ensure!(
            is_refused,
            "{script}: {}, expected {cause:?}: {}",
            finished.status,
            finished.text
        );
        Ok(())
    }

    /// What `hedgerow ARGUMENTS --json` prints on the first server, where the operator works.
    pub(super) fn ask(&self, arguments: &str) -> anyhow::Result<Value> {
        let text = self.run(1, &format!("hedgerow --log error {arguments} --json"))?;
        serde_json::from_str(&text).context(text)
    }

    /// Waits until the three nodes are up, and each has a replica of the root and of every shard.
    pub(super) fn wait_until_whole(&self) -> anyhow::Result<Value> {
        wait_for(
            || self.ask("status"),
            |status| {
                let mut nodes = status["nodes"].as_array()?.iter();
                whole(status, 3).filter(|()| nodes.all(|node| node["metadata_replicas"] == 5))?;
                Some(status.clone())
            },
        )
    }

    /// Runs the blocks below `heading`, each on the server that its first line names. The manual
    /// shows node 2 as an example; `other` takes its place. Returns what the blocks printed.
    pub(super) fn follow(&mut self, heading: &str, other: usize) -> anyhow::Result<String> {
        let blocks: Vec<String> = blocks(&self.manual, heading)
            .into_iter()
            .map(Into::into)
            .collect();
        ensure!(
            !blocks.is_empty(),
            "the manual has no commands below {heading:?}"
        );
        let mut printed = String::new();
        for mut block in blocks {
            for name in ["node-", "rack-", "10.0.0."] {
                block = block.replace(&format!("{name}2"), &format!("{name}{other}"));
            }
            let server = SERVERS
                .into_iter()
                .find(|one| block.starts_with(&format!("# on node-{one}")));
            let server = server.with_context(|| format!("no server is named in {block}"))?;
            for line in block.replace("\\\n", " ").lines().skip(1) {
                printed += &self.follow_line(server, line)?;
            }
        }
        Ok(printed)
    }

    fn follow_line(&mut self, server: usize, line: &str) -> anyhow::Result<String> {
        if line.starts_with("sudo systemctl stop ") {
            return self.stop(server).map(|()| String::new());
        }
        // As with systemd, the first node's next command runs before it listens.
        if line.starts_with("sudo systemctl enable ") && server == 1 {
            self.nodes[0] = Some(self.spawn(1)?);
            return Ok(String::new());
        }
        if line.starts_with("sudo systemctl ") {
            return self.restart(server).map(|()| String::new());
        }
        if line.ends_with(" --recovery") {
            let mut node = self.spawn_with(server, &["--recovery"])?;
            node.wait_line("ready node", CONVERGE_TIMEOUT)?;
            self.nodes[server - 1] = Some(node);
            return Ok(String::new());
        }
        let printed = self.run(server, &line.replace(" TOKEN", &format!(" {}", self.token)))?;
        if let Some(token) = printed
            .split_whitespace()
            .find(|word| word.starts_with("hrj1_"))
        {
            self.token = token.to_owned();
        }
        Ok(printed)
    }

    /// The newest join token that the manual's commands printed.
    pub(super) fn token(&self) -> &str {
        &self.token
    }

    /// Starts the node of `server`, without waiting for it or keeping it.
    pub(super) fn spawn(&self, server: usize) -> anyhow::Result<Background> {
        self.spawn_with(server, &[])
    }

    fn spawn_with(&self, server: usize, flags: &[&str]) -> anyhow::Result<Background> {
        let unit = std::fs::read_to_string(repository::root().join(UNIT))?;
        let unit = unit
            .lines()
            .find_map(|line| line.strip_prefix("ExecStart="));
        let mut words = unit
            .context("no ExecStart")?
            .split(' ')
            .map(|word| self.local(server, word));
        let mut command = Command::new(words.next().unwrap_or_default());
        let name = format!("node-{server}");
        Log::new(&self.folder, &name)?.start(&name, command.args(words).args(flags))
    }

    /// Stops the node of `server` in order, if it runs.
    pub(super) fn stop(&mut self, server: usize) -> anyhow::Result<()> {
        if let Some(mut node) = self.nodes[server - 1].take() {
            let status = node.stop("TERM", CONVERGE_TIMEOUT)?;
            ensure!(status.success(), "{status}{}", node.tail());
        }
        Ok(())
    }

    /// `kill -9`.
    pub(super) fn kill(&mut self, server: usize) -> anyhow::Result<()> {
        (self.nodes[server - 1].take().context("it is not running")?).kill()
    }

    /// Restarts the node of `server`, and waits until it serves.
    pub(super) fn restart(&mut self, server: usize) -> anyhow::Result<()> {
        self.stop(server)?;
        self.start_all(&[server])
    }

    /// Starts these nodes together, and waits until they serve.
    pub(super) fn start_all(&mut self, servers: &[usize]) -> anyhow::Result<()> {
        let started: anyhow::Result<Vec<_>> = servers.iter().map(|one| self.spawn(*one)).collect();
        for (server, mut node) in servers.iter().zip(started?) {
            node.wait_line("serving node", CONVERGE_TIMEOUT)?;
            self.nodes[server - 1] = Some(node);
        }
        Ok(())
    }
}
