//! [`Fences`]: keeps a change of a client's former session from landing after one of its new session.
//!
//! A client that moves to another gateway gets a new session there, while a copy of its last change may
//! still be on its way from the former gateway. So a share's holder keeps a *fencing token* for each
//! client address, and runs only the forwarded changes that carry it. Each session has the token raised
//! before its first change. A gateway whose change is refused sends it again with the new token, unless
//! its client has gone.
//!
//! Invariants: no token is issued twice; a token is raised only while no change of its address runs.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{Instant, VirtualDiskId};
use tokio::sync::{OwnedRwLockReadGuard, RwLock};

use super::NO_PANIC;

/// A token that is unused for so long is forgotten. The next change is then sent twice.
const LIFETIME: Duration = Duration::from_mins(10);

/// A fencing token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Token(pub(super) u64);

impl Token {
    /// What a session has before its first change at a holder.
    pub(super) const NONE: Self = Self(0);
}

/// Held while a change runs.
pub(super) type Running = OwnedRwLockReadGuard<Token>;

/// A share, and the address of a client.
type Host = (VirtualDiskId, IpAddr);

struct Fence {
    token: Arc<RwLock<Token>>,
    used: Instant,
}

/// The tokens of a holder.
#[derive(Default)]
pub(super) struct Fences {
    hosts: Mutex<BTreeMap<Host, Fence>>,
    issued: AtomicU64,
}

impl Fences {
    fn issue(&self) -> Token {
        Token(self.issued.fetch_add(1, Relaxed) + 1)
    }

    /// Admits a change that carries `token`, or returns the token that it needs. For [`Token::NONE`]
    /// this waits for the host's running changes, and raises the token.
    pub(super) async fn enter(
        &self,
        host: Host,
        token: Token,
        now: Instant,
    ) -> Result<Running, Token> {
        let current = {
            let mut hosts = self.hosts.lock().expect(NO_PANIC);
            let fence = hosts.entry(host).or_insert_with(|| Fence {
                token: Arc::new(RwLock::new(self.issue())),
                used: now,
            });
            fence.used = now;
            Arc::clone(&fence.token)
        };
        if token == Token::NONE {
            let mut current = current.write().await;
            *current = self.issue();
            return Err(*current);
        }
        let running = current.read_owned().await;
        match *running == token || active(Mutant::FormerSessionNotFenced) {
            true => Ok(running),
            false => Err(*running),
        }
    }

    pub(super) fn sweep(&self, now: Instant) {
        let mut hosts = self.hosts.lock().expect(NO_PANIC);
        hosts.retain(|_, it| now.since(it.used) < LIFETIME || Arc::strong_count(&it.token) > 1);
    }
}

/// The attachment of another node that holds a share, or `None` for this node.
type Issuer = Option<u64>;

/// The token that a session has for each share.
#[derive(Debug, Default)]
pub(super) struct Tokens(Mutex<BTreeMap<VirtualDiskId, (Issuer, Token)>>);

impl Tokens {
    pub(super) fn get(&self, share: VirtualDiskId, issuer: Issuer) -> Token {
        match self.0.lock().expect(NO_PANIC).get(&share) {
            Some((from, token)) if *from == issuer => *token,
            _ => Token::NONE,
        }
    }

    pub(super) fn set(&self, share: VirtualDiskId, issuer: Issuer, token: Token) {
        (self.0.lock().expect(NO_PANIC)).insert(share, (issuer, token));
    }
}
