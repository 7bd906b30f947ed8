//! The pool: who gets memory next.
//!
//! A group that holds some gets more only while it then holds at most twice what stays free. So one
//! group gets two thirds, two get two fifths each, and a slow one always leaves room. A group that
//! holds nothing goes before all others, in order of arrival, so none starves.
//!
//! Requests under speed limits may hold their memory for long. All of them together hold no more than
//! stays free, and one group no more than they could still take. So one gets a third, and all a half.
//!
//! Invariant: streams and limited requests never keep others from a third of the pool. It is overdrawn
//! only for that, when it has shrunk under running ones, and by one request that is larger than a third,
//! which starts once a third is free.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::task::Waker;

use super::stalls::Progress;
use super::{Account, CONNECTION_BYTES, Grant, Shared, Source, locked};

/// Whether a request may wait for a speed limit while it holds its memory.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Class {
    Unlimited,
    Limited,
}

/// Accounts that count as one, in each [`Class`].
#[derive(Default)]
pub(super) struct Group {
    pool_held: [AtomicU64; 2],
    pub(super) reserve_held: AtomicU64,
    /// The last pass over the queue in which one of its claims had to wait.
    blocked_in_pass: [AtomicU64; 2],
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

    fn held(&self, class: Class) -> u64 {
        self.pool_held[class as usize].load(SeqCst)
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
    class: Class,
    progress: Arc<Progress>,
    bytes: u64,
    waker: Option<Waker>,
}

impl Queue {
    /// Whether any connection but that of `progress` waits for what that holds. Limited requests wait
    /// for each other, unless `is_crowded`.
    pub(super) fn has_other_than(&self, progress: &Arc<Progress>, is_crowded: bool) -> bool {
        let hinders_limited = is_crowded || progress.is_limited.load(Relaxed);
        let mut others = (self.waiting.values()).filter(|it| !Arc::ptr_eq(&it.progress, progress));
        others.any(|waiter| waiter.class == Class::Unlimited || hinders_limited)
    }
}

impl Shared {
    fn pool_bytes(&self) -> u64 {
        let connections = self.connections.load(SeqCst) * CONNECTION_BYTES;
        self.limit_bytes - self.reserve_bytes() - connections.min(self.limit_bytes / 2)
    }

    /// Whether requests without a speed limit hold a third of the pool.
    pub(super) fn is_crowded(&self) -> bool {
        let limited = self.limited_held.load(SeqCst);
        self.pool_used.load(SeqCst).saturating_sub(limited) >= self.pool_bytes() / 3
    }

    pub(super) fn transfer(&self, (from, to): (&Group, &Group), class: Class, bytes: u64) {
        to.pool_held[class as usize].fetch_add(bytes, SeqCst);
        from.pool_held[class as usize].fetch_sub(bytes, SeqCst);
        self.serve_waiting();
    }

    /// New connections shrink the pool, and running streams and limited requests cannot give memory
    /// back. What they hold beyond two thirds therefore counts only against themselves.
    fn pool_bytes_for(&self, group: &Group, class: Class) -> u64 {
        let pool = self.pool_bytes();
        let lasting = [&*self.streams, &*self.limited_streams, &*self.spare];
        let limited = self.limited_held.load(SeqCst);
        let is_lasting = match class {
            Class::Unlimited => lasting.iter().any(|one| std::ptr::eq(*one, group)),
            Class::Limited => limited > 0,
        };
        if is_lasting {
            return pool;
        }
        let held: u64 = lasting.iter().map(|one| one.held(Class::Unlimited)).sum();
        pool.max(held + limited + pool / 3)
    }

    fn take_if(
        &self,
        (group, class): (&Group, Class),
        bytes: u64,
        is_enough: impl Fn(u64) -> bool,
    ) -> bool {
        let pool = self.pool_bytes_for(group, class);
        let take = |used: u64| is_enough(pool.saturating_sub(used)).then_some(used + bytes);
        let is_taken = self.pool_used.try_update(SeqCst, SeqCst, take).is_ok();
        if is_taken {
            group.pool_held[class as usize].fetch_add(bytes, SeqCst);
            if class == Class::Limited {
                self.limited_held.fetch_add(bytes, SeqCst);
            }
        }
        is_taken
    }

    /// Takes `bytes` if enough stays free for other groups.
    pub(super) fn take_surplus(&self, group: &Group, class: Class, bytes: u64) -> bool {
        let (before, limited) = (group.held(class), self.limited_held.load(SeqCst));
        let left_min = match class {
            Class::Unlimited => (before + bytes).div_ceil(2),
            Class::Limited if before == 0 => limited + bytes,
            Class::Limited => limited + bytes + before + bytes,
        };
        self.take_if((group, class), bytes, |free| {
            free.saturating_sub(bytes) >= left_min
        })
    }

    /// Whether a claim goes before those of groups that hold some. All limited ones count as one here.
    fn goes_first(&self, group: &Group, class: Class) -> bool {
        match class {
            Class::Limited if !group.may_overdraw => self.limited_held.load(SeqCst) == 0,
            _ => group.held(class) == 0,
        }
    }

    /// Whether a request of `class` would pass one that waits. Limited ones may be passed by others.
    pub(super) fn has_queue(&self, class: Class) -> bool {
        let waiting = match class {
            Class::Unlimited => &self.waiting_unlimited,
            Class::Limited => &self.waiting,
        };
        waiting.load(SeqCst) > 0
    }

    fn count_out(&self, class: Class) {
        self.waiting.fetch_sub(1, SeqCst);
        (self.waiting_unlimited).fetch_sub(usize::from(class == Class::Unlimited), SeqCst);
    }

    /// Takes `bytes` if the group may have them, whoever else waits.
    pub(super) fn take_pool(&self, group: &Group, class: Class, bytes: u64) -> bool {
        if !self.goes_first(group, class) {
            return self.take_surplus(group, class, bytes);
        }
        let needed = bytes.min(self.pool_bytes() / 3);
        self.take_if((group, class), bytes, |free| {
            group.may_overdraw || free >= needed
        })
    }

    pub(super) fn release_pool(&self, group: &Group, class: Class, bytes: u64) {
        group.pool_held[class as usize].fetch_sub(bytes, SeqCst);
        if class == Class::Limited {
            self.limited_held.fetch_sub(bytes, SeqCst);
        }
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
            let is_taken = self.take_pool(&waiter.group, waiter.class, waiter.bytes);
            if is_taken {
                self.count_out(waiter.class);
                wakers.extend(waiter.waker.take());
            }
            is_taken
        };
        let mut is_full = false;
        queue.waiting.retain(|_, waiter| {
            if !self.goes_first(&waiter.group, waiter.class)
                || (is_full && !waiter.group.may_overdraw)
            {
                return true;
            }
            let is_granted = grant(waiter);
            is_full |= !is_granted;
            !is_granted
        });
        if !is_full {
            queue.passes += 1;
            let pass = queue.passes;
            // A limited group that holds nothing is passed by no other limited one, or it could starve.
            let mut is_limited_full = false;
            queue.waiting.retain(|_, waiter| {
                let (class, is_limited) = (waiter.class, waiter.class == Class::Limited);
                let is_blocked = waiter.group.blocked_in_pass[class as usize].load(Relaxed) == pass;
                let stays = is_blocked || is_limited && is_limited_full || !grant(waiter);
                if stays {
                    waiter.group.blocked_in_pass[class as usize].store(pass, Relaxed);
                    is_limited_full |= is_limited && waiter.group.held(class) == 0;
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
    class: Class,
    bytes: u64,
    /// `None` once its grant has been collected.
    number: Option<u64>,
}

impl<'a> Claim<'a> {
    pub(super) fn enter(account: &'a Account, bytes: u64) -> Self {
        let (holder, class) = (&*account.0, account.class());
        let waiter = Waiter {
            group: Arc::clone(&holder.group),
            class,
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
            let unlimited = usize::from(class == Class::Unlimited);
            holder.shared.waiting_unlimited.fetch_add(unlimited, SeqCst);
            Some(number)
        };
        holder.shared.serve_waiting();
        Self {
            account,
            class,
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
        Some(self.account.grant(Source::Pool(self.class), self.bytes))
    }
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        let Some(number) = self.number else { return };
        let holder = &*self.account.0;
        let waiter = locked(&holder.shared.queue).waiting.remove(&number);
        if waiter.is_some() {
            holder.shared.count_out(self.class);
            holder.shared.serve_waiting();
        } else {
            holder
                .shared
                .release_pool(&holder.group, self.class, self.bytes);
        }
    }
}
