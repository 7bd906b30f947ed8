//! Spare files: those of dead segments, kept to be written again.
//!
//! A device overwrites allocated blocks faster than it fills a new file, since no fsync has to record the
//! allocation. Entries, dead maps and footers name their segment, so a file's old contents are foreign.
//!
//! Invariants: a file is overwritten only after it has durably lost its old name, and gets its new name only
//! with its new header; spares have temporary names, which every start removes.

use std::sync::Arc;
use std::time::Duration;

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{DiskError, File, Instant, OpenMode};

use super::Extents;
use super::format::{DATA_AT, encode_segment_header};
use super::streams::Kind;
use crate::codec::narrow;
use crate::index::TEMPORARY_SUFFIX;

/// A pool that has begun no segment for so long keeps no spares.
const BUSY_FOR: Duration = Duration::from_secs(10);
/// Segments die in bursts, about once a second. These last a fast device until the next.
const SPARES_MAX: u64 = 16;

/// The spare files of one pool.
#[derive(Default)]
pub(super) struct Spares {
    /// The former segment's number, and the file's length.
    files: Vec<(u64, u64)>,
    /// The room that they may take.
    limit_bytes: u64,
    /// When the last segment was begun.
    pub(super) last_begun: Option<Instant>,
}

impl Spares {
    fn bytes(&self) -> u64 {
        self.files.iter().map(|(_, bytes)| bytes).sum()
    }
}

impl Extents {
    fn spare_path(&self, number: u64) -> String {
        format!("{}/spare-{number}{TEMPORARY_SUFFIX}", self.directory)
    }

    /// What the spares take on disk.
    pub(crate) fn spare_bytes(&self) -> u64 {
        self.state().spares.bytes()
    }

    /// Whether it has begun a segment lately.
    pub(crate) fn is_busy(&self) -> bool {
        let last_begun = self.state().spares.last_begun;
        last_begun.is_some_and(|at| self.env.now().since(at) < BUSY_FOR)
    }

    /// Lets spares take up to `room_bytes` while the pool is busy, and removes the others.
    pub(crate) async fn limit_spares(&self, room_bytes: u64) -> Result<(), DiskError> {
        // Only with direct writes does a start expect other bytes than zeros behind the last entry.
        let most = SPARES_MAX * (DATA_AT + self.config.segment_bytes);
        let limit_bytes = room_bytes.min(most) * u64::from(self.is_direct() && self.is_busy());
        loop {
            let surplus = {
                let spares = &mut self.state().spares;
                spares.limit_bytes = limit_bytes;
                (spares.bytes() > limit_bytes).then(|| spares.files.pop())
            };
            match surplus.flatten() {
                Some((number, _)) => self.env.disk().remove(&self.spare_path(number)).await?,
                None => return Ok(()),
            }
        }
    }

    /// Removes the files of dead segments, each given with its kind and its length, or keeps them as spares.
    pub(super) async fn retire_files(&self, dead: Vec<(u64, Kind, u64)>) -> Result<(), DiskError> {
        let mut room_bytes = {
            let spares = &self.state().spares;
            spares.limit_bytes.saturating_sub(spares.bytes())
        };
        let mut kept = Vec::new();
        for (number, kind, bytes) in dead {
            let path = kind.path(&self.directory, number);
            let is_useful = (self.config.segment_bytes / 2..=room_bytes).contains(&bytes);
            // A new name may need room that a removal does not.
            if is_useful
                && self
                    .env
                    .disk()
                    .rename(&path, &self.spare_path(number))
                    .await
                    .is_ok()
            {
                room_bytes -= bytes;
                kept.push((number, bytes));
            } else {
                // Also if the disk is full: a start would find the segment, whose pages may be reused by then.
                let failed = |error: DiskError| DiskError::Device {
                    path: path.clone(),
                    operation: "remove",
                    reason: error.to_string(),
                };
                self.env.disk().remove(&path).await.map_err(failed)?;
            }
        }
        if !active(Mutant::SpareRenamedEarly) || kept.is_empty() {
            self.sync_directory().await?;
        }
        self.state().spares.files.append(&mut kept);
        Ok(())
    }

    /// Makes a spare the file of the new segment `number`. `None` if there is none, or it cannot grow.
    pub(super) async fn reuse_spare(
        &self,
        (number, path): (u64, &str),
        length: u64,
    ) -> Result<Option<Arc<dyn File>>, DiskError> {
        let Some((former, _)) = self.state().spares.files.pop() else {
            return Ok(None);
        };
        let spare = self.spare_path(former);
        let file = self.open_writer(&spare, OpenMode::Existing).await?;
        // With blank dead maps.
        let mut header = encode_segment_header(self.store, number).to_vec();
        header.resize(narrow(DATA_AT), 0);
        let prepared = async {
            file.resize(length).await?;
            file.write_at(0, vec![header.into()]).await?;
            file.sync().await?;
            self.env.disk().rename(&spare, path).await
        };
        match prepared.await {
            Ok(()) => self.sync_directory().await.map(|()| Some(file)),
            Err(DiskError::NoSpace { .. }) => self.env.disk().remove(&spare).await.map(|()| None),
            Err(error) => Err(error),
        }
    }
}
