//! Frees segments before the journal is short of space, because a scrub has found a frame damaged.
//!
//! Invariant: it leaves the rest of a segment unused only while the journal has space to spare.

use super::Core;

impl Core {
    /// The position from which recovery would read the journal now.
    pub(in crate::journal) fn recovery_start(&self) -> u64 {
        self.durable_head * self.config.segment_bytes
    }

    /// Lets owners be asked once more for the segment that they were last asked for.
    pub(in crate::journal) fn forget_requests(&mut self) {
        self.asked.clear();
    }

    /// Takes the next step towards a [`Core::recovery_start`] at or beyond `end`, which is durable.
    pub(in crate::journal) fn evacuate(&mut self, end: u64) {
        let end = end.next_multiple_of(self.config.segment_bytes);
        if self.building.start < end && !self.is_short_of_space() {
            if self.building.has_records() {
                self.close_building(false);
            }
            if self.building.start < end {
                self.move_building(end);
            }
        }
        // The head cannot leave a segment before a frame beyond it is durable.
        self.mark_wanted |= self.durable < end && self.building.start >= end;
        if self.head * self.config.segment_bytes < end {
            self.ask_for_space();
        }
    }
}
