//! [`ShareService`]: how a gateway finds shares and their exports on its node.

use std::net::IpAddr;
use std::sync::Arc;

use hedgerow_env::{BoxFuture, VirtualDiskId};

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
}

impl Share {
    /// The export with the longest prefix that covers `client`; of several, the first.
    #[must_use]
    pub fn export_for(&self, client: IpAddr) -> Option<&Export> {
        let covering = self.exports.iter().filter(|export| export.covers(client));
        covering.min_by_key(|export| std::cmp::Reverse(export.prefix_bits))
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
