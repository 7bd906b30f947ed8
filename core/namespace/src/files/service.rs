//! [`ShareService`]: how a gateway finds shares and their exports on its node.

use std::net::IpAddr;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use hedgerow_env::{BoxFuture, HostSecurity, NodeId, TenantId, VirtualDiskId};
use hedgerow_protocol::TlsDemand;

use super::{FileError, FileHandle, FileSystem};

type Answer<T> = BoxFuture<'static, Result<T, FileError>>;

/// A node. Every answer comes within a bounded time, and its future may be dropped at any point.
/// Look-ups are cached for a second or two, so a gateway may ask for every request.
pub trait ShareService: Send + Sync {
    /// All shares, by name.
    fn shares(&self) -> Answer<Vec<Arc<Share>>>;

    /// The share of this name, or [`FileError::NotFound`].
    fn find(&self, name: &str) -> Answer<Arc<Share>>;

    /// The share with this disk, or [`FileError::Stale`]. It attaches nothing.
    fn share(&self, id: VirtualDiskId) -> Answer<Arc<Share>>;

    /// As [`ShareService::share`], for the share of `file`. It is also [`FileError::Stale`] if the
    /// handle is known to predate a revert, so that such a client takes the share from no node.
    fn share_of(&self, file: FileHandle) -> Answer<Arc<Share>> {
        self.share(file.share)
    }

    /// The handle with which to mount a share that [`ShareService::find`] has just returned. It
    /// attaches nothing.
    fn root(&self, id: VirtualDiskId) -> Answer<FileHandle> {
        Box::pin(std::future::ready(Ok(FileHandle::root(id))))
    }

    /// The share's file system, which this node attaches if need be. [`FileError::Unavailable`]
    /// while another node holds it; [`FileError::Stale`] if there is no such share.
    fn open(&self, id: VirtualDiskId) -> Answer<FileSystem>;

    /// As [`ShareService::open`], but a share that another gateway serves is left there.
    fn route(&self, id: VirtualDiskId) -> Answer<Route> {
        let opening = self.open(id);
        Box::pin(async move { opening.await.map(Route::Here) })
    }

    /// Has the [`ForwardedService`] of `holder` answer `request`, at most once and only under that
    /// attachment. After [`FileError::Unavailable`] it was not executed. After
    /// [`FileError::Unknown`] it may have been, but no later request to that attachment precedes it.
    fn forward(&self, _holder: RemoteHolder, _request: Forwarded) -> Answer<Forwarded> {
        let error = FileError::Unavailable("this node forwards no requests".into());
        Box::pin(std::future::ready(Err(error)))
    }

    /// Has `service` answer what other nodes forward to this one.
    fn serve_forwarded(&self, _service: Weak<dyn ForwardedService>) {}

    /// Whether the cluster is at feature level 25, so that every holder takes a forwarded call with
    /// its client's source port.
    fn forwards_ports(&self) -> bool {
        true
    }

    /// Names the gateway across its restarts. The members of a pair have the same. Never 0.
    fn gateway_id(&self) -> u64 {
        1
    }

    /// Rises whenever the gateway stops being the active member of its pair.
    fn tenure(&self) -> u64 {
        0
    }

    /// What has become of the gateway `former`, for a `client` that now calls through `present`.
    fn former_gateway(
        &self,
        _former: u64,
        _present: u64,
        _client: IpAddr,
    ) -> BoxFuture<'static, FormerGateway> {
        Box::pin(std::future::ready(FormerGateway::InUse))
    }
}

/// A gateway through which a client has taken a lock, seen from another that the client calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum FormerGateway {
    /// The client may still have a mount through it.
    InUse,
    /// It is down, or has not heard from the client since its restart.
    Left,
    /// The other gateway is the same node under a new id.
    Replaced,
}

/// Where the requests for a share are executed.
#[derive(Clone)]
pub enum Route {
    /// At this node.
    Here(FileSystem),
    /// At another one.
    Away(RemoteHolder),
}

/// One attachment of a share at another node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RemoteHolder {
    /// The share.
    pub share: VirtualDiskId,
    /// Its holder.
    pub node: NodeId,
    /// Its [`FileSystem::attachment`].
    pub attachment: u64,
}

/// A request or a reply between two gateways. Only they read it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Forwarded {
    /// The small part.
    pub head: Bytes,
    /// The part that is sent without a copy.
    pub payload: Bytes,
}

/// The gateway of a share's holder.
pub trait ForwardedService: Send + Sync {
    /// Answers `request` from `files`. The future is run to its end.
    fn serve(self: Arc<Self>, files: FileSystem, request: Forwarded) -> Answer<Forwarded>;

    /// Whether `client` may have connected since the gateway started.
    fn has_served(&self, _client: IpAddr) -> bool {
        true
    }

    /// Up to `limit` locks of `share`. `None` if only its records have any.
    fn locks(&self, _share: VirtualDiskId, _limit: usize) -> Option<Vec<super::ShareLock>> {
        None
    }
}

/// A share, as a gateway needs to know it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Share {
    /// Its disk.
    pub id: VirtualDiskId,
    /// Its disk's name. Clients mount `/NAME`.
    pub name: String,
    /// Who may mount it; nobody if there is none.
    pub exports: Vec<Export>,
    /// What those exports demand of a connection.
    pub tls: ShareTls,
    /// Whether it has a speed limit.
    pub is_limited: bool,
}

/// What the exports of a share demand of a connection.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShareTls {
    /// The share's tenant.
    pub owner: TenantId,
    /// The demand of each export, by its position; none where the list has ended.
    pub demands: Vec<TlsDemand>,
}

impl Share {
    /// As [`Share::export_over`], for a connection without TLS.
    #[must_use]
    pub fn export_for(&self, client: IpAddr) -> Option<&Export> {
        self.export_over(client, &HostSecurity::Plaintext)
    }

    /// The export with the longest prefix that covers `client`; of several, the first. `None` if
    /// that one demands more than `security`, whatever wider exports allow.
    #[must_use]
    pub fn export_over(&self, client: IpAddr, security: &HostSecurity) -> Option<&Export> {
        let covering = (self.exports.iter().enumerate()).filter(|(_, it)| it.covers(client));
        let (position, export) =
            covering.min_by_key(|(_, export)| std::cmp::Reverse(export.prefix_bits))?;
        let demand = self.tls.demands.get(position);
        (demand.is_none_or(|it| it.admits(security, self.tls.owner))).then_some(export)
    }
}

/// What the clients in one range of addresses may do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Export {
    /// An address of the range.
    pub network: IpAddr,
    /// How many of its leading bits count. With 0 it covers both IPv4 and IPv6.
    pub prefix_bits: u8,
    /// They change nothing.
    pub is_read_only: bool,
    /// They must call from a source port below 1024.
    pub is_secure: bool,
    /// Which of their users become the anonymous one.
    pub squash: Squash,
    /// The anonymous user.
    pub anonymous_uid: u32,
    /// The anonymous group.
    pub anonymous_gid: u32,
}

impl Export {
    /// Read and write access for every address, without squashing.
    pub const EVERYONE: Self = Self {
        network: IpAddr::V4(std::net::Ipv4Addr::UNSPECIFIED),
        prefix_bits: 0,
        is_read_only: false,
        is_secure: false,
        squash: Squash::None,
        anonymous_uid: 65_534,
        anonymous_gid: 65_534,
    };

    /// Whether `client` is in the range. An IPv4-mapped address counts as IPv4.
    #[must_use]
    pub fn covers(&self, client: IpAddr) -> bool {
        let common_bits = match (self.network, client.to_canonical()) {
            (IpAddr::V4(own), IpAddr::V4(its)) => (own.to_bits() ^ its.to_bits()).leading_zeros(),
            (IpAddr::V6(own), IpAddr::V6(its)) => (own.to_bits() ^ its.to_bits()).leading_zeros(),
            _ => 0,
        };
        common_bits >= self.prefix_bits.into()
    }
}

/// Which users of an export become the anonymous one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Squash {
    /// Nobody.
    None,
    /// User 0 and group 0.
    Root,
    /// Everybody.
    All,
}
