//! When the owners of old records are asked to copy them forward, so that segments become free.

use std::collections::BTreeMap;

use hedgerow_env::mutants::{Mutant, active};
use tokio::sync::mpsc;

use super::{Core, Live};
use crate::journal::format::locate;
use crate::journal::record::{Class, CopyForward, Position, StreamTag};

impl Core {
    pub(in crate::journal) fn is_short_of_space(&self) -> bool {
        let (segment, _) = locate(self.building.start, self.config.segment_bytes);
        let free = self.available_end.saturating_sub(segment + 1);
        free < self.config.copy_forward_segments()
    }

    /// Asks for space if too few segments are free. Those before the head count as free, though
    /// their files are not recycled yet. Else copying that is faster than recycling would take
    /// each segment as it comes back, for ever.
    pub(super) fn ask_if_crowded(&mut self) {
        let (segment, _) = locate(self.building.start, self.config.segment_bytes);
        let free = self.recycled_end().saturating_sub(segment + 1);
        if free < self.config.copy_forward_segments() || free <= self.config.reserve_segments {
            self.ask_for_space();
        }
    }

    /// An append was refused for want of `segment`. Asks for space unless recycling will bring it.
    pub(super) fn ask_for_segment(&mut self, segment: u64) {
        match segment >= self.recycled_end() {
            true => self.ask_for_space(),
            false => self.ask_if_crowded(),
        }
    }

    /// What `available_end` will be once every file before the head is recycled.
    fn recycled_end(&self) -> u64 {
        self.available_end + (self.head - self.oldest_file)
    }

    /// Asks the owners of the oldest segment's live records to copy them forward.
    pub(super) fn ask_for_space(&mut self) {
        let (building_segment, _) = locate(self.building.start, self.config.segment_bytes);
        let Some((&oldest, _)) = self.live_in_segment.first_key_value() else {
            return;
        };
        if oldest >= building_segment {
            return;
        }
        let end = Position((oldest + 1) * self.config.segment_bytes);
        let mut wanted: BTreeMap<StreamTag, Vec<Position>> = BTreeMap::new();
        let mut forgotten = Vec::new();
        for (position, live) in self.live.range(..end) {
            if active(Mutant::VoteNotCopiedForward) && is_like_a_vote(live) {
                forgotten.push(*position);
            } else {
                wanted.entry(live.stream).or_default().push(*position);
            }
        }
        for (stream, positions) in wanted {
            if self.asked.get(&stream) == Some(&oldest) {
                continue;
            }
            let Some(owner) = self.owners.get(&stream) else {
                continue;
            };
            // A full channel means that the owner has yet to handle the previous request.
            if owner.try_send(CopyForward { stream, positions }).is_ok() {
                self.asked.insert(stream, oldest);
            }
        }
        // Only the mutant forgets.
        for position in forgotten {
            self.release(position);
        }
    }

    pub(in crate::journal) fn register(
        &mut self,
        stream: StreamTag,
        owner: mpsc::Sender<CopyForward>,
    ) {
        self.owners.insert(stream, owner);
        self.asked.remove(&stream);
        self.ask_if_crowded();
    }
}

/// What the mutant takes for a vote: a small control record of somebody else than the journal's
/// store.
fn is_like_a_vote(live: &Live) -> bool {
    const VOTE_BYTES_MAX: usize = 256;
    live.class == Class::Control && live.stream != StreamTag::BLOBS && live.length <= VOTE_BYTES_MAX
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use hedgerow_env::StoreId;
    use tokio::sync::oneshot;

    use super::*;
    use crate::journal::core::{Action, Start};
    use crate::journal::record::Record;
    use crate::journal::{AppendError, JournalConfig};

    /// Appends a record of a quarter segment and makes it durable. No recycling ever ends.
    fn try_append(core: &mut Core, class: Class) -> Result<Position, AppendError> {
        let record = Record::new(StreamTag::HBLOCK, 1, Bytes::from(vec![0; 30 << 10]));
        let appended = core.append((record, 0), class, oneshot::channel().0);
        while let Some(action) = core.next_action(true) {
            if let Action::Write { sequence, .. } = action {
                core.written(sequence);
            }
        }
        appended
    }

    fn append(core: &mut Core) -> Position {
        try_append(core, Class::Control).expect("copying has filled the journal")
    }

    /// An empty journal, and the requests to the owner of its records.
    fn start(config: JournalConfig) -> (Core, mpsc::Receiver<CopyForward>) {
        let start = Start {
            store: StoreId(1),
            session: 1,
            end: 0,
            reported: 0,
            next_sequence: 1,
            head: 0,
            notes: [0; 3],
            available_end: config.segments,
            last_headers: Vec::new(),
            live: BTreeMap::new(),
        };
        let mut core = Core::new(config, start);
        let (owner, requests) = mpsc::channel(1);
        core.register(StreamTag::HBLOCK, owner);
        (core, requests)
    }

    #[test]
    fn refused_data_asks_for_space_though_half_of_the_segments_are_free() {
        let (mut core, mut requests) = start(JournalConfig {
            segments: 8,
            reserve_segments: 3,
            ..JournalConfig::small()
        });
        let oldest = append(&mut core);
        while let Ok(flushed) = try_append(&mut core, Class::Data) {
            core.release(flushed);
        }
        let request = requests.try_recv().expect("nothing else frees a segment");
        assert_eq!(request.positions, [oldest]);
    }

    #[test]
    fn copying_does_not_go_round_while_freed_segments_wait_to_be_recycled() {
        let (mut core, mut requests) = start(JournalConfig::small());
        for _ in 0..8 {
            append(&mut core);
        }
        while !core.is_short_of_space() {
            let superseded = append(&mut core);
            core.release(superseded);
        }
        let mut copied = 0;
        while let Ok(request) = requests.try_recv() {
            for position in request.positions {
                append(&mut core);
                core.release(position);
                copied += 1;
            }
        }
        assert_eq!(copied, 8);
    }
}
