//! [`Server`]: one NFS server, and how the ports of its MOUNT and NLM programs are found.
//!
//! Invariant: the portmapper is asked only for a program that the NFS port lacks, and is believed
//! only if it lists that NFS port. Otherwise it describes another server on the same host.

use std::time::Duration;

use hedgerow_env::Env;
use hedgerow_nfs::client::Transport;
use hedgerow_nfs::rpc::{User, program};
use hedgerow_nfs::xdr::Encoder;

use super::NfsUrl;
use super::failed::Failed;

const PORTMAPPER_PORT: u16 = 111;
const GETPORT: (u32, u32, u32) = (program::PORTMAP, 2, 3);
const IPPROTO_TCP: u32 = 6;
/// For a call that does no work. A firewall may drop what is sent to a program's port.
const PING_TIMEOUT: Duration = Duration::from_secs(10);

/// A program and its version.
pub(super) type Program = (u32, u32);
pub(super) const NFS3: Program = (program::NFS, 3);
pub(super) const NFS4: Program = (program::NFS, 4);
pub(super) const MOUNT: Program = (program::MOUNT, 3);
pub(super) const NLM: Program = (program::NLM, 4);

#[derive(Clone)]
pub(super) struct Server {
    pub(super) env: Env,
    pub(super) url: NfsUrl,
    /// What the history calls it.
    pub(super) name: String,
    pub(super) user: User,
    /// Whether it is held only to what the protocols promise, and not to what Hedgerow does.
    pub(super) is_foreign: bool,
}

impl Server {
    /// A connection to the NFS port, which is opened at its first call.
    pub(super) fn transport(&self) -> Transport {
        self.transport_to(self.url.port)
    }

    fn transport_to(&self, port: u16) -> Transport {
        // All hosts have one IP address, so their transaction ids must be far apart.
        let first_xid = u32::from_le_bytes(self.random());
        let mut transport =
            Transport::new(&self.env, &format!("{}:{port}", self.url.host), first_xid);
        transport.user = Some(self.user.clone());
        transport
    }

    pub(super) fn random<const N: usize>(&self) -> [u8; N] {
        self.env.secret(N).try_into().expect("as many as asked for")
    }

    /// A connection to the NFS port, on which `program` has answered.
    pub(super) async fn ping(&self, program: Program) -> Result<Transport, Failed> {
        self.ping_at(self.url.port, program).await
    }

    async fn ping_at(&self, port: u16, (number, version): Program) -> Result<Transport, Failed> {
        let mut transport = self.transport_to(port);
        let usual = std::mem::replace(&mut transport.timeout, PING_TIMEOUT);
        transport.call((number, version, 0), Encoder::new()).await?;
        transport.timeout = usual;
        Ok(transport)
    }

    /// A connection to MOUNT or NLM. Their ports may change whenever the server restarts.
    pub(super) async fn locate(&self, program: Program) -> Result<Transport, Failed> {
        if let Some(port) = self.url.mount_port.filter(|_| program == MOUNT) {
            return self.ping_at(port, program).await;
        }
        let rejection = match self.ping(program).await {
            Err(rejection @ Failed::Rejected(_)) => rejection,
            other => return other,
        };
        let mut portmapper = self.transport_to(PORTMAPPER_PORT);
        portmapper.timeout = PING_TIMEOUT;
        if port_of(&mut portmapper, NFS3).await? != Some(self.url.port) {
            return Err(rejection);
        }
        let port = port_of(&mut portmapper, program).await?.ok_or(rejection)?;
        self.ping_at(port, program).await
    }
}

/// RFC 1833 3.2.
async fn port_of(
    portmapper: &mut Transport,
    (number, version): Program,
) -> Result<Option<u16>, Failed> {
    let mut mapping = Encoder::new();
    mapping.u32(number).u32(version).u32(IPPROTO_TCP).u32(0);
    let port = portmapper.call(GETPORT, mapping).await?.u32()?;
    Ok(u16::try_from(port).ok().filter(|port| *port > 0))
}
