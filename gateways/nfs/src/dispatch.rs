//! [`Dispatcher`]: hands a call to its program. Every program answers at every port of the server.

use std::sync::Arc;

use hedgerow_env::{Account, Env};
use hedgerow_namespace::files::ShareService;

use crate::metrics::Metrics;
use crate::peers::Peers;
use crate::portmap::Ports;
use crate::rpc::{Call, Peer, RECORD_BYTES_MAX, Rejection, program};
use crate::xdr::{Encoder, XdrError};
use crate::{mount, nlm, v3, v4};

/// Enough for any reply without file data or a list; the longest holds a symbolic link's target.
pub(crate) const SMALL_REPLY_BYTES: usize = 8 << 10;

/// Why a call has no results.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Failure {
    /// Answer with this error.
    Rejected(Rejection),
    /// Close the connection without a reply, so that the client sends the same call again.
    Disconnect,
}

impl From<Rejection> for Failure {
    fn from(rejection: Rejection) -> Self {
        Self::Rejected(rejection)
    }
}

impl From<XdrError> for Failure {
    fn from(error: XdrError) -> Self {
        Self::Rejected(error.into())
    }
}

/// The programs of one server.
pub(crate) struct Dispatcher {
    pub(crate) metrics: Metrics,
    pub(crate) peers: Arc<Peers>,
    pub(crate) shares: Arc<dyn ShareService>,
    /// Pays for the replies to forwarded calls.
    pub(crate) account: Account,
    /// The same for shares with a speed limit.
    pub(crate) limited_account: Account,
    nlm: nlm::Server,
    ports: Ports,
    mount: mount::Server,
    v3: v3::Server,
    pub(crate) v4: Arc<v4::Server>,
}

impl Dispatcher {
    /// It answers forwarded calls from now on.
    pub(crate) fn new(
        env: &Env,
        shares: Arc<dyn ShareService>,
        nfs: u16,
        portmapper: u16,
    ) -> Arc<Self> {
        let peers = Arc::<Peers>::default();
        let v4 = v4::Server::new(env, Arc::clone(&shares));
        let nlm = nlm::Server::new(env, Arc::clone(&shares), Arc::clone(&v4));
        let limited_account = env.client_memory().account_for_peers();
        limited_account.set_limited(true);
        let this = Arc::new(Self {
            limited_account,
            metrics: Metrics::new(env),
            peers: Arc::clone(&peers),
            account: env.client_memory().account_for_peers(),
            ports: Ports { nfs, portmapper },
            mount: mount::Server::new(env, Arc::clone(&shares), peers, Arc::clone(&nlm.remounts)),
            nlm,
            v3: v3::Server::new(env, Arc::clone(&shares)),
            v4,
            shares,
        });
        (this.shares).serve_forwarded(Arc::<Self>::downgrade(&this));
        this
    }

    /// The memory to reserve for the reply to `call`.
    pub(crate) fn reply_bytes(&self, call: &Call) -> usize {
        let bytes = match (call.program, call.version, call.procedure) {
            (program::NFS, 3, _) => v3::reply_bytes(call),
            (program::NFS, 4, 1) => v4::reply_bytes(call),
            (program::MOUNT, 3, mount::DUMP | mount::EXPORT) => RECORD_BYTES_MAX,
            _ => 0,
        };
        bytes.clamp(SMALL_REPLY_BYTES, RECORD_BYTES_MAX)
    }

    /// Runs `call`, and appends its results to `output`, which has the reply's header.
    /// `reply_bytes_max` is below [`Dispatcher::reply_bytes`] only if the call itself is large.
    pub(crate) async fn call(
        &self,
        peer: &Peer,
        call: &Call,
        reply_bytes_max: usize,
        output: &mut Encoder,
    ) -> Result<(), Failure> {
        match (call.program, call.version, call.procedure) {
            (program::NFS, 3 | 4, 0) => Ok(()),
            (program::NFS, 3, _) => self.v3.call(peer, call, reply_bytes_max, output).await,
            (program::NFS, 4, 1) => {
                Box::pin(self.v4.compound(peer, call, reply_bytes_max, output)).await
            }
            (program::NFS, 4, _) => Err(Rejection::ProcedureUnavailable.into()),
            (program::NFS, ..) => Err(Rejection::ProgramMismatch(3, 4).into()),
            (program::MOUNT, 3, _) => {
                Ok(Box::pin(self.mount.call(peer, call, reply_bytes_max, output)).await?)
            }
            (program::MOUNT, ..) => Err(Rejection::ProgramMismatch(3, 3).into()),
            (program::PORTMAP, 2..=4, _) => Ok(self.ports.call(peer, call, output)?),
            (program::PORTMAP, ..) => Err(Rejection::ProgramMismatch(2, 4).into()),
            (program::NLM, 4, _) => Box::pin(self.nlm.call(peer, call, output)).await,
            (program::NLM, ..) => Err(Rejection::ProgramMismatch(4, 4).into()),
            _ => Err(Rejection::ProgramUnavailable.into()),
        }
    }

    /// The connection has ended, and so have its calls.
    pub(crate) fn disconnected(&self, peer: &Peer) {
        self.peers.remove(peer);
    }
}
