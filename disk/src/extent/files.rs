//! The files of segments: how they are begun, finished and removed.
//!
//! Invariants: a segment's name is durable before anything is appended to it; a page file is removed only after
//! the removal of its last segment is durable; no file is made that is known not to fit.
//! Does not: append entries (`append`), or keep the files of dead segments (`spares`).

use std::sync::Arc;

use bytes::Bytes;
use hedgerow_env::{DiskError, File, OpenMode, Phase};

use super::format::{
    BATCH_ALIGNMENT, DATA_AT, TRAILER_BYTES, encode_footer, encode_segment_header, footer_checksum,
};
use super::streams::Kind;
use super::trims::GrainNumbers;
use super::{Extents, Open, Segment, Stream};
use crate::codec::{align_up, wide};
use crate::descriptors;

impl Extents {
    /// Sees that `stream`, which is not the paged one, has an open segment with room for an entry of `bytes`.
    pub(super) async fn open_segment(&self, stream: Stream, bytes: u64) -> Result<(), DiskError> {
        {
            let state = self.state();
            if let Some(open) = &state.open[stream] {
                let entries = state.segments[&open.number].entries;
                let begun = open.end > DATA_AT;
                let too_long = begun && open.end + bytes > DATA_AT + self.config.segment_bytes;
                if !too_long && self.has_numbers(stream, entries, open.grains) {
                    return Ok(());
                }
            }
        }
        self.finish_open(stream).await?;
        let kind = match stream {
            Stream::Fresh => Kind::Fresh,
            Stream::Cold => Kind::Cold,
            Stream::Paged => unreachable!("a paged segment is begun with its page file"),
        };
        let data_bytes = self.config.segment_bytes.max(bytes);
        (self.begin_segment(self.take_number(), kind, data_bytes)).await
    }

    pub(super) fn take_number(&self) -> u64 {
        let mut state = self.state();
        state.next_number += 1;
        state.next_number - 1
    }

    /// Makes the new segment `number`, with room for `data_bytes`, the open one of its stream.
    pub(super) async fn begin_segment(
        &self,
        number: u64,
        kind: Kind,
        data_bytes: u64,
    ) -> Result<(), DiskError> {
        let path = kind.path(&self.directory, number);
        let length = DATA_AT + align_up(data_bytes, BATCH_ALIGNMENT);
        let spare = match kind {
            Kind::Fresh | Kind::Cold => self.reuse_spare((number, &path), length).await?,
            Kind::Paged(_) => None,
        };
        let file = match spare {
            Some(file) => file,
            None => {
                let header = encode_segment_header(self.store, number);
                self.allocate_file(&path, length, Some(header)).await?
            }
        };
        let mut state = self.state();
        state.spares.last_begun = Some(self.env.now());
        // Reads go through the page cache, so a direct file serves none.
        let file = match self.is_direct() {
            true => file,
            false => state.files.insert(number, file),
        };
        state.set_kind(number, kind);
        state.add(number, Segment::new(Some(file), length));
        state.open[kind.stream()] = Some(Open {
            number,
            end: DATA_AT,
            footer: Vec::new(),
            grains: GrainNumbers::FRESH,
            holes: None,
        });
        Ok(())
    }

    /// Opens a file to be written: past the page cache, if direct writes are on.
    pub(super) async fn open_writer(
        &self,
        path: &str,
        mode: OpenMode,
    ) -> Result<Arc<dyn File>, DiskError> {
        let open = || match self.is_direct() {
            true => self.env.disk().open_direct(path, mode),
            false => self.env.disk().open(path, mode),
        };
        descriptors::retry(&self.env, open, || self.close_idle_files()).await
    }

    /// Creates a file that begins with `header`, durably.
    pub(super) async fn allocate_file(
        &self,
        path: &str,
        length: u64,
        header: Option<Bytes>,
    ) -> Result<Arc<dyn File>, DiskError> {
        // A file that is made and removed in vain leaves two names to be synced, each time.
        if self.env.disk().free_bytes(&self.directory).await? < length {
            let path = path.to_owned();
            return Err(DiskError::NoSpace { path });
        }
        // Left behind by a crash before its first batch.
        match self.env.disk().remove(path).await {
            Ok(()) | Err(DiskError::NotFound { .. }) => {}
            Err(error) => return Err(error),
        }
        let file = self.open_writer(path, OpenMode::Create).await?;
        let prepared = async {
            file.resize(length).await?;
            if let Some(header) = header {
                file.write_at(0, vec![header]).await?;
            }
            file.sync().await?;
            self.sync_directory().await
        };
        if let Err(error) = prepared.await {
            if matches!(error, DiskError::NoSpace { .. }) {
                self.env.disk().remove(path).await?;
            }
            return Err(error);
        }
        Ok(file)
    }

    /// Writes the footer of a stream's open segment, and gives back what that did not use.
    pub(super) async fn finish_open(&self, stream: Stream) -> Result<(), DiskError> {
        let open = self.state().open[stream].take();
        let Some(open) = open else { return Ok(()) };
        let _phase = self.env.phase(Phase::Seal);
        let finished = self.finish(open.number, open.end, &open.footer).await;
        if finished.is_err() {
            self.state().open[stream] = Some(open);
        }
        finished
    }

    pub(super) async fn finish(
        &self,
        number: u64,
        end: u64,
        footer: &[u8],
    ) -> Result<(), DiskError> {
        let file = self.state().segments[&number].writer();
        let at = align_up(end, BATCH_ALIGNMENT);
        let footer = encode_footer(self.store, number, at, footer);
        let length = at + wide(footer.len());
        let trailer = &footer[footer.len() - TRAILER_BYTES..];
        let checksum = footer_checksum(self.store, number, trailer).expect("it was just encoded");
        file.write_at(at, vec![footer]).await?;
        file.resize(length).await?;
        file.sync().await?;
        let finish = |segment: &mut Segment| {
            (segment.writer, segment.footer_checksum) = (None, checksum);
            segment.file_bytes = length;
        };
        (self.state().change(number, finish)).expect("an open segment is not removed");
        Ok(())
    }

    /// The cold and paged segments that are open, and of which `percent` is dead. Only a finished one can be freed.
    pub(crate) fn open_and_dead(&self, percent: u64) -> Vec<u64> {
        let state = self.state();
        let open = [Stream::Cold, Stream::Paged].map(|stream| state.open[stream].as_ref());
        let is_dead = |number: &u64| {
            let segment = &state.segments[number];
            let has_share = 100 * segment.dead_bytes() >= percent * segment.size_bytes();
            segment.entries > 0 && has_share || segment.page_bytes > 0 && percent < 100
        };
        let numbers = open.into_iter().flatten().map(|open| open.number);
        numbers.filter(is_dead).collect()
    }

    /// Removes finished segments in which nothing lives and that no read pins.
    pub(crate) async fn remove_dead(&self) -> Result<bool, DiskError> {
        // Chosen and forgotten under one lock: a read that pinned one in between would find no
        // file to open.
        let (dead, files) = {
            let mut state = self.state();
            let dead = state.ranks.all_dead().map(|it| (it, &state.segments[&it]));
            let unused = dead.filter(|(_, segment)| !segment.is_pinned());
            let described =
                |(number, it): (u64, &Segment)| (number, state.kind(number), it.file_bytes);
            let dead = Vec::from_iter(unused.map(described));
            let mut files = Vec::new();
            for (number, ..) in &dead {
                state.remove(*number);
                files.push(state.files.remove(*number));
            }
            (dead, files)
        };
        drop(files);
        if dead.is_empty() {
            return Ok(false);
        }
        let page_files = Vec::from_iter(dead.iter().filter_map(|(_, kind, _)| kind.page_file()));
        self.retire_files(dead).await?;
        self.state().clear_holes();
        self.remove_page_files(page_files).await.map(|()| true)
    }
}
