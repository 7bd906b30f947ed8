//! [`Shares`]: shares of the release, which hosts use through every node during a rolling upgrade.
//!
//! The hosts call as root from unprivileged ports, which a new export refuses. They keep their file
//! handles, and reconnect for each use, as a hard mount does after its node has restarted.

use anyhow::{Context as _, ensure};

use super::cli::Cli;
use crate::cluster::Gateway::Nfs;
use crate::cluster::{CONVERGE_TIMEOUT, Cluster, wait_until};
use crate::nfs::{Call, Client, Handle};
use crate::run::{expected, limited};

/// Each share, with its options.
const SHARES: [(&str, &str); 3] = [
    ("share-exported", " --export 127.0.0.1,no-root-squash"),
    ("share-listed", " --allow-ip 127.0.0.1"),
    ("share-open", ""),
];

/// The handle of one file of root's in each share.
#[derive(Default)]
pub(super) struct Shares {
    files: Vec<(&'static str, Handle)>,
    uses: u64,
}

impl Shares {
    pub(super) fn mount(cluster: &Cluster) -> anyhow::Result<Self> {
        let mut shares = Self::default();
        for (name, options) in SHARES {
            cluster.ask(&format!("share create {name} 64MiB{options}"))?;
            let mut client = Client::connect(&cluster.nodes[0].endpoint(Nfs))?;
            let root = client.mount(name)?;
            let file = client.call(Call::create(&root, "file"))?.created()?;
            shares.files.push((name, file));
        }
        Ok(shares)
    }

    pub(super) fn len(&self) -> usize {
        self.files.len()
    }

    /// Writes each file through each node, and has libnfs read it back.
    pub(super) fn use_all(&mut self, cluster: &Cluster) -> anyhow::Result<()> {
        for (name, file) in &self.files {
            for node in &cluster.nodes {
                self.uses += 1;
                let (text, address) = (format!("{:08}", self.uses), node.endpoint(Nfs));
                wait_until(|| Client::connect(&address).map(|_| true))?;
                let written =
                    Client::connect(&address)?.call(Call::write(file, 0, text.as_bytes()));
                (written.and_then(|reply| reply.written(text.len())))
                    .with_context(|| format!("writing to {name} through {}", node.name))?;
                let port = node.port(Nfs);
                let url = format!("nfs://127.0.0.1/{name}/file?nfsport={port}&mountport={port}");
                let read = expected(limited(CONVERGE_TIMEOUT, "nfs-cat").arg(&url))?;
                ensure!(read.trim() == text, "{url} has {read:?} instead of {text}");
            }
        }
        Ok(())
    }

    /// Each share shows an export that keeps root and any port, and `doctor` has `findings` on it.
    pub(super) fn check_rules(&self, cli: &Cli<'_>, findings: &str) -> anyhow::Result<()> {
        for (name, _) in &self.files {
            let shown = cli.ask(&["share", "exports", name])?;
            let export = &shown["exports"][0];
            let is_kept = export["squash"] == "none" && export["insecure"] == true;
            ensure!(is_kept && findings.contains(name), "{shown}\n{findings}");
        }
        Ok(())
    }
}
