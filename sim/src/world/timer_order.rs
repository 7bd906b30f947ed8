//! In which order timers fire: a heap that knows where each one stands.
//!
//! Most timers are limits of time, which lie far ahead and are cancelled soon: they come and go at the heap's end, and
//! move nothing. Invariant: no entry is earlier than its parent, and `positions` leads to each.

/// Children of an entry: they stand side by side in memory.
const CHILDREN: usize = 4;

/// A timer's place in the queue: when it fires, and its number among all that were ever armed.
pub(super) type Place = (u64, u64);

/// An armed timer, for those who may cancel it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TimerKey {
    pub(super) place: Place,
    /// Where it is kept: a small number that no other armed timer has.
    pub(super) slot: usize,
}

/// See the file's head.
#[derive(Default)]
pub(super) struct TimerOrder {
    heap: Vec<TimerKey>,
    /// In the heap, by slot.
    positions: Vec<usize>,
}

impl TimerOrder {
    /// All of them: the earliest first, the others in any order.
    pub(super) fn keys(&self) -> &[TimerKey] {
        &self.heap
    }

    pub(super) fn insert(&mut self, key: TimerKey) {
        if self.positions.len() <= key.slot {
            self.positions.resize(key.slot + 1, 0);
        }
        self.heap.push(key);
        self.raise(self.heap.len() - 1, key);
    }

    /// Takes out one that is there.
    pub(super) fn remove(&mut self, key: TimerKey) {
        let mut gap = self.positions[key.slot];
        assert_eq!(self.heap[gap], key, "only an armed timer is removed");
        let last = self.heap.pop().expect("that one at least");
        if gap == self.heap.len() {
            return;
        }
        while let Some(child) = self.earliest_child(gap)
            && self.heap[child].place < last.place
        {
            self.put(gap, self.heap[child]);
            gap = child;
        }
        self.raise(gap, last);
    }

    fn earliest_child(&self, parent: usize) -> Option<usize> {
        let first = parent * CHILDREN + 1;
        let children = first..self.heap.len().min(first + CHILDREN);
        children.min_by_key(|child| self.heap[*child].place)
    }

    /// Puts `key` into the gap, or as far above it as it belongs.
    fn raise(&mut self, mut gap: usize, key: TimerKey) {
        while let Some(parent) = gap.checked_sub(1).map(|before| before / CHILDREN)
            && key.place < self.heap[parent].place
        {
            self.put(gap, self.heap[parent]);
            gap = parent;
        }
        self.put(gap, key);
    }

    fn put(&mut self, position: usize, key: TimerKey) {
        self.heap[position] = key;
        self.positions[key.slot] = position;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use xxhash_rust::xxh3::xxh3_64;

    use super::*;

    #[test]
    fn the_first_is_the_earliest_whatever_came_and_went() {
        let (mut order, mut model) = (TimerOrder::default(), BTreeSet::<TimerKey>::new());
        for step in 0..20_000_u64 {
            let [slot, at, op, ..] = xxh3_64(&step.to_le_bytes()).to_le_bytes();
            let slot = usize::from(slot);
            let armed = model.iter().find(|key| key.slot == slot);
            let fires = model.first().filter(|_| op < 50);
            if let Some(key) = fires.or(armed).copied() {
                order.remove(key);
                model.remove(&key);
            } else {
                let place = (step / 4 + u64::from(at), step);
                order.insert(TimerKey { place, slot });
                model.insert(TimerKey { place, slot });
            }
            assert_eq!(order.keys().first(), model.first());
            assert_eq!(order.keys().len(), model.len());
        }
    }
}
