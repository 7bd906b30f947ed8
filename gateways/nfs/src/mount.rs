//! MOUNT version 3 (RFC 1813, appendix I).
//!
//! Invariant: lists show a client only the shares that it may mount.
//! Does not: grant access. The list of mounts is advisory, and is lost when the node restarts.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard};

use hedgerow_env::{Env, VirtualDiskId};
use hedgerow_namespace::files::{Export, FileError, FileKind, Route, Share, ShareService};

use crate::dispatch::SMALL_REPLY_BYTES;
use crate::exports::admit;
use crate::forward::{forward, route};
use crate::nlm::Remounts;
use crate::peers::Peers;
use crate::rpc::{AUTH_SYS, Call, Peer, Rejection};
use crate::v3::Status;
use crate::wait::Wait;
use crate::xdr::{Decoder, Encoder};

pub(crate) const MNT: u32 = 1;
pub(crate) const DUMP: u32 = 2;
pub(crate) const UMNT: u32 = 3;
pub(crate) const UMNTALL: u32 = 4;
pub(crate) const EXPORT: u32 = 5;

/// MNTPATHLEN.
pub(crate) const PATH_BYTES_MAX: usize = 1024;
/// Clients need not unmount, so further mounts are not listed.
const MOUNTS_MAX: usize = 4096;
/// More than one entry of a list takes.
const ENTRY_BYTES_MAX: usize = 2 * PATH_BYTES_MAX;

pub(crate) struct Server {
    env: Env,
    shares: Arc<dyn ShareService>,
    peers: Arc<Peers>,
    remounts: Arc<Remounts>,
    mounts: Mutex<BTreeSet<(IpAddr, VirtualDiskId)>>,
}

impl Server {
    pub(crate) fn new(
        env: &Env,
        shares: Arc<dyn ShareService>,
        peers: Arc<Peers>,
        remounts: Arc<Remounts>,
    ) -> Self {
        Self {
            env: env.clone(),
            shares,
            peers,
            remounts,
            mounts: Mutex::default(),
        }
    }

    pub(crate) async fn call(
        &self,
        peer: &Peer,
        call: &Call,
        reply_bytes_max: usize,
        output: &mut Encoder,
    ) -> Result<(), Rejection> {
        let path = || Decoder::new(call.arguments.clone()).opaque(PATH_BYTES_MAX);
        match call.procedure {
            0 => {}
            MNT => self.mount(peer, call, &path()?, output).await,
            UMNT => {
                if let Ok(share) = self.share_of(&path()?).await {
                    self.mounts().remove(&(peer.address, share.id));
                    self.peers.unmounted(peer.address, Some(share.id));
                }
            }
            UMNTALL => {
                self.mounts().retain(|(host, _)| *host != peer.address);
                self.peers.unmounted(peer.address, None);
            }
            DUMP | EXPORT => {
                let wait = Wait::new(&self.env, peer);
                let shares = wait.retry(|| self.shares.shares()).await;
                let shares = shares.map_err(|_| Rejection::SystemError)?;
                let bytes_max = reply_bytes_max - ENTRY_BYTES_MAX;
                match call.procedure {
                    DUMP => self.list_mounts(&shares, peer.address, bytes_max, output),
                    _ => list_exports(&shares, peer.address, bytes_max, output),
                }
                output.bool(false);
            }
            _ => return Err(Rejection::ProcedureUnavailable),
        }
        Ok(())
    }

    fn mounts(&self) -> MutexGuard<'_, BTreeSet<(IpAddr, VirtualDiskId)>> {
        self.mounts.lock().expect("no panic under this lock")
    }

    async fn mount(&self, peer: &Peer, call: &Call, path: &[u8], output: &mut Encoder) {
        let wait = Wait::new(&self.env, peer);
        let status = match wait.retry(|| self.resolve(peer, call, path)).await {
            Ok((share, results)) => {
                let is_mounted = results.clone().u32() == Ok(Status::Ok as u32);
                if is_mounted && !peer.is_forwarded() {
                    self.remounts.report(peer, share);
                    let mut mounts = self.mounts();
                    if mounts.len() < MOUNTS_MAX {
                        mounts.insert((peer.address, share));
                    }
                }
                output.fixed(&results.rest());
                return;
            }
            // MOUNT has a subset of the statuses of NFS, with the same numbers.
            Err(FileError::NotFound | FileError::Stale | FileError::BadName) => Status::NoEntry,
            Err(FileError::AccessDenied) => Status::Access,
            Err(FileError::NotDirectory) => Status::NotDirectory,
            Err(FileError::NameTooLong) => Status::NameTooLong,
            Err(FileError::Damaged(_)) => Status::Io,
            Err(_) => Status::ServerFault,
        };
        output.u32(status as u32);
    }

    /// A path may name a directory within a share. Symbolic links are not followed. Returns the
    /// share and the results.
    async fn resolve(
        &self,
        peer: &Peer,
        call: &Call,
        path: &[u8],
    ) -> Result<(VirtualDiskId, Decoder), FileError> {
        let share = self.share_of(path).await?;
        let caller = admit(&share, peer, call.user.as_ref())?.caller;
        let mut directory = self.shares.root(share.id).await?;
        for name in components(path).into_iter().skip(1) {
            let files = match route(&*self.shares, peer, share.id).await? {
                Route::Here(files) => files,
                Route::Away(holder) => {
                    let (to, context) = ((&*self.shares, holder), Encoder::default());
                    let answer = forward(to, (peer, call), SMALL_REPLY_BYTES, context).await?;
                    return Ok((share.id, answer.results()));
                }
            };
            let found = files.lookup(&caller, directory, name).await?.file;
            if found.kind != FileKind::Directory {
                return Err(FileError::NotDirectory);
            }
            directory = found.handle;
        }
        let mut results = Encoder::new();
        results.u32(Status::Ok as u32).opaque(&directory.to_bytes());
        results.count(1).u32(AUTH_SYS);
        Ok((share.id, Decoder::new(results.into_bytes())))
    }

    async fn share_of(&self, path: &[u8]) -> Result<Arc<Share>, FileError> {
        let name = components(path)
            .first()
            .and_then(|name| str::from_utf8(name).ok());
        self.shares.find(name.ok_or(FileError::NotFound)?).await
    }

    fn list_mounts(
        &self,
        shares: &[Arc<Share>],
        client: IpAddr,
        bytes_max: usize,
        output: &mut Encoder,
    ) {
        let visible = (shares.iter()).filter(|share| share.export_for(client).is_some());
        let names: BTreeMap<_, _> = visible.map(|share| (share.id, &share.name)).collect();
        for (host, share) in &*self.mounts() {
            if let Some(name) = names.get(share).filter(|_| output.len() <= bytes_max) {
                output.bool(true).opaque(host.to_string().as_bytes());
                output.opaque(format!("/{name}").as_bytes());
            }
        }
    }
}

fn components(path: &[u8]) -> Vec<&[u8]> {
    let all = path.split(|byte| *byte == b'/');
    all.filter(|name| !name.is_empty()).collect()
}

/// Each share with the one range that applies to `client`.
fn list_exports(shares: &[Arc<Share>], client: IpAddr, bytes_max: usize, output: &mut Encoder) {
    for share in shares {
        if let Some(export) = share
            .export_for(client)
            .filter(|_| output.len() <= bytes_max)
        {
            let (path, range) = (format!("/{}", share.name), range(export));
            output.bool(true).opaque(path.as_bytes());
            output.bool(true).opaque(range.as_bytes()).bool(false);
        }
    }
}

fn range(export: &Export) -> String {
    match export.prefix_bits {
        0 => "*".to_owned(),
        bits => format!("{}/{bits}", export.network),
    }
}
