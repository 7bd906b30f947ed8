//! [`OrWrite`]: ORWRITE (SBC-3 5.7) as a read, and a compare-and-write of what it changes.
//!
//! Invariant: no bit that a concurrent command sets is lost. As with WRITE, a long range is not
//! changed in one atomic step.

use bytes::Bytes;
use hedgerow_ports::Compared;

use super::CONTENTION_RETRIES_MAX;
use super::execute::{Reply, Step};
use super::execution::{Range, read};
use super::job::{Job, Outcome};
use super::sense::Sense;

/// One such command.
pub(super) struct OrWrite {
    /// What is left to do, and the bits to set there.
    range: Range,
    pub(super) bits: Bytes,
    /// What the range held when it was read; empty if it must be read.
    found: Bytes,
    /// No compare-and-write may cross a multiple of this.
    span_bytes: u32,
    /// Miscompares since the last progress.
    miscompares: u32,
    pub(super) has_written: bool,
}

impl OrWrite {
    pub(super) fn new(range: Range, span_bytes: u32) -> Self {
        Self {
            range,
            bits: Bytes::new(),
            found: Bytes::new(),
            span_bytes,
            miscompares: 0,
            has_written: false,
        }
    }

    pub(super) fn is_writing(&self) -> bool {
        !self.found.is_empty()
    }

    pub(super) fn next(&mut self) -> Step {
        while self.range.length > 0 {
            if self.found.is_empty() {
                return Step::Operate(read(self.range));
            }
            let expected = self.found.slice(..self.piece());
            let pairs = expected.iter().zip(&self.bits);
            let data: Bytes = pairs.map(|(old, bits)| old | bits).collect();
            if data != expected {
                return Step::Run(Job::CompareAndWrite {
                    first_byte: self.range.first,
                    expected,
                    data,
                });
            }
            self.advance();
        }
        Step::Reply(Reply::good())
    }

    pub(super) fn complete(&mut self, outcome: Outcome) -> Step {
        match outcome {
            Outcome::Data(found) => self.found = found,
            Outcome::Compared(Compared::Written) => {
                self.has_written = true;
                self.advance();
            }
            _ if self.miscompares == CONTENTION_RETRIES_MAX => {
                return Step::Reply(Sense::ABORTED.into());
            }
            _ => (self.found, self.miscompares) = (Bytes::new(), self.miscompares + 1),
        }
        self.next()
    }

    fn piece(&self) -> usize {
        let span = u64::from(self.span_bytes);
        let room = usize::try_from(span - self.range.first % span).expect("32 bits fit");
        room.min(self.found.len())
    }

    fn advance(&mut self) {
        let piece = self.piece();
        (self.found, self.bits) = (self.found.slice(piece..), self.bits.slice(piece..));
        self.range.first += piece as u64;
        self.range.length -= piece as u64;
        self.miscompares = 0;
    }
}
