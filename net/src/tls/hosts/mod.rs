//! [`HostAcceptor`]: TLS 1.3 between hosts and a node's gateways.
//!
//! Invariants: handshakes are bounded in time, size and number; no certificate opens a stream before
//! the node has read the revocations; a stream ends when its certificate is revoked or its authority
//! is withdrawn, and at no renewal or expiry. Sessions are never resumed, so every connection shows
//! its certificate.

mod revocable;
mod trust;

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::{
    BoxFuture, Env, Gate, GateLimits, HostProtocol, HostSecurity, HostTls, Latch, NetworkError,
    RefusedCertificate, Stream, SuspendedCertificates, WallTime,
};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::NoServerSessionStorage;
use rustls::version::TLS13;
use rustls::{Connection, ServerConfig, ServerConnection};

use self::revocable::Ticket;
pub use self::trust::{HostIdentifiers, OutsideVerifier};
use self::trust::{Rules, Trust};
use super::{Credential, NO_PANIC, config, handshake, stream};

/// Handshakes in progress. One more ends another, so idle connections cannot lock others out.
const HANDSHAKES_MAX: usize = 256;
/// Linux starts a process for each handshake, and gives it 20 s.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a host waits for a starting node to read the revocations; within the former.
const OPENING_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a refused host has to read the alert.
const ALERT_TIME: Duration = Duration::from_secs(1);
/// RFC 9289 7.2.
const RPC_PROTOCOL: &[u8] = b"sunrpc";
/// rustls changes its key after 2^24 records, and Linux before 6.14 cannot follow that. So an NFS
/// connection is closed a little earlier, and its host connects again.
const NFS_RECORDS_MAX: u64 = (1 << 24) - (1 << 16);

/// The parts of another authority's infrastructure that a node uses.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct OutsidePki {
    /// Authorities whose certificates name hosts too.
    pub authorities: Option<Arc<dyn OutsideVerifier>>,
    /// The certificate with its chain, and the key, that gateways show in place of the node's; in PEM.
    pub server: Option<(String, String)>,
}

/// The TLS of a node's gateways, which can change while it runs. Clones share it.
#[derive(Clone)]
pub struct HostAcceptor(Arc<Shared>);

struct Shared {
    env: Env,
    identifiers: HostIdentifiers,
    rules: Arc<Rules>,
    /// Set once `rules` are those of the root group.
    opened: Latch<()>,
    handshakes: Gate,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    configs: Option<Arc<Configs>>,
    open: Vec<Weak<Ticket>>,
}

struct Configs {
    trust: Arc<Trust>,
    nbd: Arc<ServerConfig>,
    nfs: Arc<ServerConfig>,
}

fn untrusted(reason: &str) -> NetworkError {
    let reason = reason.to_owned();
    NetworkError::Untrusted { reason }
}

/// The chain and the key that gateways show.
fn identity(
    credential: &Credential,
    outside: &OutsidePki,
) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), String> {
    let Some((chain, key)) = &outside.server else {
        return Ok((credential.chain(), credential.key().clone_key()));
    };
    let chain = CertificateDer::pem_slice_iter(chain.as_bytes()).collect::<Result<Vec<_>, _>>();
    let chain = chain.ok().filter(|chain| !chain.is_empty());
    // The parser's errors quote lines, which may be the key's.
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).ok();
    Ok((
        chain.ok_or("the gateways' certificate: the file has none")?,
        key.ok_or("the gateways' key: the file has no unencrypted private key")?,
    ))
}

impl HostAcceptor {
    /// It refuses every host until [`HostAcceptor::configure`] has succeeded, and admits no
    /// certificate before [`HostAcceptor::open`].
    #[must_use]
    pub fn new(env: &Env, identifiers: HostIdentifiers) -> Self {
        Self(Arc::new(Shared {
            env: env.clone(),
            identifiers,
            rules: Arc::default(),
            opened: Latch::new(),
            handshakes: Gate::new(GateLimits::total(HANDSHAKES_MAX)),
            state: Mutex::default(),
        }))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().expect(NO_PANIC)
    }

    fn open_streams(&self) -> Vec<Arc<Ticket>> {
        self.state().open.iter().filter_map(Weak::upgrade).collect()
    }

    /// Uses the node's `credential` and `outside` from now on, and ends the streams whose outside
    /// certificates those no longer admit. That takes a signature check for each.
    ///
    /// # Errors
    /// What is wrong. The former settings stay in use.
    pub fn configure(&self, credential: &Credential, outside: &OutsidePki) -> Result<(), String> {
        let trust = Arc::new(Trust {
            env: self.0.env.clone(),
            identifiers: self.0.identifiers,
            own: trust::verifier(credential.authorities())?,
            outside: outside.authorities.clone(),
            rules: Arc::clone(&self.0.rules),
        });
        let (chain, key) = identity(credential, outside)?;
        let mut nbd = ServerConfig::builder_with_provider(config::provider())
            .with_protocol_versions(&[&TLS13])
            .expect("the provider has suites of TLS 1.3")
            .with_client_cert_verifier(trust.clone())
            .with_single_cert(chain, key)
            .map_err(|error| {
                format!(
                    "the gateways' first certificate {}",
                    config::problem(&error)
                )
            })?;
        nbd.session_storage = Arc::new(NoServerSessionStorage {});
        nbd.send_tls13_tickets = 0;
        // Hosts prefer AES-256, which costs the node more.
        nbd.ignore_client_order = true;
        let mut nfs = nbd.clone();
        nfs.alpn_protocols = vec![RPC_PROTOCOL.to_vec()];
        self.state().configs = Some(Arc::new(Configs {
            trust,
            nbd: Arc::new(nbd),
            nfs: Arc::new(nfs),
        }));
        self.end_untrusted();
        Ok(())
    }

    /// Admits certificates from now on: the node has given the root group's revocations to
    /// [`HostAcceptor::set_revoked`]. Once `is_strict` is set it stays so, and ends the streams that
    /// fail the [strict checks](OutsideVerifier::verify).
    pub fn open(&self, is_strict: bool) {
        if is_strict && !self.0.rules.is_strict.swap(true, Ordering::SeqCst) {
            self.end_untrusted();
        }
        self.0.opened.set(());
    }

    fn trust(&self) -> Option<Arc<Trust>> {
        Some(Arc::clone(&self.state().configs.as_ref()?.trust))
    }

    fn end_untrusted(&self) {
        let Some(trust) = self.trust() else { return };
        for ticket in self.open_streams() {
            if !trust.keeps(&ticket) {
                (ticket.ended).set("the host's certificate is no longer trusted");
            }
        }
    }

    /// Refuses the certificates of the cluster's authority that have these serial numbers, in place
    /// of those given before, and ends their streams.
    pub fn set_revoked(&self, serials: &BTreeSet<u128>) {
        (self.0.rules.revoked.write().expect(NO_PANIC)).clone_from(serials);
        for ticket in self.open_streams() {
            if ticket.serial.is_some_and(|it| serials.contains(&it)) {
                ticket.ended.set("the host's certificate was revoked");
            }
        }
    }

    /// Refuses these certificates of the cluster's authority. A node learns of a suspension before
    /// [`HostAcceptor::open`], so no stream has to end.
    pub fn set_suspended(&self, suspended: &SuspendedCertificates) {
        (self.0.rules.suspended.write().expect(NO_PANIC)).clone_from(suspended);
    }

    /// For each open stream with a certificate: when its host could no longer connect again, and
    /// the host's name.
    #[must_use]
    pub fn expiries(&self) -> Vec<(WallTime, String)> {
        let open = self.open_streams();
        open.iter().filter_map(|it| it.expiry.clone()).collect()
    }

    /// Checks the certificate of a finished handshake once more, under the lock that a revocation
    /// takes to find the stream.
    fn register(
        &self,
        connection: &Connection,
        address: String,
        protocol: HostProtocol,
    ) -> Result<(Arc<Ticket>, HostSecurity), NetworkError> {
        let chain = connection.peer_certificates().unwrap_or_default().to_vec();
        let mut state = self.state();
        let trust = &state.configs.as_ref().expect("it had them before").trust;
        let verified = trust.now();
        let admitted = (chain.split_first()).map(|(own, rest)| trust.admit(own, rest, verified));
        let (security, serial) = match admitted.transpose() {
            Ok(Some((host, serial))) => (HostSecurity::Certified(Arc::new(host)), serial),
            Ok(None) => (HostSecurity::Encrypted, None),
            Err(error) => return Err(stream::broken(&error)),
        };
        let expiry = match &security {
            HostSecurity::Certified(host) => {
                (trust.expiry(&chain, serial.is_some())).map(|time| (time, host.name.clone()))
            }
            _ => None,
        };
        let ended = Latch::new();
        let ticket = Arc::new(Ticket {
            address,
            protocol,
            chain,
            serial,
            verified,
            expiry,
            ended,
        });
        state.open.retain(|it| it.strong_count() > 0);
        state.open.push(Arc::downgrade(&ticket));
        Ok((ticket, security))
    }

    async fn secure(
        &self,
        mut plain: Stream,
        protocol: HostProtocol,
        configs: &Configs,
    ) -> Result<(Stream, HostSecurity), NetworkError> {
        let (config, records_max) = match protocol {
            HostProtocol::Nfs => (&configs.nfs, NFS_RECORDS_MAX),
            _ => (&configs.nbd, u64::MAX),
        };
        let connection = ServerConnection::new(Arc::clone(config));
        let mut connection = Connection::from(connection.map_err(|it| stream::broken(&it))?);
        let rest = match handshake::complete(&mut connection, &mut plain, Bytes::new()).await {
            Ok(rest) => rest,
            Err(error) => {
                let _closed_or_overdue = self
                    .0
                    .env
                    .timeout(ALERT_TIME, handshake::drain(plain))
                    .await;
                return Err(error);
            }
        };
        // After the handshake, so that the host sees a slow server rather than a failed handshake.
        if connection.peer_certificates().is_some() {
            let opened = self.0.env.timeout(OPENING_TIMEOUT, self.0.opened.wait());
            let unread = |_| untrusted("this node has not yet read the revoked certificates");
            opened.await.map_err(unread)?;
        }
        let (ticket, security) =
            self.register(&connection, plain.peer_address.clone(), protocol)?;
        let secured = stream::encrypted_for_host(plain, connection, rest);
        Ok((revocable::guarded(secured, &ticket, records_max), security))
    }
}

impl HostTls for HostAcceptor {
    fn accept(
        &self,
        env: &Env,
        stream: Stream,
        protocol: HostProtocol,
    ) -> BoxFuture<'static, Result<(Stream, HostSecurity), NetworkError>> {
        let (this, env) = (self.clone(), env.clone());
        Box::pin(async move {
            let slot = this.0.handshakes.admit(stream.peer_ip());
            let slot = slot.map_err(|full| untrusted(&full.to_string()))?;
            let configs = this.state().configs.clone();
            let configs = configs.ok_or_else(|| untrusted("this node has no certificate"))?;
            let securing = env.timeout(HANDSHAKE_TIMEOUT, this.secure(stream, protocol, &configs));
            let secured = slot.unless_displaced(securing).await;
            let secured = secured.ok_or_else(|| untrusted("too many others began after it"))?;
            secured.map_err(|_| untrusted("it timed out"))?
        })
    }

    fn refused_certificates(&self) -> Vec<RefusedCertificate> {
        let trust = self.trust();
        let refused = |ticket: Arc<Ticket>| {
            Some(RefusedCertificate {
                reason: trust.as_ref()?.objection(&ticket)?,
                address: ticket.address.clone(),
                protocol: ticket.protocol,
            })
        };
        self.open_streams()
            .into_iter()
            .filter_map(refused)
            .collect()
    }
}
