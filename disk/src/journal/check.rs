//! Checks on the drive the frames that recovery would read, and frees their segments if one is damaged.
//!
//! A live record is lost with its frame's header, or with the header of any other record in the frame. So
//! whole frames are checked, with their released records.
//!
//! Invariants: a check ends where the journal was durable when it began; a segment that is freed meanwhile is
//! not taken for damaged.
//! Does not: copy a record. Owners do, when they are asked for space.

use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::{DiskError, StoreId};

use super::Journal;
use super::format::{claimed_bytes, decode_frame, locate};
use crate::codec::{narrow, wide};
use crate::read_around::Around;
use crate::structures::Checked;
use crate::uncached_file::UncachedFile;

/// Read at once. A larger frame is read again, with its own length.
const WINDOW_BYTES: u64 = 256 << 10;
/// Between two steps of an evacuation, each of which frees a segment or more.
const EVACUATION_PAUSE: Duration = Duration::from_millis(50);
/// After 20 s an evacuation is given up: an owner cannot copy its records now.
const EVACUATION_STEPS: usize = 400;

/// How far a check of the frames has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FrameCursor {
    /// The end of the last sound frame.
    at: u64,
    end: u64,
    /// The session and the sequence number of that frame.
    last: Option<(u64, u64)>,
}

impl FrameCursor {
    /// Moves over the sound frames in `bytes`, which lie at `start`, as far as each continues the one before.
    fn advance(&mut self, (store, alignment): (StoreId, u32), start: u64, bytes: &Bytes) {
        let mut at = start;
        while let Some(frame) = decode_frame(store, bytes, narrow(at - start), at, alignment) {
            let (session, sequence) = (frame.header.session, frame.header.sequence);
            let continues = |last: (u64, u64)| session >= last.0 && sequence == last.1 + 1;
            if !frame.intact() || !self.last.is_none_or(continues) {
                return;
            }
            at = frame.end;
            (self.at, self.last) = (at, Some((session, sequence)));
        }
    }
}

impl Journal {
    /// The start of a check of all frames that are durable now.
    pub(crate) fn first_frame(&self) -> FrameCursor {
        let core = self.shared.core();
        FrameCursor {
            at: core.recovery_start(),
            end: core.durable().0,
            last: None,
        }
    }

    /// Checks the next few frames.
    pub(crate) async fn check_frames(
        &self,
        mut cursor: FrameCursor,
    ) -> Result<Checked<FrameCursor>, DiskError> {
        let (before, mut bytes) = (cursor.at, 0);
        // A frame that does not fit the rest of a segment begins the next one.
        let next_segment = before.next_multiple_of(self.shared.config.segment_bytes);
        let starts = std::iter::once(before).chain((next_segment > before).then_some(next_segment));
        for start in starts {
            if cursor.at == before && start < cursor.end {
                bytes += self.follow(&mut cursor, start).await?;
            }
        }
        let recovery_start = self.shared.core().recovery_start();
        if recovery_start > cursor.at {
            (cursor.at, cursor.last) = (recovery_start, None);
        }
        let is_done = cursor.at >= cursor.end;
        Ok(Checked {
            bytes,
            is_sound: is_done || cursor.at > before,
            rest: (!is_done).then_some(cursor),
        })
    }

    /// Moves `cursor` over some frames from `start` on. Returns how many bytes it has read.
    async fn follow(&self, cursor: &mut FrameCursor, start: u64) -> Result<u64, DiskError> {
        let (shared, config) = (&self.shared, &self.shared.config);
        let (segment, offset) = locate(start, config.segment_bytes);
        let Some(file) = shared.file(segment).map(UncachedFile) else {
            return Ok(0);
        };
        let left = (config.segment_bytes - offset).min(cursor.end - start);
        let read = |length: u64| Around::alone(&file).read(offset, narrow(length.min(left)));
        let mut bytes = read(WINDOW_BYTES).await?;
        let claimed = claimed_bytes(&bytes, start, config.alignment);
        if let Some(length) = claimed.filter(|length| *length > WINDOW_BYTES) {
            bytes = read(length).await?;
        }
        cursor.advance((shared.store, config.alignment), start, &bytes);
        Ok(wide(bytes.len()))
    }

    /// Has the owners copy their records forward until recovery needs none of the frames that `cursor` was to
    /// check. It may give up.
    pub(crate) async fn evacuate(&self, cursor: FrameCursor) {
        self.shared.core().forget_requests();
        for _ in 0..EVACUATION_STEPS {
            {
                let mut core = self.shared.core();
                if core.is_stopped() || core.recovery_start() >= cursor.end {
                    return;
                }
                core.evacuate(cursor.end);
            }
            self.shared.work.notify_one();
            self.shared.env.sleep(EVACUATION_PAUSE).await;
        }
    }
}
