//! The scrub of a pool's own structures: all that the next start reads to find the blobs and the records.
//!
//! | structure | repair |
//! | --- | --- |
//! | a copy of the superblock, a dead map, the dead log | written again from memory |
//! | a frame of the journal | all live records are copied forward, and the segments are freed |
//! | an entry header in an open segment | the segment is finished, so that its footer lists the entries |
//! | a footer | the segment is compacted |
//! | a run of the index | rebuilt from the footers |
//!
//! Invariants: every read bypasses the page cache; a structure counts as damaged after two checks, and as repaired
//! after a third; a pass ends under any load; nothing is rewritten because the whole drive fails its reads.
//! Does not: check blobs in extents (`verify`, `scrub`), or set the pace.

use std::sync::Arc;

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BlobName, BoxFuture, DIRECT_ALIGNMENT, DiskError, Phase, event};

use crate::codec::wide;
use crate::journal::FrameCursor;
use crate::maintenance::flush_all;
use crate::store::{Inner, Store, StoreError};

/// What the smallest step counts as, because it may cost a seek.
const STEP_BYTES_MIN: u64 = 16 << 10;

/// How far a scrub of a pool's structures has come. The default is its start.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StructureCursor(Step);

/// What one stretch of that scrub has found.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct StructureReport {
    /// About the bytes that were read.
    pub bytes: u64,
    /// Structures that were damaged, and are sound again or no longer needed.
    pub repaired: u64,
    /// Structures that are still damaged, or could not be read. The log names them.
    pub unrepaired: u64,
    /// Where the next stretch begins; `None` after the last.
    pub next: Option<StructureCursor>,
}

/// The outcome of one step's check.
pub(crate) struct Checked<T> {
    pub(crate) bytes: u64,
    pub(crate) is_sound: bool,
    /// Where the check of the same structure goes on, if it is sound so far.
    pub(crate) rest: Option<T>,
}

impl<T> Checked<T> {
    /// The check of a structure has ended.
    pub(crate) fn whole(bytes: u64, is_sound: bool) -> Self {
        Self {
            bytes,
            is_sound,
            rest: None,
        }
    }

    fn map(self, step: impl FnOnce(T) -> Step) -> Checked<Step> {
        Checked {
            bytes: self.bytes,
            is_sound: self.is_sound,
            rest: self.rest.map(step),
        }
    }
}

/// A file's number, and the end of the numbers that the pass covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Numbered {
    number: u64,
    end: u64,
}

/// In their order. Footers come before runs, which are rebuilt from them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Step {
    #[default]
    Superblock,
    Frames(FrameCursor),
    Listing(Numbered, usize),
    DeadMap(Numbered),
    DeadLog,
    Run(Numbered, BlobName),
}

impl Store {
    /// Checks about `budget_bytes` of the pool's structures on the drive, and repairs those that are damaged.
    ///
    /// # Errors
    /// [`StoreError::Stopped`].
    pub fn scrub_structures(
        &self,
        from: StructureCursor,
        budget_bytes: u64,
    ) -> BoxFuture<'_, Result<StructureReport, StoreError>> {
        Box::pin(stretch(&self.inner, from, budget_bytes))
    }
}

/// See [`Store::scrub_structures`]. The caller does not hold the worker.
pub(crate) async fn stretch(
    inner: &Arc<Inner>,
    from: StructureCursor,
    budget_bytes: u64,
) -> Result<StructureReport, StoreError> {
    let _phase = inner.env.phase(Phase::Scrub);
    let mut report = StructureReport::default();
    let mut next = (!active(Mutant::ScrubSkipsStructures)).then_some(from.0);
    while let Some(step) = next.filter(|_| report.bytes < budget_bytes.max(1)) {
        let rest = check_and_repair(inner, step, &mut report).await;
        if let Some(stopped) = inner.journal.is_stopped() {
            return Err(stopped.into());
        }
        next = rest.or_else(|| following(inner, step));
    }
    report.next = next.map(StructureCursor);
    Ok(report)
}

/// Returns the next step within the same structure, if there is one.
async fn check_and_repair(
    inner: &Arc<Inner>,
    step: Step,
    report: &mut StructureReport,
) -> Option<Step> {
    let is_sound = |checked: &Checked<Step>| checked.is_sound;
    let mut checked = check(inner, step).await;
    if !checked.as_ref().is_ok_and(is_sound) {
        // A drive may read wrong once what it holds well.
        checked = check(inner, step).await;
    }
    let bytes = checked.as_ref().map_or(0, |checked| checked.bytes);
    report.bytes += bytes.max(STEP_BYTES_MIN);
    let (env, what) = (&inner.env, || describe(inner, step));
    match checked {
        Ok(checked) if checked.is_sound => return checked.rest,
        Ok(_) if inner.journal.is_stopped().is_none() => {}
        Ok(_) => return None,
        Err(error) => {
            event!(env, Warn, "disk", "scrub: {}: {error}", what());
            report.unrepaired += 1;
            return None;
        }
    }
    event!(env, Warn, "disk", "scrub: {} is damaged", what());
    // Like a flush, a repair must not be cancelled half-way.
    (env.to_the_end("disk-repair", repair(Arc::clone(inner), step))).await;
    if check(inner, step).await.is_ok_and(|again| again.is_sound) {
        event!(env, Info, "disk", "scrub: repaired {}", what());
        report.repaired += 1;
    } else {
        event!(env, Warn, "disk", "scrub: could not repair {}", what());
        report.unrepaired += 1;
    }
    None
}

#[inline(never)]
fn check(inner: &Inner, step: Step) -> BoxFuture<'_, Result<Checked<Step>, DiskError>> {
    Box::pin(async move {
        let extents = &inner.extents;
        Ok(match step {
            Step::Superblock => {
                Checked::whole(2 * wide(DIRECT_ALIGNMENT), inner.superblock.check().await?)
            }
            Step::Frames(cursor) => inner.journal.check_frames(cursor).await?.map(Step::Frames),
            Step::Listing(segment, from) => {
                let checked = extents.check_listing(segment.number, from).await?;
                checked.map(|from| Step::Listing(segment, from))
            }
            Step::DeadMap(segment) => extents.check_dead_map(segment.number).await?.map(|()| step),
            Step::DeadLog => extents.check_dead_log().await.map(|()| step),
            Step::Run(run, from) => {
                let checked = inner.index.check_run(run.number, from).await;
                checked.map(|from| Step::Run(run, from))
            }
        })
    })
}

/// Whether it has succeeded, the next check tells. A failed write stops the pool, as it does in any round.
async fn repair(inner: Arc<Inner>, step: Step) {
    let (extents, journal) = (&inner.extents, &inner.journal);
    match step {
        Step::Superblock => {
            if let Err(error) = inner.superblock.update(|_| ()).await {
                journal.stop(&error.to_string());
            }
            return;
        }
        Step::Run(run, _) => return inner.index.rebuild_run(run.number).await,
        Step::Listing(segment, _) => {
            let _worker = inner.worker.lock().await;
            if journal.is_stopped().is_none()
                && let Err(error) = extents.replace_listing(segment.number).await
                && !matches!(error, DiskError::NoSpace { .. })
            {
                journal.stop(&error.to_string());
            }
        }
        Step::DeadMap(segment) => extents.mark_dead_map_damaged(segment.number),
        Step::DeadLog => extents.mark_dead_log_damaged().await,
        Step::Frames(_) => {}
    }
    drop(flush_all(&inner).await);
    if let Step::Frames(cursor) = step {
        journal.evacuate(cursor).await;
    }
}

/// The first step of the structure after that of `step`.
fn following(inner: &Inner, step: Step) -> Option<Step> {
    let segment_from = |from: u64, end: u64| match inner.extents.next_segment(from) {
        Some((number, _)) if number < end => Step::Listing(Numbered { number, end }, 0),
        _ => Step::DeadLog,
    };
    let run_from = |from: u64, end: u64| {
        let number = inner.index.next_run_from(from).filter(|it| *it < end)?;
        Some(Step::Run(Numbered { number, end }, BlobName::default()))
    };
    match step {
        Step::Superblock => Some(Step::Frames(inner.journal.first_frame())),
        Step::Frames(_) => Some(segment_from(
            0,
            inner.extents.progress().newest_segment() + 1,
        )),
        Step::Listing(segment, _) => Some(Step::DeadMap(segment)),
        Step::DeadMap(segment) => Some(segment_from(segment.number + 1, segment.end)),
        Step::DeadLog => run_from(0, inner.index.runs_end()),
        Step::Run(run, _) => run_from(run.number + 1, run.end),
    }
}

fn describe(inner: &Inner, step: Step) -> String {
    let path = |segment: Numbered| inner.extents.path(segment.number);
    match step {
        Step::Superblock => format!("the superblock of {}", inner.directory),
        Step::Frames(_) => format!("the journal of {}", inner.directory),
        Step::Listing(segment, _) => format!("the list of entries of {}", path(segment)),
        Step::DeadMap(segment) => format!("the dead map of {}", path(segment)),
        Step::DeadLog => inner.extents.dead_log_path(),
        Step::Run(run, _) => inner.index.run_path(run.number),
    }
}

#[cfg(test)]
#[path = "structures_tests.rs"]
mod tests;
