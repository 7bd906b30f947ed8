//! The NFS gateway: versions 3, 4.1 and 4.2 over TCP, with MOUNT, NLM and a portmapper at the same
//! port. docs/protocol/nfs.md describes it.
//!
//! Invariants: no length that a client claims is allocated unchecked; a malformed call gets an RPC
//! error or ends its own connection; a share's exports are checked on every call.
//! Does not: check a file's permissions, or store anything; `FileSystem` does.

mod admission;
pub mod client;
mod connection;
mod dispatch;
mod exports;
mod forward;
mod metrics;
mod mount;
mod nlm;
mod peers;
mod portmap;
mod record;
pub mod rpc;
mod server;
mod starttls;
#[cfg(test)]
mod tests;
mod v3;
mod v4;
mod wait;
mod watchdog;
pub mod xdr;

pub use server::{
    CONNECTIONS_MAX, NfsConfig, NfsServer, Portmapper, SOURCE_CONNECTIONS_MAX, ServerError,
};
pub use v4::stored_locks;
