//! [`Site`]: a node's configuration, and the files of keys and certificates that belong to it.
//!
//! Invariant: a certificate replaces the node's own only after it has been checked against the key,
//! the node's id, the authority and the clock.

use std::net::IpAddr;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use hedgerow_admin::{AdminClient, ClusterStatus};
use hedgerow_env::{CertificateSubject, DiskError, NodeId, WallTime};
use hedgerow_kms::Provider;
use hedgerow_node::{MARKER_FILE, MARKER_OF_JOINED, Node, NodeConfig};
use hedgerow_pki::{
    Certificate, MODE_PUBLIC, PrivateKey, create_file, is_host, read_pem, replace_file,
};
use hedgerow_protocol::{
    CERTIFICATE_HOSTS_MAX, Extensions, NodeSigningRequest, NodeState, TlsMode,
};

use super::layout::{Layout, host_of};
use super::{LIFETIME_DEFAULT, config_text};
use crate::config_file::{self, NodeFile};
use crate::production::{Logging, Performance, client_env, production_env};
use crate::tls::NODE_CREDENTIAL;

/// The share of its file system that a pool takes by default; the rest is the file system's reserve.
const POOL_PERCENT: u64 = 90;
/// Stands in for a pool's default capacity until its file system has been measured.
const UNMEASURED_GIB: u64 = 1024;

/// A node, as its configuration describes it.
#[derive(Debug, Clone)]
pub(crate) struct Site {
    pub(super) config: PathBuf,
    pub(super) data_directory: PathBuf,
    pub(super) node: NodeConfig,
    pub(super) mode: TlsMode,
    /// The node's key and certificate.
    pub(super) credential: PathBuf,
    pub(super) lifetime: Duration,
    /// What its certificate names.
    pub(super) hosts: Vec<String>,
    /// What does not fit its certificate.
    pub(super) uncertified_hosts: Vec<String>,
    /// Where its API listens.
    pub(super) api: Option<String>,
    /// Its file of master keys.
    pub(super) key_file: Option<PathBuf>,
    /// Whether it has a `[kms]` of any kind.
    pub(super) has_key_service: bool,
}

/// The hosts among `candidates` that a certificate can name, each once and in its usual spelling.
fn certifiable<'a>(candidates: impl Iterator<Item = &'a str>) -> Vec<String> {
    let mut hosts = Vec::new();
    for candidate in candidates.filter(|candidate| is_host(candidate)) {
        let host = match candidate.parse::<IpAddr>() {
            Ok(address) if address.is_unspecified() => "localhost".to_owned(),
            Ok(address) => address.to_string(),
            Err(_) => candidate.trim_end_matches('.').to_ascii_lowercase(),
        };
        if !hosts.contains(&host) {
            hosts.push(host);
        }
    }
    hosts
}

impl Site {
    pub(crate) fn of(config: &Path, file: &NodeFile) -> Self {
        let (tls, node) = (file.tls_table.as_ref(), &file.node);
        let api = file.api.as_ref().map(|api| api.listen.clone());
        let addresses = [&node.advertise, &node.listen].into_iter().chain(&api);
        let gateways = file.gateways.iter().map(|gateway| &gateway.listen);
        // Hosts check the name by which they reach NBD and NFS, which may be a pair's address.
        let pair = file
            .options
            .pair
            .as_ref()
            .map(|it| it.address.ip.to_string());
        let nbd = node.nbd.iter().map(|it| (&it.listen, &it.advertise));
        let nfs = file
            .options
            .nfs
            .iter()
            .map(|it| (&it.listen, &it.advertise));
        let for_hosts = nbd
            .chain(nfs)
            .map(|it| host_of(it.1.as_ref().unwrap_or(it.0)));
        let named = tls
            .iter()
            .flat_map(|tls| &tls.hosts)
            .chain([&node.name])
            .map(String::as_str);
        let mut hosts = certifiable(
            addresses
                .map(|address| host_of(address))
                .chain(named)
                .chain(gateways.map(|address| host_of(address)))
                .chain(pair.as_deref())
                .chain(for_hosts),
        );
        let uncertified_hosts = hosts.split_off(hosts.len().min(CERTIFICATE_HOSTS_MAX));
        Self {
            config: config.to_owned(),
            data_directory: file.data_directory.clone(),
            node: node.clone(),
            mode: tls.map_or(TlsMode::Off, |tls| tls.mode),
            credential: tls.map_or_else(
                || file.data_directory.join(NODE_CREDENTIAL),
                |tls| tls.credential.clone(),
            ),
            lifetime: tls.map_or(LIFETIME_DEFAULT, |tls| tls.lifetime),
            hosts,
            uncertified_hosts,
            api,
            has_key_service: file.kms.is_some(),
            key_file: match &file.kms {
                Some(Provider::File(keys)) => Some(keys.path().to_owned()),
                _ => None,
            },
        }
    }

    /// The node of an existing configuration, for a command that writes its files.
    pub(super) fn read(config: &Path) -> anyhow::Result<Self> {
        let site = Self::of(config, &config_file::read(config)?);
        site.check_owner()?;
        Ok(site)
    }

    /// The node of a configuration that is not written yet, and each pool's default capacity.
    pub(super) async fn plan(
        config: &Path,
        layout: &Layout,
        logging: Logging,
    ) -> anyhow::Result<(Self, Vec<u64>)> {
        let parse = |capacities: &[u64]| {
            let text = config_text::with_mode(&layout.render(&[], capacities)?, TlsMode::Required)?;
            let file = config_file::parse_in(&text, Path::new("/")).map_err(without_line)?;
            anyhow::Ok(Self::of(config, &file))
        };
        let mut capacities = vec![UNMEASURED_GIB; layout.pools().len()];
        let site = parse(&capacities)?;
        site.check_owner()?;
        let env = production_env(
            &site.node.name,
            &site.data_directory,
            logging,
            Performance::for_command(),
        )?;
        for (pool, capacity) in layout.pools().iter().zip(&mut capacities) {
            let is_there = site.data_directory.join(pool.directory).exists();
            let bytes = env
                .disk()
                .total_bytes(if is_there { pool.directory } else { "" })
                .await?;
            *capacity = bytes.map_or(UNMEASURED_GIB, |bytes| (bytes / 100 * POOL_PERCENT) >> 30);
        }
        Ok((parse(&capacities)?, capacities))
    }

    /// Files that root made in another user's data directory would keep the node from starting.
    fn check_owner(&self) -> anyhow::Result<()> {
        match crate::production::owner_other_than_root(&self.data_directory) {
            Some(user) => bail!(
                "{} belongs to user {user}, who could not read root's files: run this command \
                 with `sudo -u '#{user}'`",
                self.data_directory.display()
            ),
            None => Ok(()),
        }
    }

    fn tls_file(&self, name: &str) -> PathBuf {
        self.data_directory.join("tls").join(name)
    }

    /// The authority's key and certificate, and the first credential's certificate.
    pub(super) fn authority_key(&self) -> PathBuf {
        self.tls_file("authority.pem")
    }

    /// The key of an unfinished join, with which a retry can use the token again.
    pub(super) fn pending_key(&self) -> PathBuf {
        self.tls_file("joining.pem")
    }

    /// Exists once the node knows that the root holds the authority's key.
    pub(super) fn required_marker(&self) -> PathBuf {
        self.tls_file("required")
    }

    /// The node's certificate and its authority's, if it has them.
    pub(super) fn certificates(&self) -> Option<(Certificate, Certificate)> {
        let all = Certificate::all_from_pem(&read_pem(&self.credential).ok()?).ok()?;
        let mut all = all.into_iter();
        all.next().zip(all.next())
    }

    /// The node's id: from its pools, which are created if need be, or from the running node.
    pub(super) async fn identify(&self, logging: Logging) -> anyhow::Result<NodeId> {
        let error = match production_env(
            &self.node.name,
            &self.data_directory,
            logging,
            Performance::for_command(),
        ) {
            Ok(env) => {
                let what = || "opening the pools".to_owned();
                let id =
                    crate::progress::shown(&env, what, Node::identify(env.clone(), &self.node))
                        .await;
                return id.map_err(|error| anyhow::Error::msg(error.to_string()));
            }
            Err(error) => error,
        };
        if !matches!(error.downcast_ref(), Some(DiskError::Locked { .. })) {
            return Err(error);
        }
        // A node with a certificate runs only if that names it.
        if let Some((own, _)) = self.certificates().filter(|_| self.mode != TlsMode::Off)
            && let CertificateSubject::Node(node) = own.info()?.subject
        {
            return Ok(node);
        }
        let client = AdminClient::new(client_env(logging), vec![self.node.advertise.clone()])?;
        self.id_in(&client.status().await?)
    }

    /// The id of this node, which is running, in `status`.
    pub(super) fn id_in(&self, status: &ClusterStatus) -> anyhow::Result<NodeId> {
        let address = &self.node.advertise;
        let mut nodes = status
            .nodes
            .iter()
            .filter(|node| node.address == *address && node.state != NodeState::Down);
        let (Some(node), None) = (nodes.next(), nodes.next()) else {
            bail!(
                "the cluster does not list exactly one running node at {address}: try again in a moment"
            );
        };
        Ok(NodeId(u64::from_str_radix(&node.id, 16)?))
    }

    pub(super) fn signing_request(
        &self,
        node: NodeId,
        key: &PrivateKey,
    ) -> anyhow::Result<NodeSigningRequest> {
        Ok(NodeSigningRequest {
            node,
            name: self.node.name.clone(),
            hosts: self.hosts.clone(),
            signing_request: key.signing_request()?,
            extensions: Extensions::default(),
        })
    }

    /// Sets `tls.mode` in the configuration file.
    pub(super) fn write_mode(&mut self, mode: TlsMode) -> anyhow::Result<()> {
        if self.mode != mode {
            let text = config_text::with_mode(&std::fs::read_to_string(&self.config)?, mode)?;
            self.write_config(&text)?;
            self.mode = mode;
        }
        Ok(())
    }

    /// Sets `seeds` in the configuration file.
    pub(super) fn write_seeds(&mut self, seeds: Vec<String>) -> anyhow::Result<()> {
        let text = config_text::with_seeds(&std::fs::read_to_string(&self.config)?, &seeds)?;
        self.write_config(&text)?;
        self.node.seeds = seeds;
        Ok(())
    }

    /// Adds a `[kms]` that names the key file `name` to the configuration file.
    pub(super) fn write_key_file(&self, name: &str) -> anyhow::Result<()> {
        let text = std::fs::read_to_string(&self.config)?;
        self.write_config(&format!(
            "{}\n\n[kms]\nfile = \"{name}\"\n",
            text.trim_end()
        ))
    }

    /// Replaces the configuration file, which keeps its permissions.
    fn write_config(&self, text: &str) -> anyhow::Result<()> {
        let permissions = self
            .config
            .metadata()
            .map_or(MODE_PUBLIC, |file| file.mode() & 0o777);
        replace_file(&self.config, text, permissions)
            .context("the configuration and its directory must be writable")
    }

    /// Whether it has no seed but itself, so that without a cluster it would found one.
    pub(super) fn is_only_seed(&self) -> bool {
        (self.node.seeds.iter()).all(|seed| *seed == self.node.advertise)
    }

    /// Whether its data directory has been in a cluster, or has joined one.
    pub(super) fn has_joined(&self) -> bool {
        self.data_directory.join(MARKER_FILE).exists()
    }

    /// Keeps the node from ever founding a cluster, whatever its seeds.
    pub(super) fn mark_as_joined(&self) -> anyhow::Result<()> {
        if !self.has_joined() {
            let path = self.data_directory.join(MARKER_FILE);
            create_file(&path, MARKER_OF_JOINED, MODE_PUBLIC)?;
        }
        Ok(())
    }
}

/// The mode that a node of `status` runs in; `None` if it did not answer.
pub(super) fn mode_of(node: &hedgerow_admin::Node) -> Option<TlsMode> {
    node.security.as_ref().map(|report| report.mode)
}

/// An error about options, whose line in the generated text means nothing to the user.
fn without_line(error: anyhow::Error) -> anyhow::Error {
    let text = format!("{error:#}");
    let rest = text
        .strip_prefix("line ")
        .and_then(|rest| rest.split_once(": "));
    anyhow::Error::msg(
        rest.map_or(text.as_str(), |(_, problem)| problem)
            .to_owned(),
    )
}

/// The text of a node's credential file, if `certificate` is fit for it at `now`.
pub(super) fn node_credential(
    node: NodeId,
    key: &PrivateKey,
    certificate: &Certificate,
    authority: &Certificate,
    now: WallTime,
) -> anyhow::Result<String> {
    let is_own = certificate.public_key == key.public_key()
        && certificate.info()?.subject == CertificateSubject::Node(node)
        && certificate.is_signed_by(authority);
    ensure!(
        is_own,
        "the new certificate is not for this node, or not of this cluster's authority"
    );
    let (from, to) = (certificate.valid_from, certificate.expires);
    ensure!(
        (from..to).contains(&now),
        "the new certificate is valid from {from} to {to}, and this server's clock says {now}: \
         synchronise the clocks"
    );
    Ok([key.to_pem(), certificate.to_pem(), authority.to_pem()].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_names_each_usable_host_once() {
        let candidates = [
            "10.0.0.1",
            "0.0.0.0",
            "::",
            "FD00:0::1",
            "A.example.",
            "a.example",
            "a b",
        ];
        let hosts = ["10.0.0.1", "localhost", "fd00::1", "a.example"];
        assert_eq!(certifiable(candidates.into_iter()), hosts);
    }

    /// `secure` and `join` must put the certificate where the node looks for it afterwards.
    #[test]
    fn the_keys_of_the_table_count_while_tls_is_off() {
        let text = "name = 'n'\ndata_directory = '/d'\nlisten = 'a:1'\nseeds = ['a:1']\n\
            pool = [{ directory = 'p', capacity = '9GiB' }]\n\
            tls = { mode = 'off', credential = 'own.pem', hosts = ['b'] }";
        let file = config_file::parse_in(text, Path::new("/etc")).unwrap();
        let site = Site::of(Path::new("/etc/node.toml"), &file);
        assert_eq!(site.mode, TlsMode::Off);
        assert_eq!(site.credential, Path::new("/etc/own.pem"));
        assert_eq!(site.hosts, ["a", "b", "n"]);
    }
}
