//! The pool: who gets memory next.
//!
//! A group that holds some gets more only while it then holds at most twice what stays free. So one
//! group gets two thirds, two get two fifths each, and a slow one always leaves room. A group that
//! holds nothing goes before all others, in order of arrival, so none starves.
//!
//! Invariant: streams never keep other requests from a third of the pool. It is overdrawn only for
//! that, when it has shrunk under running streams, and by one request that is larger than a third,
//! which starts once a third is free.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::task::Waker;

use super::stalls::Progress;
use super::{Account, CONNECTION_BYTES, Grant, Shared, Source, locked};

/// Accounts that count as one.
#[derive(Default)]
pub(super) struct Group {
    pool_held: AtomicU64,
    pub(super) reserve_held: AtomicU64,
    /// The last pass over the queue in which one of its claims had to wait.
    blocked_in_pass: AtomicU64,
    /// While it holds nothing, it need not wait.
    may_overdraw: bool,
}

impl Group {
    pub(super) fn with_overdraft() -> Self {
        Self {
            may_overdraw: true,
            ..Self::default()
        }
    }

    fn is_empty(&self) -> bool {
        self.pool_held.load(SeqCst) == 0
    }
}

/// Claims by their order of arrival.
#[derive(Default)]
pub(super) struct Queue {
    next: u64,
    passes: u64,
    /// A claim that has been granted is no longer here.
    waiting: BTreeMap<u64, Waiter>,
}

struct Waiter {
    group: Arc<Group>,
    progress: Arc<Progress>,
    bytes: u64,
    waker: Option<Waker>,
}

impl Queue {
    /// Whether any connection but that of `progress` waits.
    pub(super) fn has_other_than(&self, progress: &Arc<Progress>) -> bool {
        let mut waiters = self.waiting.values();
        waiters.any(|waiter| !Arc::ptr_eq(&waiter.progress, progress))
    }
}

impl Shared {
    fn pool_bytes(&self) -> u64 {
        let connections = self.connections.load(SeqCst) * CONNECTION_BYTES;
        self.limit_bytes - self.reserve_bytes() - connections.min(self.limit_bytes / 2)
    }

    /// New connections shrink the pool, and running streams cannot give memory back. What they hold
    /// beyond two thirds therefore counts only against themselves.
    fn pool_bytes_for(&self, group: &Group) -> u64 {
        let (pool, lasting) = (self.pool_bytes(), [&*self.streams, &*self.spare]);
        if lasting.iter().any(|one| std::ptr::eq(*one, group)) {
            return pool;
        }
        let held: u64 = lasting.iter().map(|one| one.pool_held.load(SeqCst)).sum();
        pool.max(held + pool / 3)
    }

    fn take_if(&self, group: &Group, bytes: u64, is_enough: impl Fn(u64) -> bool) -> bool {
        let pool = self.pool_bytes_for(group);
        let take = |used: u64| is_enough(pool.saturating_sub(used)).then_some(used + bytes);
        let is_taken = self.pool_used.try_update(SeqCst, SeqCst, take).is_ok();
        if is_taken {
            group.pool_held.fetch_add(bytes, SeqCst);
        }
        is_taken
    }

    /// Takes `bytes` if the group then holds at most twice what stays free.
    pub(super) fn take_surplus(&self, group: &Group, bytes: u64) -> bool {
        let held = group.pool_held.load(SeqCst) + bytes;
        self.take_if(group, bytes, |free| held <= 2 * free.saturating_sub(bytes))
    }

    /// Takes `bytes` if the group may have them, whoever else waits.
    pub(super) fn take_pool(&self, group: &Group, bytes: u64) -> bool {
        if !group.is_empty() {
            return self.take_surplus(group, bytes);
        }
        let needed = bytes.min(self.pool_bytes() / 3);
        self.take_if(group, bytes, |free| group.may_overdraw || free >= needed)
    }

    pub(super) fn release_pool(&self, group: &Group, bytes: u64) {
        group.pool_held.fetch_sub(bytes, SeqCst);
        self.pool_used.fetch_sub(bytes, SeqCst);
        self.serve_waiting();
    }

    /// A claim counts itself before it looks for room, so either it sees what was released, or the
    /// releaser sees it here.
    pub(super) fn serve_waiting(&self) {
        if self.waiting.load(SeqCst) > 0 {
            let wakers = self.serve(&mut locked(&self.queue));
            wakers.into_iter().for_each(Waker::wake);
        }
    }

    /// Grants what can be granted, and returns whom to wake.
    fn serve(&self, queue: &mut Queue) -> Vec<Waker> {
        let mut wakers = Vec::new();
        let mut grant = |waiter: &mut Waiter| {
            let is_taken = self.take_pool(&waiter.group, waiter.bytes);
            if is_taken {
                self.waiting.fetch_sub(1, SeqCst);
                wakers.extend(waiter.waker.take());
            }
            is_taken
        };
        let mut is_full = false;
        queue.waiting.retain(|_, waiter| {
            if !waiter.group.is_empty() || (is_full && !waiter.group.may_overdraw) {
                return true;
            }
            let is_granted = grant(waiter);
            is_full |= !is_granted;
            !is_granted
        });
        if !is_full {
            queue.passes += 1;
            let pass = queue.passes;
            queue.waiting.retain(|_, waiter| {
                let stays = waiter.group.blocked_in_pass.load(Relaxed) == pass || !grant(waiter);
                if stays {
                    waiter.group.blocked_in_pass.store(pass, Relaxed);
                }
                stays
            });
        }
        wakers
    }
}

/// A place in the queue, until it is dropped.
pub(super) struct Claim<'a> {
    account: &'a Account,
    bytes: u64,
    /// `None` once its grant has been collected.
    number: Option<u64>,
}

impl<'a> Claim<'a> {
    pub(super) fn enter(account: &'a Account, bytes: u64) -> Self {
        let holder = &*account.0;
        let waiter = Waiter {
            group: Arc::clone(&holder.group),
            progress: Arc::clone(&holder.progress),
            bytes,
            waker: None,
        };
        let number = {
            let mut queue = locked(&holder.shared.queue);
            queue.next += 1;
            let number = queue.next;
            queue.waiting.insert(number, waiter);
            holder.shared.waiting.fetch_add(1, SeqCst);
            Some(number)
        };
        holder.shared.serve_waiting();
        Self {
            account,
            bytes,
            number,
        }
    }

    /// The grant, if it has been made. If not, `waker` is woken when it is.
    pub(super) fn collect(&mut self, waker: Option<&Waker>) -> Option<Grant> {
        let mut queue = locked(&self.account.0.shared.queue);
        if let Some(waiter) = queue.waiting.get_mut(&self.number?) {
            waiter.waker = waker.cloned();
            return None;
        }
        self.number = None;
        Some(self.account.grant(Source::Pool, self.bytes))
    }
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        let Some(number) = self.number else { return };
        let holder = &*self.account.0;
        let waiter = locked(&holder.shared.queue).waiting.remove(&number);
        if waiter.is_some() {
            holder.shared.waiting.fetch_sub(1, SeqCst);
            holder.shared.serve_waiting();
        } else {
            holder.shared.release_pool(&holder.group, self.bytes);
        }
    }
}
