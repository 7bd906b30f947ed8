//! [`NodeTls`]: a node's credential and deny list, kept current while it runs.
//!
//! Invariant: a credential replaces the one in use only if it is valid and names the same node.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use anyhow::{Context as _, bail};
use hedgerow_env::{
    CertificateInfo, CertificateSubject, Env, NodeId, SuspendedCertificates, WallTime, event,
};
use hedgerow_net::tls::{Credential, DenyList, HostAcceptor, HostIdentifiers, Plaintext, Tls};
use hedgerow_node::Node;
use hedgerow_protocol::{LEVEL_SAFE_DEFAULTS, TlsMode};

use super::dialer::TlsDialer;
use super::outside::Outside;
use super::{OutsideFiles, deny_file};
use crate::config_file::is_loopback;
use crate::secret_file;

/// A node's credential, below its data directory, unless its configuration names another file.
pub(crate) const NODE_CREDENTIAL: &str = "tls/node.pem";

/// How often removed nodes and the credential file are checked; the directory is refreshed as often.
const PERIOD: Duration = Duration::from_secs(1);

/// The table `[tls]`.
#[derive(Debug, Clone)]
pub(crate) struct TlsConfig {
    pub(crate) mode: TlsMode,
    pub(crate) credential: PathBuf,
    /// Of the certificates that the node signs for nodes, itself included.
    pub(crate) lifetime: Duration,
    /// Further host names and addresses for its certificate.
    pub(crate) hosts: Vec<String>,
    pub(crate) outside: OutsideFiles,
}

/// The TLS of a running node. Clones share it.
#[derive(Clone)]
pub(crate) struct NodeTls(Arc<Inner>);

struct Inner {
    env: Env,
    config: TlsConfig,
    tls: Tls,
    hosts: HostAcceptor,
    /// What the gateways use of `config.outside`. Lock it after `loaded`.
    outside: Mutex<Outside>,
    loaded: Mutex<Loaded>,
    denied: Mutex<DenyList>,
}

/// The credential in use.
struct Loaded {
    node: NodeId,
    credential: Arc<Credential>,
    certificate: CertificateInfo,
    authority_expires: Option<WallTime>,
}

impl Loaded {
    fn read(env: &Env, path: &Path) -> anyhow::Result<Self> {
        if matches!(path.try_exists(), Ok(false)) {
            bail!(
                "there is no such file. If the data directory is not mounted, mount it. If it is \
                 lost, or the node is new, run `hedgerow cluster join` with a token from another \
                 node. The first node of a new cluster gets its configuration and its certificate \
                 from `hedgerow cluster init`"
            );
        }
        let now = env.cluster_time().estimate;
        let (credential, certificate) = super::parse(&super::read(path)?, now)?;
        let CertificateSubject::Node(node) = certificate.subject else {
            bail!("it is a client's credential, not a node's");
        };
        let expiries = credential.authorities().iter();
        let expiries = expiries.filter_map(|authority| hedgerow_pki::expiry(authority).ok());
        Ok(Self {
            node,
            authority_expires: expiries.max(),
            credential: Arc::new(credential),
            certificate,
        })
    }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no panic under this lock")
}

fn deny_path(config: &TlsConfig) -> PathBuf {
    config.credential.with_added_extension("denied")
}

impl NodeTls {
    /// Reads the node's credential and its copy of the deny list.
    pub(crate) fn load(env: &Env, config: TlsConfig) -> anyhow::Result<Self> {
        let path = &config.credential;
        let context = || format!("tls.credential {}", path.display());
        let loaded = Loaded::read(env, path).with_context(context)?;
        let plaintext = match config.mode {
            TlsMode::Required => Plaintext::Refused,
            TlsMode::Permissive | TlsMode::Off => Plaintext::Allowed,
        };
        let tls = Tls::for_node(env, &loaded.credential, hedgerow_pki::identify, plaintext);
        let tls = tls.with_context(context)?;
        secret_file::warn_if_readable(env, path);
        let deny_path = deny_path(&config);
        let denied = deny_file::read(&deny_path).with_context(|| {
            let path = deny_path.display();
            format!("{path} cannot be read (if it is deleted, the node fetches it again)")
        })?;
        tls.set_deny_list(denied.clone());
        let (own, lifetime) = (hedgerow_pki::identify_host, hedgerow_pki::lifetime);
        let hosts = HostAcceptor::new(env, HostIdentifiers { own, lifetime });
        let outside = config.outside.read()?;
        (hosts.configure(&loaded.credential, &outside.pki()))
            .map_err(|it| anyhow::anyhow!("[tls]: {it}"))?;
        hosts.set_revoked(&denied.revoked);
        hosts.set_suspended(&denied.suspended);
        if let Some((_, key)) = &config.outside.server {
            secret_file::warn_if_readable(env, key);
        }
        env.set_host_tls(Arc::new(hosts.clone()));
        Ok(Self(Arc::new(Inner {
            env: env.clone(),
            config,
            tls,
            hosts,
            outside: Mutex::new(outside),
            loaded: Mutex::new(loaded),
            denied: Mutex::new(denied),
        })))
    }

    /// The `Env` to start the node with.
    pub(crate) fn env(&self) -> Env {
        self.0.tls.secure(&self.0.env)
    }

    /// Lets `node`, whose authority has this fingerprint, have peers if it requires TLS.
    pub(crate) fn allow_peers(&self, node: &Node, authority: [u8; 32]) {
        if self.0.config.mode == TlsMode::Required {
            let plain = self.0.env.clone();
            node.set_peer_dialer(Arc::new(TlsDialer { plain, authority }));
        }
    }

    /// The node that the certificate names.
    pub(crate) fn node(&self) -> NodeId {
        locked(&self.0.loaded).node
    }

    /// The credential file.
    pub(crate) fn path(&self) -> &Path {
        &self.0.config.credential
    }

    /// What its certificate states.
    pub(crate) fn certificate(&self) -> CertificateInfo {
        locked(&self.0.loaded).certificate.clone()
    }

    /// Reads the credential file again, and uses it for new connections.
    pub(crate) fn reload(&self) -> anyhow::Result<()> {
        self.reload_as(self.node())
    }

    /// As [`NodeTls::reload`], for a credential that names `node`. Only a node that does not listen
    /// yet may change its id.
    pub(crate) fn reload_as(&self, node: NodeId) -> anyhow::Result<()> {
        let context = || format!("tls.credential {}", self.path().display());
        let new = Loaded::read(&self.0.env, self.path()).with_context(context)?;
        let mut loaded = locked(&self.0.loaded);
        if new.node != node {
            let (found, own) = (new.node.0, node.0);
            bail!(
                "{}: it is for the node with the id {found:016x}, but this node's id is {own:016x}",
                context()
            );
        }
        self.0.tls.replace(&new.credential).with_context(context)?;
        if new.certificate != loaded.certificate {
            let outside = locked(&self.0.outside).pki();
            (self.0.hosts.configure(&new.credential, &outside))
                .map_err(anyhow::Error::msg)
                .with_context(context)?;
            let (env, until) = (&self.0.env, new.certificate.expires);
            event!(env, Info, "security", "new certificate, valid to {until}");
        }
        *loaded = new;
        Ok(())
    }

    pub(crate) fn revoked(&self) -> BTreeSet<u128> {
        locked(&self.0.denied).revoked.clone()
    }

    /// Refuses the certificates with these serial numbers, in place of those given before.
    pub(crate) fn set_revoked(&self, serials: BTreeSet<u128>) {
        self.0.hosts.set_revoked(&serials);
        self.change_denied(|list| list.revoked = serials);
    }

    /// Adds what the root says of a suspension to what the node knows.
    pub(crate) fn suspend(&self, suspended: &SuspendedCertificates) {
        self.change_denied(|list| {
            list.suspended.merge(suspended);
            self.0.hosts.set_suspended(&list.suspended);
        });
    }

    /// Admits hosts' certificates, by the rules of the cluster's feature `level`. Call it only after
    /// [`NodeTls::set_revoked`] has got the root's lists.
    pub(crate) fn admit_hosts(&self, level: u16) {
        self.0.hosts.open(level >= LEVEL_SAFE_DEFAULTS);
    }

    fn change_denied(&self, change: impl FnOnce(&mut DenyList)) {
        let mut denied = locked(&self.0.denied);
        change(&mut denied);
        self.0.tls.set_deny_list(denied.clone());
    }

    /// Follows the cluster's removed nodes and the credential file, and saves the deny list.
    async fn maintain(self, node: Node) {
        let env = &self.0.env;
        let mut saved = locked(&self.0.denied).clone();
        let (mut content, mut problem) = (None, None);
        loop {
            env.sleep(PERIOD).await;
            let state = node.groups().directory().view().state;
            // Removal is final, and the state is empty until the node has heard from the cluster.
            let removed = state.removed.iter().map(|tombstone| tombstone.node);
            self.change_denied(|list| list.removed.extend(removed));
            let this = self.clone();
            let files = env.blocking("tls-files", move || {
                this.save_denied(&mut saved);
                this.reload_if_changed(&mut content);
                this.reload_outside(&mut problem);
                (saved, content, problem)
            });
            (saved, content, problem) = files.await;
            self.publish(&node);
            node.update_security(|it| locked(&self.0.outside).publish(it, problem.as_deref()));
            let connected = self.0.hosts.expiries();
            node.update_security(|it| it.set_expiries("host", connected));
        }
    }

    fn save_denied(&self, saved: &mut DenyList) {
        let denied = locked(&self.0.denied).clone();
        let path = deny_path(&self.0.config);
        if denied != *saved
            && let Err(error) = deny_file::write(&path, &denied)
        {
            let (env, path) = (&self.0.env, path.display());
            event!(env, Warn, "security", "{path} cannot be written: {error}");
        }
        // Also after an error, which is logged once: the next change tries again.
        *saved = denied;
    }

    /// `content` is what the file held at the last call.
    fn reload_if_changed(&self, content: &mut Option<Vec<u8>>) {
        let current = super::read(self.path()).ok();
        if current != *content
            && let Err(error) = self.reload()
        {
            let env = &self.0.env;
            event!(env, Warn, "security", "keeping the certificate: {error:#}");
        }
        *content = current;
    }

    /// Follows the files of an outside authority. `problem` is the last one that was logged.
    fn reload_outside(&self, problem: &mut Option<String>) {
        let reloaded = self.0.config.outside.read().and_then(|new| {
            let (loaded, mut present) = (locked(&self.0.loaded), locked(&self.0.outside));
            if new != *present {
                (self.0.hosts.configure(&loaded.credential, &new.pki()))
                    .map_err(anyhow::Error::msg)?;
                event!(
                    self.0.env,
                    Info,
                    "security",
                    "read the changed files of [tls]"
                );
                *present = new;
            }
            Ok(())
        });
        let new = reloaded.err().map(|error| format!("{error:#}"));
        if let Some(text) = new.as_ref().filter(|_| new != *problem) {
            event!(
                self.0.env,
                Warn,
                "security",
                "keeping the gateways' former TLS: {text}"
            );
        }
        *problem = new;
    }

    fn publish(&self, node: &Node) {
        let loaded = locked(&self.0.loaded);
        node.update_security(|report| {
            report.mode = self.0.config.mode;
            report.certificate_expires = Some(loaded.certificate.expires);
            report.authority_expires = loaded.authority_expires;
        });
    }
}

/// Refuses to start a node whose file at `path` has left TLS out, which is its `problem`.
pub(crate) fn check_choice(path: &Path, problem: Option<&str>) -> anyhow::Result<()> {
    let Some(problem) = problem else {
        return Ok(());
    };
    bail!(
        "{}: {problem}\n\
         For a new cluster, let `hedgerow cluster init` write the file. To join a cluster that has \
         TLS, run `hedgerow cluster join`.\n\
         To run without TLS, add the lines `[tls]` and `mode = \"off\"` at the end of the file. \
         Whoever reaches the RPC port is then an administrator, until you run `hedgerow cluster \
         secure`.",
        path.display()
    )
}

/// Makes a node that has started report its security, warns if anyone can reach it, also at its
/// address `advertise`, and keeps its `tls` current.
pub(crate) fn report(node: &Node, tls: Option<&NodeTls>, advertise: &str) {
    let (env, address) = (node.env(), node.rpc_address());
    let exposed = !(is_loopback(&address) && is_loopback(advertise));
    if let Some(tls) = tls {
        tls.publish(node);
        env.spawn("tls-maintenance", tls.clone().maintain(node.clone()));
    }
    node.update_security(|report| report.exposed = exposed);
    let remedy = match tls.map_or(TlsMode::Off, |tls| tls.0.config.mode) {
        TlsMode::Off if exposed => "see `hedgerow cluster secure --help`",
        TlsMode::Permissive if exposed => "set tls.mode to \"required\" once every node has TLS",
        _ => return,
    };
    event!(
        env,
        Warn,
        "security",
        "RPC at {address} accepts plaintext connections without TLS, so anyone who reaches it can \
         read or delete every disk: {remedy}"
    );
}
