//! [`Budget`]: bounds the memory that clients make the server hold between requests.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// A number of bytes, which may be part of a larger budget.
#[derive(Debug)]
pub(super) struct Budget {
    limit_bytes: usize,
    used_bytes: AtomicUsize,
    parent: Option<Arc<Self>>,
}

impl Budget {
    pub(super) fn new(limit_bytes: usize) -> Arc<Self> {
        Arc::new(Self {
            limit_bytes,
            used_bytes: AtomicUsize::new(0),
            parent: None,
        })
    }

    /// A budget that can use half of this one.
    pub(super) fn half(self: &Arc<Self>) -> Arc<Self> {
        Arc::new(Self {
            limit_bytes: self.limit_bytes / 2,
            used_bytes: AtomicUsize::new(0),
            parent: Some(Arc::clone(self)),
        })
    }

    pub(super) fn is_unused(&self) -> bool {
        self.used_bytes.load(Relaxed) == 0
    }

    /// Whether half of this one is used, or half of the larger one.
    pub(super) fn is_half_used(&self) -> bool {
        self.used_bytes.load(Relaxed) >= self.limit_bytes / 2
            || self.parent.as_deref().is_some_and(Self::is_half_used)
    }

    /// `None` if `bytes` do not fit.
    pub(super) fn charge(self: &Arc<Self>, bytes: usize) -> Option<Charge> {
        self.take(bytes).then(|| Charge {
            budget: Arc::clone(self),
            bytes,
        })
    }

    /// A charge of nothing so far.
    pub(super) fn open(self: &Arc<Self>) -> Charge {
        let budget = Arc::clone(self);
        Charge { budget, bytes: 0 }
    }

    fn take(&self, bytes: usize) -> bool {
        let add = |used: usize| Some(used + bytes).filter(|sum| *sum <= self.limit_bytes);
        if self.used_bytes.try_update(Relaxed, Relaxed, add).is_err() {
            return false;
        }
        let fits = self.parent.as_ref().is_none_or(|parent| parent.take(bytes));
        if !fits {
            self.used_bytes.fetch_sub(bytes, Relaxed);
        }
        fits
    }

    fn give(&self, bytes: usize) {
        self.used_bytes.fetch_sub(bytes, Relaxed);
        if let Some(parent) = &self.parent {
            parent.give(bytes);
        }
    }
}

/// Bytes of a [`Budget`], held until this is dropped.
#[derive(Debug)]
pub(super) struct Charge {
    budget: Arc<Budget>,
    bytes: usize,
}

impl Charge {
    /// Whether `bytes` more would fit into its budget, which is part of no other.
    pub(super) fn has_room_for(&self, bytes: usize) -> bool {
        self.budget.used_bytes.load(Relaxed) + bytes <= self.budget.limit_bytes
    }

    /// Replaces `before` of its bytes by `after`, whether or not they fit: for what must not be dropped.
    pub(super) fn exchange(&mut self, before: usize, after: usize) {
        assert!(self.budget.parent.is_none());
        self.budget.used_bytes.fetch_add(after, Relaxed);
        self.budget.give(before);
        self.bytes = self.bytes + after - before;
    }

    /// Returns false, and changes nothing, if `bytes` do not fit.
    #[must_use]
    pub(super) fn resize(&mut self, bytes: usize) -> bool {
        if bytes <= self.bytes {
            self.budget.give(self.bytes - bytes);
        } else if !self.budget.take(bytes - self.bytes) {
            return false;
        }
        self.bytes = bytes;
        true
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.budget.give(self.bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_is_bounded_by_its_own_limit_and_by_the_whole() {
        let whole = Budget::new(100);
        let parts = [whole.half(), whole.half(), whole.half()];
        assert!(parts[0].charge(51).is_none());
        let (mut first, second) = (parts[0].charge(50).unwrap(), parts[1].charge(45).unwrap());
        assert!(parts[2].charge(6).is_none() && parts[2].is_unused());
        assert!(parts[2].is_half_used());
        assert!(!first.resize(51) && first.resize(10));
        assert!(parts[2].charge(45).is_some());
        drop((first, second));
        assert!(whole.is_unused());
    }
}
