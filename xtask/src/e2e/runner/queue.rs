//! [`Queue`]: decides which process test starts next.
//!
//! Invariants: at most `slots` tests run; at most one of them is CPU-heavy; a repeated test runs
//! alone, and only once. It starts no process and reads no clock.

use std::collections::VecDeque;

/// One run of a test.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Job {
    /// The test's place in the caller's list.
    pub(super) index: usize,
    pub(super) is_heavy: bool,
    /// Whether the set-up of its first run failed.
    pub(super) is_repeat: bool,
}

pub(super) struct Queue {
    slots: usize,
    waiting: VecDeque<Job>,
    running: Vec<Job>,
}

impl Queue {
    /// `heavy` says of each test whether it is CPU-heavy. They start in this order where they can.
    pub(super) fn new(slots: usize, heavy: impl Iterator<Item = bool>) -> Self {
        let job = |(index, is_heavy)| Job {
            index,
            is_heavy,
            is_repeat: false,
        };
        Self {
            slots,
            waiting: heavy.enumerate().map(job).collect(),
            running: Vec::new(),
        }
    }

    /// The job to start now, if any may.
    pub(super) fn start(&mut self) -> Option<Job> {
        let mut first = self.waiting.front().into_iter().chain(&self.running);
        let slots = match first.any(|job| job.is_repeat) {
            true => self.slots.min(1),
            false => self.slots,
        };
        if self.running.len() >= slots {
            return None;
        }
        let has_heavy = self.running.iter().any(|job| job.is_heavy);
        let fits = |job: &Job| !(job.is_heavy && has_heavy);
        let job = self.waiting.remove(self.waiting.iter().position(fits)?)?;
        self.running.push(job);
        Some(job)
    }

    pub(super) fn finish(&mut self, job: Job) {
        self.running.retain(|running| *running != job);
    }

    /// Queues a job again, before all others. Returns false if it is a repeat already.
    pub(super) fn repeat(&mut self, job: Job) -> bool {
        if !job.is_repeat {
            self.waiting.push_front(Job {
                is_repeat: true,
                ..job
            });
        }
        !job.is_repeat
    }

    /// Starts no more jobs.
    pub(super) fn close(&mut self) {
        self.slots = 0;
    }

    /// Starts none of the tests from the place `first` on that still wait for their first run. Returns their places.
    pub(super) fn leave_out_from(&mut self, first: usize) -> Vec<usize> {
        let is_left_out = |job: &Job| job.index >= first && !job.is_repeat;
        let left_out = self.waiting.iter().filter(|job| is_left_out(job));
        let places = left_out.map(|job| job.index).collect();
        self.waiting.retain(|job| !is_left_out(job));
        places
    }

    pub(super) fn is_running(&self) -> bool {
        !self.running.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn started(queue: &mut Queue) -> Vec<Job> {
        std::iter::from_fn(|| queue.start()).collect()
    }

    fn indexes(jobs: &[Job]) -> Vec<usize> {
        jobs.iter().map(|job| job.index).collect()
    }

    #[test]
    fn light_tests_overtake_a_second_heavy_one() {
        let mut queue = Queue::new(3, [true, true, false, false, false].into_iter());
        let first = started(&mut queue);
        assert_eq!(indexes(&first), [0, 2, 3]);
        queue.finish(first[0]);
        assert_eq!(indexes(&started(&mut queue)), [1]);
    }

    #[test]
    fn only_later_tests_that_have_not_begun_are_left_out() {
        let mut queue = Queue::new(2, [true, true, false, false].into_iter());
        let first = started(&mut queue);
        assert_eq!(queue.leave_out_from(2), [3]);
        first.into_iter().for_each(|job| queue.finish(job));
        assert_eq!(indexes(&started(&mut queue)), [1]);
    }

    #[test]
    fn a_repeat_runs_alone_and_once() {
        let mut queue = Queue::new(2, [false; 4].into_iter());
        let first = started(&mut queue);
        queue.finish(first[0]);
        assert!(queue.repeat(first[0]));
        assert_eq!(started(&mut queue), []);
        queue.finish(first[1]);
        let again = started(&mut queue);
        assert_eq!(indexes(&again), [0]);
        queue.finish(again[0]);
        assert!(!queue.repeat(again[0]));
        assert_eq!(indexes(&started(&mut queue)), [2, 3]);
    }

    #[test]
    fn a_closed_queue_starts_nothing() {
        let mut queue = Queue::new(2, [false; 4].into_iter());
        let first = started(&mut queue);
        queue.finish(first[0]);
        queue.close();
        queue.repeat(first[0]);
        queue.finish(first[1]);
        assert_eq!(started(&mut queue), []);
    }
}
