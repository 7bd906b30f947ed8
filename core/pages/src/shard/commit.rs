//! COMMIT and VOID: how a write comes to be in the map, or never does.
//!
//! Invariants: those of `attempt`, for COMMIT; a VOID ends what was not applied, for good.
//!
//! A commit of holes and references alone has no blob, so neither placement nor acknowledgements concern it.

use hedgerow_env::{BlobName, ContainerId, LayerId, Sequence, WriterId, mutants};
use hedgerow_protocol::{
    AttemptEnd, Commit, CommitTarget, EXTENTS_MAX, MapTarget, Reference, ShardOutcome,
    ShardRefusal, UNIT_BYTES_MAX, Version,
};

use super::apply::{Apply, Stop};
use super::attempt::{Attempt, check_sequence, malformed};
use super::counting::for_each_owner;
use super::fence::{check_admitted, check_not_deleted};
use super::grains::Span;
use super::keys;
use super::map::{Entry, LayerAt, Overwritten, let_holes_vanish};
use super::rows::{ContainerRow, Fence};
use super::staging::check_recovered;
use super::tables::{self, standing_fence};

/// Blocks of the largest unit.
const UNIT_BLOCKS_MAX: u32 = UNIT_BYTES_MAX / 512;

/// Holes that one command lets vanish beyond as many as it makes.
const VANISHING_HOLES: usize = 8;

/// Whether the commit has a blob; refuses what contradicts itself.
pub(super) fn check_shape(commit: &Commit, references: &[Reference]) -> Result<bool, ShardRefusal> {
    attempt_of(commit).check_shape()?;
    if commit.container.index == hedgerow_protocol::LOG_INDEX {
        return Err(malformed("a write log has no map"));
    }
    if commit.extents.is_empty() && references.is_empty() || commit.extents.len() > EXTENTS_MAX {
        return Err(malformed(format!("1 to {EXTENTS_MAX} extents")));
    }
    let mut next = 0;
    let mut has_data = false;
    for extent in &commit.extents {
        let Some(end) = extent.first_block.checked_add(extent.blocks) else {
            return Err(malformed("an extent ends past the last block"));
        };
        if extent.blocks == 0 || extent.first_block < next {
            return Err(malformed("extents must be ascending and not overlap"));
        }
        if let CommitTarget::Data {
            unit_offset_blocks, ..
        } = extent.target
        {
            has_data = true;
            if u32::from(unit_offset_blocks).saturating_add(extent.blocks) > UNIT_BLOCKS_MAX {
                return Err(malformed("an extent reaches beyond the largest unit"));
            }
        }
        next = end;
    }
    if !has_data && commit.stored_bytes != 0 {
        return Err(malformed("stored bytes without a blob"));
    }
    Ok(has_data)
}

/// The writer under which the commit's names, marks and versions stand.
fn name_of(commit: &Commit) -> BlobName {
    BlobName {
        container: commit.container,
        writer: commit.writer,
        sequence: commit.sequence,
    }
}

fn attempt_of(commit: &Commit) -> Attempt<'_> {
    Attempt {
        name: name_of(commit),
        epoch: commit.epoch,
        low_water: commit.low_water,
        acknowledged: &commit.acknowledged,
        stored_bytes: commit.stored_bytes,
    }
}

/// COMMIT, with `references` whose own shape is checked.
pub(super) fn commit(
    apply: &mut Apply<'_>,
    commit: &Commit,
    references: &[Reference],
) -> Result<ShardOutcome, Stop> {
    let has_data = check_shape(commit, references)?;
    let floor = apply.floor(commit.container.disk)?;
    check_not_deleted(floor.as_ref())?;
    let row = apply.container(commit.container.home())?;
    let standing = standing_fence(floor.as_ref(), row.as_ref());
    let fence = check_admitted(standing, commit.generation, commit.writer)?.clone();
    check_recovered(apply, commit.container.home(), row.as_ref(), |range| {
        range.id.writer == commit.writer
    })?;
    if let Some(index) = enact(apply, (commit, references), has_data, row, fence.layer)? {
        return Ok(ShardOutcome::Committed { index });
    }
    settle_holes(apply, commit, &fence)?;
    Ok(ShardOutcome::Committed {
        index: apply.index(),
    })
}

/// Applies the commit of a writer that may write to `layer`. If it was applied before, returns the
/// index of that.
pub(super) fn enact(
    apply: &mut Apply<'_>,
    (commit, references): (&Commit, &[Reference]),
    has_data: bool,
    row: Option<ContainerRow>,
    layer: LayerId,
) -> Result<Option<u64>, Stop> {
    let attempt = attempt_of(commit);
    let marks = apply.marks(commit.container, commit.writer)?;
    if let Some(index) = attempt.applied_before(apply, &marks)? {
        return Ok(Some(index));
    }
    if has_data {
        attempt.check_members(apply, row.as_ref())?;
    }
    let thawed = mutants::active(mutants::Mutant::FrozenLayerWritten);
    if commit.layer != layer && !thawed {
        return Err(ShardRefusal::FrozenLayer.into());
    }
    attempt.check_name(apply, &marks)?;

    attempt.record(apply, marks, row);
    let (written, taken) = change_map(apply, commit)?;
    add_references(apply, commit, references)?;
    if has_data {
        // None live: every block of it was written by a later sequence before.
        attempt.add_blob(apply, &written, &taken)?;
    }
    Ok(None)
}

/// Overwrites the map; answers the blocks of the commit's blob, and those that the map now refers to.
fn change_map(apply: &mut Apply<'_>, commit: &Commit) -> Result<(Vec<Span>, Vec<Span>), Stop> {
    let at = LayerAt {
        family: commit.container.family,
        index: commit.container.index,
        layer: commit.layer,
    };
    let version = Version {
        writer: commit.writer,
        sequence: commit.sequence,
    };
    let (mut written, mut done) = (
        Vec::with_capacity(commit.extents.len()),
        Overwritten::default(),
    );
    for extent in &commit.extents {
        let target = match extent.target {
            CommitTarget::Hole => MapTarget::Hole,
            CommitTarget::Data {
                unit,
                unit_offset_blocks,
                digest,
            } => MapTarget::Data {
                blob: name_of(commit),
                unit,
                unit_offset_blocks,
                digest,
            },
        };
        let entry = Entry {
            first_block: extent.first_block,
            blocks: extent.blocks,
            target,
            version,
            pinned_by: None,
        };
        if let Some(span) = entry.span() {
            if !written.is_empty() && mutants::active(mutants::Mutant::OnlyLastExtentLive) {
                done.taken.clear();
            }
            written.push(span);
        }
        done.overwrite(apply, commit.container.home(), at, &entry)?;
    }
    release(apply, commit.container.home(), &done.released)?;
    Ok((written, done.taken.iter().filter_map(Entry::span).collect()))
}

/// Overwrites the map with entries that use the pins of the commit's name. A pin that gets no block
/// is left to the sweep.
fn add_references(
    apply: &mut Apply<'_>,
    commit: &Commit,
    references: &[Reference],
) -> Result<(), Stop> {
    let at = LayerAt::of(commit.container, commit.layer);
    let mut done = Overwritten::default();
    for one in references {
        let entry = Entry {
            first_block: one.first_block,
            blocks: one.blocks,
            target: MapTarget::Data {
                blob: one.blob,
                unit: one.unit,
                unit_offset_blocks: one.unit_offset_blocks,
                digest: one.digest,
            },
            version: Version {
                writer: commit.writer,
                sequence: commit.sequence,
            },
            pinned_by: Some(name_of(commit)),
        };
        done.overwrite(apply, commit.container.home(), at, &entry)?;
    }
    for_each_owner(&done.taken, |owner, spans| apply.share_blocks(owner, spans))?;
    release(apply, commit.container.home(), &done.released)
}

fn release(apply: &mut Apply<'_>, container: ContainerId, released: &[Entry]) -> Result<(), Stop> {
    Ok(for_each_owner(released, |owner, spans| {
        apply.release_blocks(owner, spans, true)?;
        apply.note_release(container, owner)
    })?)
}

fn settle_holes(apply: &mut Apply<'_>, commit: &Commit, fence: &Fence) -> Result<(), Stop> {
    let limit = VANISHING_HOLES + commit.extents.len();
    vanish(
        apply,
        commit.container.home(),
        fence,
        commit.writer,
        commit.low_water,
        limit,
    )
}

fn vanish(
    apply: &mut Apply<'_>,
    container: ContainerId,
    fence: &Fence,
    writer: WriterId,
    low_water: Sequence,
    limit: usize,
) -> Result<(), Stop> {
    // Admitted writers are sorted: whoever lies below the first of them is fenced.
    let fenced_below = fence.writers.first().copied().unwrap_or(writer);
    let_holes_vanish(apply, container, fenced_below, writer, low_water, limit)?;
    Ok(())
}

/// VOID.
pub(super) fn void(
    apply: &mut Apply<'_>,
    container: ContainerId,
    writer: WriterId,
    sequences: &[Sequence],
    low_water: Sequence,
) -> Result<ShardOutcome, Stop> {
    if sequences.len() > hedgerow_protocol::MARKS_MAX {
        return Err(malformed("too many sequences").into());
    }
    for sequence in sequences {
        check_sequence(*sequence)?;
    }
    let floor = apply.floor(container.disk)?;
    check_not_deleted(floor.as_ref())?;
    let row = apply.container(container)?;
    let standing = standing_fence(floor.as_ref(), row.as_ref());
    let fence = standing.ok_or(ShardRefusal::NotFenced)?.clone();
    let forgiving = mutants::active(mutants::Mutant::VoidAnsweredToFencedWriter);
    if !fence.admits(writer) && !forgiving {
        // What became of a fenced writer's attempts is no longer kept: unknown, not void.
        return Err(ShardRefusal::NotAdmitted.into());
    }
    check_recovered(apply, container, row.as_ref(), |range| {
        range.id.writer == writer
    })?;
    // Members of any of these may hold blobs of the sequences.
    let mut placed = Vec::from_iter(row.and_then(|row| row.placement).map(|_| container));
    for companion in container.companions().filter(|_| !sequences.is_empty()) {
        placed.extend(apply.container(companion)?.map(|_| companion));
    }
    let mut marks = apply.marks(container, writer)?;
    let mut ends = Vec::with_capacity(sequences.len());
    let mut new = Vec::new();
    for sequence in sequences {
        let name = BlobName {
            container,
            writer,
            sequence: *sequence,
        };
        let end = match marks.end_of(*sequence) {
            Some(_) if mutants::active(mutants::Mutant::AppliedAnsweredAsVoid) => AttemptEnd::Void,
            Some(end) => end,
            None if !marks.is_below(*sequence) => {
                marks_new(&mut new, *sequence);
                AttemptEnd::Void
            }
            None if has_blob(apply, name, &placed)? => AttemptEnd::Applied,
            None => return Err(ShardRefusal::BelowLowWater.into()),
        };
        ends.push((*sequence, end));
    }
    if !marks.has_room(low_water, new.len()) {
        return Err(ShardRefusal::TooManyMarks.into());
    }
    for sequence in new {
        marks.record(sequence, AttemptEnd::Void);
        for &container in &placed {
            let name = BlobName {
                container,
                writer,
                sequence,
            };
            apply.put(&keys::free(name), &[])?;
        }
    }
    marks.raise(low_water);
    apply.set_marks(container, writer, marks);
    vanish(apply, container, &fence, writer, low_water, VANISHING_HOLES)?;
    Ok(ShardOutcome::Ended(ends))
}

/// Whether the sequence of `name` has a live blob in one of `containers`.
fn has_blob(apply: &Apply<'_>, name: BlobName, containers: &[ContainerId]) -> Result<bool, Stop> {
    for &container in containers {
        if tables::blob(apply.view(), BlobName { container, ..name })?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

fn marks_new(new: &mut Vec<Sequence>, sequence: Sequence) {
    if !new.contains(&sequence) {
        new.push(sequence);
    }
}
