//! [`Expansion`]: memory for what a request turns out to need once it is under way, such as the
//! segments of a manifest or the entries of a listing.
//!
//! Invariants: it never waits, because its request already holds memory. One expansion at a time may
//! exceed the budget, so the largest request that a gateway allows also succeeds on a small node.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;

use bytes::Bytes;

use super::{Account, ClientMemory, Grant};

/// The least that is taken at once.
const STEP_BYTES_MIN: u64 = 32 << 10;

/// Other requests hold the memory: the client has to try again later.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the node's memory for clients is in use")]
pub struct NoMemory;

/// Memory that grows with a request, and is held until this is dropped.
pub struct Expansion {
    account: Account,
    grants: Vec<Grant>,
    paid_bytes: u64,
    used_bytes: u64,
    has_overdraft: bool,
}

impl ClientMemory {
    /// An empty expansion.
    #[must_use]
    pub fn expansion(&self) -> Expansion {
        Expansion {
            account: self.account_in(Arc::clone(&self.0.expansions)),
            grants: Vec::new(),
            paid_bytes: 0,
            used_bytes: 0,
            has_overdraft: false,
        }
    }
}

impl Expansion {
    /// Counts `bytes` more.
    ///
    /// # Errors
    /// [`NoMemory`].
    pub fn add(&mut self, bytes: usize) -> Result<(), NoMemory> {
        self.used_bytes += bytes as u64;
        let lacking = self.used_bytes.saturating_sub(self.paid_bytes);
        if lacking == 0 || self.has_overdraft {
            return Ok(());
        }
        let step = lacking.max(self.paid_bytes / 4).max(STEP_BYTES_MIN);
        if let Some(grant) = self.account.try_take(step) {
            self.paid_bytes += step;
            self.grants.push(grant);
            return Ok(());
        }
        self.has_overdraft = !self.account.0.shared.is_overdrawn.swap(true, SeqCst);
        self.has_overdraft.then_some(()).ok_or(NoMemory)
    }

    /// Counts `bytes` less, and returns the grants that are no longer needed.
    pub fn remove(&mut self, bytes: usize) {
        self.used_bytes -= bytes as u64;
        let is_spare = |grant: &Grant, paid: u64| paid - grant.bytes() >= self.used_bytes;
        while let Some(grant) = self.grants.pop_if(|it| is_spare(it, self.paid_bytes)) {
            self.paid_bytes -= grant.bytes();
        }
        if self.used_bytes <= self.paid_bytes && std::mem::take(&mut self.has_overdraft) {
            self.account.0.shared.is_overdrawn.store(false, SeqCst);
        }
    }

    /// `data`, which holds this memory until its last slice is dropped.
    #[must_use]
    pub fn attach(self, data: Bytes) -> Bytes {
        struct Attached {
            data: Bytes,
            _memory: Expansion,
        }
        impl AsRef<[u8]> for Attached {
            fn as_ref(&self) -> &[u8] {
                &self.data
            }
        }
        Bytes::from_owner(Attached {
            data,
            _memory: self,
        })
    }
}

impl Drop for Expansion {
    fn drop(&mut self) {
        if self.has_overdraft {
            self.account.0.shared.is_overdrawn.store(false, SeqCst);
        }
    }
}
