//! [`Plan`]: what a [`Cluster`] consists of, and its first start.

use std::net::TcpStream;
use std::ops::{Range, RangeFull};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use anyhow::Context as _;
use serde_json::json;

use super::accounts::{Account, PublicPaths};
use super::status::has_leaders;
use super::{Cluster, Config, Gateway, Node, Switch, isolated, program, wait_until, whole};
use crate::run::{expected, set_up};

/// The master keys of [`Plan::key_file`], in the cluster's folder.
const KEY_FILE: &str = "master.keys";
/// The seeds are the first nodes with the role `pages`, so many at most.
const SEEDS_MAX: usize = 3;

/// Some nodes of a plan: an index, a range of indexes, or `..` for all.
pub(crate) trait Selection {
    fn includes(&self, index: usize) -> bool;
}

impl Selection for usize {
    fn includes(&self, index: usize) -> bool {
        *self == index
    }
}

impl Selection for Range<usize> {
    fn includes(&self, index: usize) -> bool {
        self.contains(&index)
    }
}

impl Selection for RangeFull {
    fn includes(&self, _: usize) -> bool {
        true
    }
}

/// A cluster that does not exist yet.
#[must_use]
pub(crate) struct Plan {
    folder: PathBuf,
    program: PathBuf,
    configs: Vec<Config>,
    has_key_file: bool,
    has_accounts: bool,
    is_secured: bool,
    opens_new_disks: bool,
}

impl Plan {
    pub(super) fn new(folder: &Path) -> Self {
        Self {
            folder: folder.to_owned(),
            program: program(),
            configs: (0..3).map(Config::new).collect(),
            has_key_file: false,
            has_accounts: false,
            is_secured: false,
            opens_new_disks: true,
        }
    }

    /// Sets the number of nodes. It comes before any call that configures them.
    pub(crate) fn nodes(mut self, count: usize) -> Self {
        self.configs = (0..count).map(Config::new).collect();
        self
    }

    pub(crate) fn configure(mut self, nodes: impl Selection, change: impl Fn(&mut Config)) -> Self {
        let configs = self.configs.iter_mut();
        configs
            .filter(|config| nodes.includes(config.index))
            .for_each(change);
        self
    }

    pub(crate) fn serve(self, nodes: impl Selection, gateways: &[Gateway]) -> Self {
        self.configure(nodes, |config| config.serve(gateways))
    }

    /// Sets the capacity of each node's first pool, rounded down to MiB.
    pub(crate) fn capacity(self, bytes: u64) -> Self {
        self.configure(.., |config| {
            config.pools[0].keys["capacity"] = json!(format!("{}MiB", bytes >> 20));
        })
    }

    /// Gives each node a network namespace with a cable to `switch`.
    pub(crate) fn connect(self, switch: Switch) -> Self {
        self.configure(.., |config| config.connect(switch))
    }

    /// Gives all nodes one new key file as their key service.
    pub(crate) fn key_file(mut self) -> Self {
        self.has_key_file = true;
        self.configure(.., |config| {
            config.set(json!({ "kms": { "file": KEY_FILE } }));
        })
    }

    /// Runs the nodes as [`Account::SERVICE`], and lets commands run as other users. It needs root.
    pub(crate) fn accounts(mut self) -> Self {
        self.has_accounts = true;
        self
    }

    /// Requires TLS: the first node makes the authority, and the others join with tokens.
    pub(crate) fn secured(mut self) -> Self {
        self.is_secured = true;
        self.configure(.., |config| {
            config.set(json!({ "tls": { "mode": "required" } }))
        })
    }

    /// Changes no setting of the cluster. Otherwise [`Plan::start`] opens new disks to every host.
    pub(crate) fn default_settings(mut self) -> Self {
        self.opens_new_disks = false;
        self
    }

    /// Starts the nodes with another build of `hedgerow`.
    pub(crate) fn program(mut self, program: &Path) -> Self {
        self.program = program.to_owned();
        self
    }

    /// Starts the nodes. It returns when all are up, every shard has a leader, and every gateway
    /// accepts connections.
    pub(crate) fn start(self) -> anyhow::Result<Cluster> {
        let opens_new_disks = self.opens_new_disks;
        let mut cluster = self.prepare()?;
        set_up("the cluster's first start", || {
            match cluster.credential {
                Some(_) => start_secured(&mut cluster)?,
                None => cluster.nodes.iter_mut().try_for_each(Node::start)?,
            }
            wait_until_serving(&cluster)?;
            match opens_new_disks {
                true => cluster.open_new_disks(),
                false => Ok(()),
            }
        })?;
        Ok(cluster)
    }

    /// Creates the nodes' files, cables and drives, and starts no node.
    pub(crate) fn prepare(mut self) -> anyhow::Result<Cluster> {
        std::fs::create_dir_all(&self.folder)?;
        let account = self.has_accounts.then_some(Account::SERVICE);
        let public_paths = account.map(|_| PublicPaths::mount(&self.folder, &self.program));
        let public_paths = public_paths.transpose()?;
        if let Some(paths) = &public_paths {
            (self.folder, self.program) = (paths.folder(), paths.program());
        }
        if self.has_key_file {
            let file = self.folder.join(KEY_FILE);
            let mut keygen = Command::new(&self.program);
            expected(keygen.args(["kms", "keygen"]).arg(&file))?;
            account.map_or(Ok(()), |account| account.give(&file))?;
        }
        self.configs.iter_mut().try_for_each(Config::assign_ports)?;
        let has_pages = |one: &&Config| one.roles.is_empty() || one.roles.contains(&"pages");
        let count = if self.is_secured { 1 } else { SEEDS_MAX };
        let seeds = self.configs.iter().filter(has_pages).take(count);
        let seeds = Vec::from_iter(seeds.map(|config| config.address(config.rpc_port)));
        let mut cluster = Cluster {
            nodes: Vec::new(),
            working_directory: self.folder.clone(),
            credential: self.is_secured.then(|| self.folder.join("credential.pem")),
            folder: self.folder,
            program: self.program,
            access_key: OnceLock::new(),
            public_paths,
        };
        for mut config in self.configs {
            config.seeds.clone_from(&seeds);
            let node = Node::create(&cluster.folder, config, &cluster.program, account)?;
            cluster.nodes.push(node);
        }
        Ok(cluster)
    }
}

fn start_secured(cluster: &mut Cluster) -> anyhow::Result<()> {
    let first = &cluster.nodes[0];
    let (name, address, pool) = (&first.name, &first.address, &first.config().pools[0]);
    // `init` overwrites no configuration, so it writes one that is not used.
    let line = format!(
        "cluster init --config init.toml --name {name} --listen {address} --pool {}:{} --kms off",
        pool.directory, pool.capacity
    );
    let mut init = isolated(&cluster.folder, &cluster.program);
    expected(
        init.args(line.split(' '))
            .arg("--data-directory")
            .arg(&first.data_directory),
    )?;
    cluster.nodes[0].start()?;
    for index in 1..cluster.nodes.len() {
        cluster.join(&cluster.nodes[index])?;
        cluster.nodes[index].start()?;
    }
    Ok(())
}

fn wait_until_serving(cluster: &Cluster) -> anyhow::Result<()> {
    cluster.wait_until("status", |status| {
        whole(status, cluster.nodes.len()).is_some() && has_leaders(status)
    })?;
    for (index, node) in cluster.nodes.iter().enumerate() {
        // A member is up a moment before it serves.
        wait_until(|| cluster.ask_at(index, "disk list").map(|_| true))?;
        for gateway in node.config().gateways.keys() {
            wait_until(|| Ok(TcpStream::connect(node.endpoint(*gateway)).map(|_| true)?))
                .with_context(|| format!("{}: {gateway:?}", node.name))?;
        }
    }
    Ok(())
}
