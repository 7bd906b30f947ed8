//! The calls of NLM version 4, the lock manager of NFSv3.

use hedgerow_nfs::client::{CallError, Transport};
use hedgerow_nfs::rpc::program;
use hedgerow_nfs::xdr::Encoder;

use super::mount::Lock;

pub(super) const TEST: u32 = 1;
pub(super) const LOCK: u32 = 2;
pub(super) const CANCEL: u32 = 3;
pub(super) const UNLOCK: u32 = 4;
pub(super) const SHARE: u32 = 20;
pub(super) const UNSHARE: u32 = 21;
pub(super) const NM_LOCK: u32 = 22;
pub(super) const FREE_ALL: u32 = 23;

/// Of `nlm4_stats`.
pub(super) const GRANTED: u32 = 0;
pub(super) const DENIED: u32 = 1;
pub(super) const DENIED_GRACE_PERIOD: u32 = 4;

/// Sends one call for a process of the host with this name. Returns the status, if the reply has
/// one.
pub(super) async fn call(
    transport: &mut Transport,
    procedure: u32,
    (host, process): (&str, usize),
    lock: Lock,
) -> Result<Option<u32>, CallError> {
    let mut arguments = Encoder::new();
    arguments.opaque(b"");
    let is_blocking = false;
    match procedure {
        LOCK | CANCEL | NM_LOCK => _ = arguments.bool(is_blocking).bool(lock.is_write),
        TEST => _ = arguments.bool(lock.is_write),
        _ => {}
    }
    arguments.opaque(host.as_bytes());
    arguments.opaque(&lock.file.to_bytes()).opaque(b"");
    (arguments.count(1 + process).u64(lock.offset)).u64(lock.length);
    if procedure != TEST {
        let (is_reclaim, monitor_state) = (false, 1);
        arguments.bool(is_reclaim).u32(monitor_state);
    }
    let calling = transport.call((program::NLM, 4, procedure), arguments);
    let mut results = calling.await?;
    Ok(results.opaque(0).and_then(|_| results.u32()).ok())
}
