//! [`Servers`]: the manual's servers, on which its commands are run as its reader would.
//!
//! Invariant: a command runs as it is written, but for the placeholder `TOKEN` and the number of the
//! server that is the example. It runs under an ordinary account, with the real `sudo`, and the node
//! under systemd with the package's unit.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use serde_json::Value;

use super::pages::{Line, Manual};
use crate::cluster::logs::Log;
use crate::cluster::{
    CONVERGE_TIMEOUT, SHARED, Server, Switch, User, program, wait_for, wait_until, whole,
};
use crate::dist;
use crate::run::{Background, collected};

pub(super) const SERVERS: [usize; 3] = [1, 2, 3];
/// The manual's network. The test's own clients are on it too.
pub(super) const SWITCH: Switch = Switch {
    name: "storage",
    network: [10, 0, 0],
};
/// The server that the manual takes for any other than the first.
const EXAMPLE: usize = 2;

pub(super) struct Servers {
    folder: PathBuf,
    manual: Manual,
    switches: Vec<Switch>,
    /// A command that the manual runs in a terminal of its own, and its server.
    foreground: Option<(usize, Background)>,
    servers: BTreeMap<usize, Server>,
    followed: BTreeSet<Line>,
    /// The newest join token that a command printed.
    token: String,
}

impl Servers {
    /// Three servers with the package and a drive each.
    pub(super) fn new(folder: &Path) -> anyhow::Result<Self> {
        Self::on_switches(folder, vec![SWITCH])
    }

    /// As [`Servers::new`], each with a cable to each of `switches`.
    pub(super) fn on_switches(folder: &Path, switches: Vec<Switch>) -> anyhow::Result<Self> {
        switches.iter().try_for_each(|switch| switch.create())?;
        dist::make_node_package(&program(), folder)?;
        // Stories pass files from one server's account to another's.
        std::fs::set_permissions(folder, std::fs::Permissions::from_mode(0o1777))?;
        let mut servers = Self {
            folder: folder.to_owned(),
            manual: Manual::read()?,
            switches,
            foreground: None,
            servers: BTreeMap::new(),
            followed: BTreeSet::new(),
            token: String::new(),
        };
        SERVERS
            .into_iter()
            .try_for_each(|number| servers.add(number))?;
        Ok(servers)
    }

    /// Boots a server, and installs Hedgerow on it.
    pub(super) fn add(&mut self, number: usize) -> anyhow::Result<()> {
        let mut server = Server::boot_on(&self.folder, number, &self.switches)?;
        server.plug_in("/dev/sdb1")?;
        server.run(User::Administrator, &format!("ln -s {SHARED}/*.deb ."))?;
        self.servers.insert(number, server);
        self.follow_on("Install", number).map(drop)
    }

    pub(super) fn server(&mut self, number: usize) -> &mut Server {
        self.servers
            .get_mut(&number)
            .expect("the story has added it")
    }

    /// Fails unless all commands of the sections that are this scenario's have been run.
    pub(super) fn check_all_followed(&self, scenario: &str) -> anyhow::Result<()> {
        (self.manual).check_all_ran(scenario, |line| self.followed.contains(line))
    }

    /// Runs `script`, which must succeed, as the node's user.
    pub(super) fn run(&self, server: usize, script: &str) -> anyhow::Result<String> {
        self.run_as(User::Service, server, script)
    }

    pub(super) fn run_as(&self, user: User, server: usize, script: &str) -> anyhow::Result<String> {
        self.servers[&server].run(user, script)
    }

    /// Runs `script`, which must fail and name `cause`, as the node's user.
    pub(super) fn refused(&self, server: usize, script: &str, cause: &str) -> anyhow::Result<()> {
        let finished = collected(&mut self.servers[&server].shell(User::Service, script))?;
        let is_refused = !finished.status.success() && finished.text.contains(cause);
        ensure!(
            is_refused,
            "{script}: {}, expected {cause:?}: {}",
            finished.status,
            finished.text
        );
        Ok(())
    }

    /// What `hedgerow ARGUMENTS --json` prints on the first server.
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

    pub(super) fn wait_until_healthy(&self) -> anyhow::Result<()> {
        wait_for(
            || self.ask("status"),
            |status| (status["health"] == "ok").then_some(()),
        )
    }

    pub(super) fn lines(&self, heading: &str) -> anyhow::Result<Vec<Line>> {
        self.manual.lines(heading)
    }

    /// Runs the commands below `heading`, each on the server that its block names or else on the
    /// first. `other` takes the place of node 2. Returns what they printed.
    pub(super) fn follow(&mut self, heading: &str, other: usize) -> anyhow::Result<String> {
        self.follow_lines(&self.lines(heading)?, other)
    }

    /// As [`Servers::follow`], for some of a section's commands.
    pub(super) fn follow_lines(&mut self, lines: &[Line], other: usize) -> anyhow::Result<String> {
        let follow = |line: &Line| match line.server {
            Some(EXAMPLE) => self.follow_line(line, other, other),
            named => self.follow_line(line, named.unwrap_or(1), other),
        };
        lines.iter().map(follow).collect()
    }

    /// Runs the commands below `heading`, which are for each server, on `server`.
    pub(super) fn follow_on(&mut self, heading: &str, server: usize) -> anyhow::Result<String> {
        let lines = self.lines(heading)?;
        lines
            .iter()
            .map(|line| self.follow_line(line, server, EXAMPLE))
            .collect()
    }

    /// Runs one command on `server`, with `other` in the place of node 2.
    pub(super) fn follow_line(
        &mut self,
        line: &Line,
        server: usize,
        other: usize,
    ) -> anyhow::Result<String> {
        self.followed.insert(line.clone());
        let mut text = line.text.replace(" TOKEN", &format!(" {}", self.token));
        // The reader would be asked at her terminal.
        for asks in ["--accept-loss", "recover apply", "recover finish"] {
            text = text.replace(asks, &format!("{asks} --yes"));
        }
        for name in ["node-", "rack-", "10.0.0.", "10.0.1."] {
            text = text.replace(&format!("{name}{EXAMPLE}"), &format!("{name}{other}"));
        }
        if text.ends_with(" --recovery") {
            let mut node = self.start_in_terminal(server, &text)?;
            node.wait_line("ready node", CONVERGE_TIMEOUT)?;
            self.foreground = Some((server, node));
            return Ok(String::new());
        }
        // The manual itself has to wait for the first node's first start.
        let starts = ["start ", "restart "]
            .into_iter()
            .chain((server != 1).then_some("enable "));
        let is_start = starts
            .into_iter()
            .any(|verb| text.starts_with(&format!("sudo systemctl {verb}")));
        let served = self.times_served(server);
        let printed = self.run_as(User::Administrator, server, &text)?;
        if is_start {
            wait_until(|| Ok(self.times_served(server) > served))?;
        }
        if let Some(token) = printed
            .split_whitespace()
            .find(|word| word.starts_with("hrj1_"))
        {
            self.token = token.to_owned();
        }
        Ok(printed)
    }

    /// Starts a command of the administrator that runs until she has done something else.
    pub(super) fn start_in_terminal(
        &self,
        server: usize,
        text: &str,
    ) -> anyhow::Result<Background> {
        let mut command =
            self.servers[&server].shell(User::Administrator, &format!("exec 2>&1; {text}"));
        Log::new(&self.folder, "terminal")?.start(text, &mut command)
    }

    /// Counts `line` as run by the story itself.
    pub(super) fn note_followed(&mut self, line: &Line) {
        self.followed.insert(line.clone());
    }

    /// Presses Ctrl-C at the node that runs in recovery mode.
    pub(super) fn interrupt(&mut self) -> anyhow::Result<()> {
        let (server, mut node) = self
            .foreground
            .take()
            .context("nothing runs in a terminal")?;
        self.run_as(User::Root, server, "pkill -INT -x hedgerow")?;
        node.finish(CONVERGE_TIMEOUT)
    }

    /// The newest join token that the manual's commands printed.
    pub(super) fn token(&self) -> &str {
        &self.token
    }

    fn times_served(&self, server: usize) -> usize {
        self.servers[&server]
            .node_log()
            .matches("serving node")
            .count()
    }

    fn systemctl(&self, server: usize, verb: &str) -> anyhow::Result<String> {
        self.run_as(User::Root, server, &format!("systemctl {verb} hedgerow"))
    }

    /// Starts a node that must end with the exit code of a removed one, and returns what it printed.
    pub(super) fn start_removed(&self, server: usize) -> anyhow::Result<String> {
        let before = self.servers[&server].node_log().len();
        self.systemctl(server, "start")?;
        self.wait_until_removed(server)?;
        Ok(self.servers[&server].node_log().split_off(before))
    }

    /// Waits until the node has ended with that code, and systemd has left it so.
    pub(super) fn wait_until_removed(&self, server: usize) -> anyhow::Result<()> {
        wait_until(|| {
            let shown = self.systemctl(server, "show -p ActiveState -p ExecMainStatus")?;
            Ok(shown.contains("ActiveState=failed") && shown.contains("ExecMainStatus=78"))
        })
    }

    /// Stops the node of `server` in order, if it runs.
    pub(super) fn stop(&mut self, server: usize) -> anyhow::Result<()> {
        self.systemctl(server, "stop")?;
        let result = self.systemctl(server, "show -P Result")?;
        ensure!(
            result.trim() == "success",
            "node-{server} has stopped with {result}"
        );
        Ok(())
    }

    /// Ends the node as a loss of power does.
    pub(super) fn kill(&mut self, server: usize) -> anyhow::Result<()> {
        self.systemctl(server, "kill -s KILL")?;
        self.systemctl(server, "stop").map(drop)
    }

    /// Empties the node's drive, and with `is_total` its data directory too.
    pub(super) fn erase(&self, server: usize, is_total: bool) -> anyhow::Result<()> {
        let top = if is_total { "" } else { "pool-0" };
        let find = format!("find /var/lib/hedgerow/{top} -mindepth 1 ! -name pool-0 -delete");
        self.run_as(User::Root, server, &find).map(drop)
    }

    /// Restarts the node of `server`, and waits until it serves.
    pub(super) fn restart(&mut self, server: usize) -> anyhow::Result<()> {
        self.stop(server)?;
        self.start_all(&[server])
    }

    /// Starts these nodes together, and waits until they serve.
    pub(super) fn start_all(&mut self, servers: &[usize]) -> anyhow::Result<()> {
        let served = Vec::from_iter(servers.iter().map(|one| (*one, self.times_served(*one))));
        for server in servers {
            self.systemctl(*server, "start")?;
        }
        wait_until(|| {
            Ok(served
                .iter()
                .all(|(server, count)| self.times_served(*server) > *count))
        })
    }
}
