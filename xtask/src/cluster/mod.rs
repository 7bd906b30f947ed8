//! [`Cluster`]: the fixture of all tests and benchmarks that run `hedgerow node` processes.
//!
//! ```ignore
//! let cluster = Cluster::plan(folder).nodes(4).key_file().serve(0, &[Iscsi, S3]).start()?;
//! cluster.ask("disk create one 1GiB")?;
//! cluster.wait_until("status", |status| status["misplaced_bytes"] == 0)?;
//! ```
//!
//! Nodes are indexed from 0, and named from `node-1`. Each logs to a file, and a cluster saves its
//! last status when it is dropped; [`logs::report`] prints both after a failure.

mod accounts;
mod clients;
mod config;
mod dev;
mod drive;
mod link;
pub(crate) mod logs;
mod network;
mod node;
mod peers;
mod plan;
mod ports;
mod server;
mod status;
mod wait;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use anyhow::{Context as _, ensure};
use serde_json::Value;

pub(crate) use self::accounts::Account;
use self::accounts::PublicPaths;
pub(crate) use self::clients::{isolated, make_certificate, same_trees, text};
pub(crate) use self::config::{Config, Gateway, Pool};
pub(crate) use self::dev::{Dev, DevStart, start_with_api};
pub(crate) use self::drive::Drive;
pub(crate) use self::link::Link;
pub(crate) use self::network::{Host, Switch, ip};
pub(crate) use self::node::Node;
pub(crate) use self::peers::{await_mid_round, pair};
pub(crate) use self::plan::Plan;
pub(crate) use self::ports::free_ports;
pub(crate) use self::server::{SHARED, Server, User};
pub(crate) use self::status::{Mode, has_five_replicas, holders, list, pool_sum, url_of, whole};
pub(crate) use self::wait::{
    CONVERGE_TIMEOUT, START_TIMEOUT, STOP_TIMEOUT, wait_for, wait_until, wait_while_running,
    wait_within,
};
use crate::ci::PROFILE;
use crate::repository;
use crate::run::{collected, expected, standard_output};

/// Names the directory of the programs under test, if it is not the one that cargo builds into.
pub(crate) const PROGRAMS_VARIABLE: &str = "HEDGEROW_TEST_PROGRAMS";

/// The `hedgerow` under test.
pub(crate) fn program() -> PathBuf {
    let built = || repository::target().join(PROFILE);
    let directory = std::env::var_os(PROGRAMS_VARIABLE).map_or_else(built, PathBuf::from);
    directory.join("hedgerow")
}

/// The nodes of one test. Dropping it kills them.
pub(crate) struct Cluster {
    pub(crate) nodes: Vec<Node>,
    /// Has the nodes' configurations, data and logs.
    pub(crate) folder: PathBuf,
    /// Of commands and clients. At first it is the folder.
    pub(crate) working_directory: PathBuf,
    /// The command line's build.
    program: PathBuf,
    /// The administrator's, if the cluster is secured. `ca.pem` is beside it.
    credential: Option<PathBuf>,
    /// The answer of `key create`.
    access_key: OnceLock<Value>,
    /// After the nodes, so that it is unmounted when they have ended.
    public_paths: Option<PublicPaths>,
}

impl Cluster {
    /// Plans three nodes in `folder`, each with all roles, one pool and no gateway.
    pub(crate) fn plan(folder: &Path) -> Plan {
        Plan::new(folder)
    }

    /// Gets `node` its certificate.
    fn join(&self, node: &Node) -> anyhow::Result<()> {
        let token = self.wait_for("cluster join-token", |made| text(made, "/token").ok())?;
        let mut join = self.command(&format!("cluster join {token}"));
        expected(join.arg("--config").arg(&node.config_file)).map(drop)
    }

    /// Configures and starts one more node, on loopback or on cables of its own.
    pub(crate) fn add_node(&mut self, configure: impl FnOnce(&mut Config)) -> anyhow::Result<()> {
        let mut config = Config::new(self.nodes.len());
        config.seeds.clone_from(&self.nodes[0].config().seeds);
        configure(&mut config);
        config.assign_ports()?;
        let mut node = Node::create(&self.folder, config, &self.program, None)?;
        if self.credential.is_some() {
            self.join(&node)?;
        }
        node.start()?;
        self.nodes.push(node);
        Ok(())
    }

    /// The index of the node called `name`.
    pub(crate) fn index_of(&self, name: &str) -> anyhow::Result<usize> {
        let index = self.nodes.iter().position(|node| node.name == name);
        index.with_context(|| format!("no node is called {name:?}"))
    }

    /// `hedgerow LINE`, connected to the first node that runs. Spaces separate the arguments.
    pub(crate) fn command(&self, line: &str) -> Command {
        self.command_at(self.first_running(), line)
    }

    /// `hedgerow LINE`, connected to the node at `index`.
    pub(crate) fn command_at(&self, index: usize, line: &str) -> Command {
        let mut command = isolated(&self.working_directory, &self.program);
        command.args(line.split(' '));
        command.args(["--connect", &self.nodes[index].address]);
        command.envs(self.credential_variable());
        command
    }

    /// A shell that runs `script`, in which `hedgerow` is connected to the first node that runs.
    pub(crate) fn shell(&self, script: &str) -> Command {
        let mut command = isolated(&self.working_directory, "bash");
        let script = format!("hedgerow() {{ \"$0\" \"$@\"; }}; {script}");
        command
            .args(["-euo", "pipefail", "-c", &script])
            .arg(&self.program);
        command.env(
            "HEDGEROW_CONNECT",
            &self.nodes[self.first_running()].address,
        );
        command.envs(self.credential_variable());
        command
    }

    fn credential_variable(&self) -> Option<(&str, &Path)> {
        Some(("HEDGEROW_CREDENTIAL", self.credential.as_ref()?))
    }

    /// `hedgerow LINE` as an ordinary user, without a `--connect`. It needs [`Plan::accounts`].
    pub(crate) fn command_as(&self, account: Account, line: &str) -> Command {
        assert!(self.public_paths.is_some(), "plan it with `accounts`");
        let mut command = isolated(&self.working_directory, &self.program);
        account.run(command.args(line.split(' ')));
        command
    }

    /// Lets every host use the disks and shares that the test creates.
    pub(crate) fn open_new_disks(&self) -> anyhow::Result<()> {
        (self.wait_until("cluster set new-disks open", |_| true)).map(drop)
    }

    /// What `hedgerow LINE --json` prints.
    pub(crate) fn ask(&self, line: &str) -> anyhow::Result<Value> {
        json(&mut self.command(line))
    }

    /// What `hedgerow LINE --json` prints when it is connected to the node at `index`.
    pub(crate) fn ask_at(&self, index: usize, line: &str) -> anyhow::Result<Value> {
        json(&mut self.command_at(index, line))
    }

    /// `hedgerow LINE` must fail, and print `cause`.
    pub(crate) fn refused(&self, line: &str, cause: &str) -> anyhow::Result<()> {
        let finished = collected(&mut self.command(line))?;
        let is_refused = !finished.status.success() && finished.text.contains(cause);
        ensure!(is_refused, "{line}: no {cause:?} in: {}", finished.text);
        Ok(())
    }

    /// Repeats `hedgerow LINE --json` until `wanted` finds something in its answer. It gives up at
    /// once if a node ends by itself.
    pub(crate) fn wait_for<T>(
        &self,
        line: &str,
        wanted: impl FnMut(&Value) -> Option<T>,
    ) -> anyhow::Result<T> {
        wait_while_running(|| self.must_run(), || self.ask(line), wanted)
            .with_context(|| format!("waiting for `{line}`"))
    }

    /// Repeats `hedgerow LINE --json` until `holds` for its answer, and returns that answer.
    pub(crate) fn wait_until(
        &self,
        line: &str,
        holds: impl Fn(&Value) -> bool,
    ) -> anyhow::Result<Value> {
        self.wait_for(line, |answer| holds(answer).then(|| answer.clone()))
    }

    /// Waits until every node is up and no copy is missing.
    pub(crate) fn wait_until_whole(&self) -> anyhow::Result<()> {
        self.wait_for("status", |status| whole(status, self.nodes.len()))
    }

    /// Waits until the nodes at `indexes`, and no others, hold the clustered `disk` in `mode`.
    pub(crate) fn wait_until_held(
        &self,
        disk: &str,
        mode: Mode,
        indexes: &[usize],
    ) -> anyhow::Result<()> {
        self.wait_for(&format!("disk show {disk}"), |shown| {
            let (found, names) = holders(shown)?;
            let holds = |index: &usize| names.contains(&self.nodes[*index].name.as_str());
            (found == mode && names.len() == indexes.len() && indexes.iter().all(holds))
                .then_some(())
        })
    }

    /// The first URL of `disk`, once it is exported. It may be that of any node with a gateway.
    pub(crate) fn url(&self, disk: &str) -> anyhow::Result<String> {
        self.wait_for("disk list", |list| url_of(list, disk))
    }

    /// Waits until the first pair has an active and a standby proxy, and returns the active one.
    pub(crate) fn active_proxy(&self) -> anyhow::Result<usize> {
        self.wait_for("proxy list", |list| {
            self.proxy_with_role(list, "standby")?;
            self.proxy_with_role(list, "active")
        })
    }

    /// The proxy of the first pair that has `role` in the answer of `proxy list`.
    pub(crate) fn proxy_with_role(&self, answer: &Value, role: &str) -> Option<usize> {
        let mut members = list(&answer["pairs"][0], "members").iter();
        let member = members.find(|member| member["role"] == role)?;
        self.index_of(member["name"].as_str()?).ok()
    }

    /// Fails if a node has ended by itself.
    pub(crate) fn must_run(&self) -> anyhow::Result<()> {
        let mut started = self.nodes.iter().filter(|node| node.is_started());
        started.try_for_each(Node::must_run)
    }

    /// Stops the running nodes in order, the last first: proxies need the nodes before them.
    pub(crate) fn stop(&mut self) -> anyhow::Result<()> {
        let mut started = self.nodes.iter_mut().rev().filter(|node| node.is_started());
        started.try_for_each(Node::terminate)
    }

    /// `kill -9` of all running nodes at once, so that none has time to react to the end of another.
    pub(crate) fn kill_all(&mut self) -> anyhow::Result<()> {
        let started = self.nodes.iter_mut().filter(|node| node.is_started());
        let killed: anyhow::Result<Vec<_>> = started.map(Node::kill_without_waiting).collect();
        (killed?.iter_mut()).try_for_each(|process| process.wait(STOP_TIMEOUT).map(drop))
    }

    fn first_running(&self) -> usize {
        self.nodes.iter().position(Node::is_started).unwrap_or(0)
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if let Some(node) = self.nodes.iter().find(|node| node.is_running()) {
            let mut status = Command::new(&self.program);
            status.args(["status", "--connect", &node.address]);
            if let Some(credential) = &self.credential {
                status.arg("--credential").arg(credential);
            }
            logs::save_status(&self.folder, "cluster", &status);
        }
    }
}

/// What `hedgerow ARGUMENTS --json` says of the cluster of the node at `address`.
pub(crate) fn ask_node(address: &str, arguments: &[&str]) -> anyhow::Result<Value> {
    let mut command = Command::new(program());
    json(command.args(arguments).args(["--connect", address]))
}

/// Runs a `hedgerow` command with `--json`. It must print nothing else but warnings.
fn json(command: &mut Command) -> anyhow::Result<Value> {
    let text = standard_output(command.args(["--json", "--log", "error"]))?;
    let value: Value = serde_json::from_str(&text).with_context(|| text.clone())?;
    ensure!(
        value["schema_version"] == 1,
        "schema_version is not 1: {text}"
    );
    Ok(value)
}
