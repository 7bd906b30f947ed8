//! The key file of a new node: `cluster init` creates it, and `cluster join` gets it from a member.
//!
//! Invariants: a file that exists is never changed; none is written within the data directory.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use hedgerow_admin::{AdminClient, ErrorCode};
use hedgerow_env::Env;
use hedgerow_kms::KeyFile;
use hedgerow_node::NodeConfig;
use hedgerow_protocol::{KeyFileText, NodeState};

use super::site::Site;
use crate::config_file::is_within;
use crate::kms::file_failure;
use crate::render::printable;

/// Relative to the configuration file, so that each node that inherits it has it beside its own.
pub(super) const NAME_DEFAULT: &str = "master.keys";

/// Refuses a place where a copy of the data would have its keys. The node would not start with it.
pub(super) fn check_place(path: &Path, site: &Site) -> anyhow::Result<()> {
    ensure!(
        !is_within(path, &site.data_directory),
        "the key file {} would be within the data directory: name a place on another drive with \
         --kms FILE, or give --kms off",
        path.display()
    );
    Ok(())
}

/// The first pool of `node` that is on the same file system as the key file at `path`.
pub(crate) fn pool_with(path: &Path, data_directory: &Path, node: &NodeConfig) -> Option<PathBuf> {
    let device = path.metadata().ok()?.dev();
    let mut pools = (node.pools.iter()).map(|pool| data_directory.join(&pool.directory));
    pools.find(|pool| pool.metadata().is_ok_and(|it| it.dev() == device))
}

fn warn_if_with_pool(path: &Path, site: &Site) {
    if let Some(pool) = pool_with(path, &site.data_directory, &site.node) {
        let (path, pool) = (path.display(), pool.display());
        let text = format!(
            "{path} is on the same drive as the pool {pool}: erase that drive before you discard it"
        );
        eprintln!("warning: {}", printable(&text));
    }
}

/// Creates the key file of a new cluster, unless it exists. Returns what the operator has to do.
pub(super) fn create(env: &Env, path: &Path, site: &Site) -> anyhow::Result<String> {
    let file = KeyFile::new(path);
    (file.create(env).and_then(|_| file.names())).map_err(file_failure)?;
    warn_if_with_pool(path, site);
    Ok(format!(
        "Keep a copy of the key file {} outside the cluster: without it, encrypted data and stored \
         secrets are lost.",
        path.display()
    ))
}

/// The members that have a key service, by their RPC addresses.
#[derive(Default)]
pub(super) struct Sources {
    /// The one with the newest keys is first.
    working: Vec<String>,
    failing: Vec<String>,
    /// Whether the cluster has a master key.
    pub(super) is_needed: bool,
}

impl Sources {
    /// Asks the cluster at `addresses`, whose own nodes need not have a key service.
    pub(super) async fn find(env: &Env, addresses: &[String]) -> anyhow::Result<Self> {
        let client = AdminClient::new(env.clone(), addresses.to_vec())?;
        let holders = client.key_holders().await?;
        let mut nodes = client.status().await?.nodes;
        nodes.retain(|node| node.state != NodeState::Down);
        let address = |name: &String| {
            let node = nodes.iter().find(|node| node.name == *name)?;
            Some(node.address.clone())
        };
        Ok(Self {
            working: holders.working.iter().filter_map(address).collect(),
            failing: holders.failing.iter().filter_map(address).collect(),
            is_needed: holders.has_master_key,
        })
    }

    /// The member whose `[kms]` a new node takes.
    pub(super) fn model(&self) -> Option<&String> {
        self.working.iter().chain(&self.failing).next()
    }

    /// `None` if no member has a working key file, or all that have one run release 1.0.
    async fn read(&self, env: &Env) -> anyhow::Result<Option<KeyFileText>> {
        let mut failure = None;
        for address in &self.working {
            let client = AdminClient::new(env.clone(), vec![address.clone()])?;
            match client.read_key_file().await {
                Ok(None) => {}
                Err(error) if error.code == ErrorCode::NeedsUpgrade => {}
                Err(error) => failure = Some(error),
                Ok(text) => return Ok(text),
            }
        }
        failure.map_or(Ok(None), |error| Err(error.into()))
    }

    /// Gives `site` the cluster's key file at `path`. Returns what the operator has yet to do: a node
    /// starts without the file, and raises an alert until it is there.
    pub(super) async fn install(
        &self,
        env: &Env,
        path: &Path,
        site: &Site,
    ) -> anyhow::Result<Option<String>> {
        let shown = path.display();
        let Some(text) = self.read(env).await.context("getting the key file")? else {
            return Ok((!path.exists()).then(|| {
                format!(
                    "Copy the key file to {shown}, with its owner and mode, from another node or \
                     from your copy. No node could send it: that takes release 2.0, and the state \
                     `ok` in `hedgerow kms status`."
                )
            }));
        };
        let lacking = KeyFile::new(path).install(&text.0).map_err(file_failure)?;
        ensure!(
            lacking.is_empty(),
            "{shown} lacks the cluster's master key {}, and is not overwritten: move it away, or \
             name another file with --kms FILE, and run this command again with the same token",
            lacking.join(", ")
        );
        warn_if_with_pool(path, site);
        Ok(None)
    }
}
