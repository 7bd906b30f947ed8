//! The model's operations and a mirror's record in words, for failures and their stories. Pure.

use hedgerow_protocol::{MemberPosition, MirrorRecord, MirrorRole, MirrorRound, PointId};

use super::model::{Cell, END, NOTHING, Write};
use super::mount::{block_bytes, offset};
use crate::oracles::anomaly::seconds;
use crate::plan::mirror::Member;
use crate::words::{listed, plain};

/// The log component of clients' operations. A line is the operation's key and a step.
pub(crate) const OPERATION_LOG: &str = "mirror-operation";
/// The log component of the changes of either cluster's record.
pub(crate) const RECORD_LOG: &str = "mirror-record";

fn blocks(first: u64, last: u64) -> String {
    match first == last {
        true => format!("block {first}"),
        false => format!("blocks {first} to {last}"),
    }
}

/// Bytes of the member `name`, as the blocks that failures speak of if it is a disk.
pub(crate) fn blocks_at(name: &str, first_byte: u64, length: u64) -> String {
    let disk = name.strip_prefix("db-").and_then(|it| it.parse().ok());
    let disk = disk.map(Member::Disk);
    let start = disk.and_then(|disk| first_byte.checked_sub(offset(disk, 0)));
    match disk.zip(start) {
        Some((disk, start)) => {
            let (last, block_bytes) = (
                start + length.saturating_sub(1),
                u64::from(block_bytes(disk)),
            );
            blocks(start / block_bytes, last / block_bytes)
        }
        None => format!("{length} bytes at {first_byte}"),
    }
}

impl Cell {
    /// Such as `block 5 of db-1`.
    pub(super) fn name(self, member: Member) -> String {
        let part = match (self, member) {
            (Self::Slot(slot), Member::Disk(_)) => format!("block {slot}"),
            (Self::Slot(slot), Member::Share) => format!("file {slot}"),
            (Self::Slot(slot), Member::Bucket) => format!("object {slot}"),
            (Self::Version(_), _) => "an object's version".to_owned(),
            (Self::Size, _) => "the size".to_owned(),
        };
        format!("{part} of {}", member.name())
    }
}

impl Write {
    /// Such as `the zeroing of blocks 3 to 8 of db-1`.
    pub(super) fn name(&self) -> String {
        let member = self.member.name();
        if let Some(bytes) = self.cells.get(&Cell::Size) {
            return format!("the resize of {member} to {bytes} bytes");
        }
        let slots = self.cells.keys().filter_map(|cell| match cell {
            Cell::Slot(slot) => Some(*slot),
            Cell::Version(_) | Cell::Size => None,
        });
        let (first, last) = (slots.clone().min().unwrap_or(0), slots.max().unwrap_or(0));
        let is_erasing = self.cells.values().all(|value| *value == NOTHING);
        let (noun, part) = match (self.member, is_erasing) {
            (Member::Disk(_), true) => ("zeroing", blocks(first, last)),
            (Member::Disk(_), false) => ("write", blocks(first, last)),
            (Member::Share, true) => ("deletion", format!("file {first}")),
            (Member::Share, false) => ("write", format!("file {first}")),
            (Member::Bucket, true) => ("deletion", format!("object {first}")),
            (Member::Bucket, false) => ("write", format!("object {first}")),
        };
        format!("the {noun} of {part} of {member}")
    }

    /// Its name and start, by which a story finds it in the log.
    pub(super) fn key(&self) -> String {
        format!("{} (begun at {}", self.name(), seconds(self.began_ns, 4))
    }

    /// Its name, start and end.
    pub(super) fn sentence(&self) -> String {
        match self.acknowledged_ns {
            END => format!("{}, never acknowledged)", self.key()),
            at_ns => format!("{}, acknowledged at {})", self.key(), seconds(at_ns, 4)),
        }
    }
}

fn role(record: &MirrorRecord) -> &'static str {
    match record.role {
        MirrorRole::Primary => "is the primary",
        MirrorRole::Demoted(_) => "is demoted",
        MirrorRole::Secondary(_) => "is the secondary",
        MirrorRole::Promoting => "is being promoted",
    }
}

/// Only the peer has the name of a point that is being copied.
fn point(id: PointId, peer: &MirrorRecord) -> String {
    let name = peer.point(id).map(|point| format!("point {}", point.name));
    name.unwrap_or_else(|| "a point that the peer has deleted or not yet shown".to_owned())
}

/// The point of an open round, and how far the round has come.
pub(super) fn round(record: &MirrorRecord, round: &MirrorRound, peer: &MirrorRecord) -> String {
    let point = point(round.point, peer);
    let Some(entry) = record.entry_from(round.cursor.member) else {
        return format!("the end of its round to {point}");
    };
    let place = match round.cursor.position {
        MemberPosition::Start => "the start".to_owned(),
        MemberPosition::Blocks(byte) => format!("byte {byte}"),
        MemberPosition::Rows(..) => "the rows".to_owned(),
    };
    format!("{place} of {} in its round to {point}", entry.member.name)
}

/// The last error of the cluster's driver.
pub(super) fn error(record: &MirrorRecord) -> Option<&str> {
    let observed = &record.observed;
    let fault = observed.fault.as_ref().or(observed.link_fault.as_ref())?;
    Some(&fault.message)
}

/// The role, state and points of a cluster, as a predicate.
pub(super) fn brief(record: &MirrorRecord) -> String {
    let points = match listed(record.points.iter().map(|point| point.name.clone())) {
        names if names.is_empty() => "no point".to_owned(),
        names => format!("the points {names}"),
    };
    let state = plain(&format!("[{:?}]", record.state()));
    format!("{} (state: {state}), with {points}", role(record))
}

/// What has changed from `before` to `record`, as predicates.
pub(super) fn changes(
    before: &MirrorRecord,
    record: &MirrorRecord,
    peer: &MirrorRecord,
) -> Vec<String> {
    let mut changes = Vec::new();
    if role(before) != role(record) {
        changes.push(format!("{} now", role(record)));
    }
    if let Some(open) = record.round.as_ref().filter(|_| record.run > before.run) {
        let how = match (before.round.as_ref(), open.base) {
            (Some(earlier), _) if earlier.point == open.point => "resumed its round",
            (_, None) => "began a full copy",
            (_, Some(_)) => "began a round",
        };
        changes.push(format!("{how} to {}", point(open.point, peer)));
    }
    let is_copy = matches!(record.role, MirrorRole::Secondary(_));
    for new in (record.points.iter()).filter(|point| before.point(point.id).is_none()) {
        changes.push(match is_copy {
            true => format!("finished its round, and calls that point {}", new.name),
            false => format!("took point {}", new.name),
        });
    }
    if let (None, Some(error)) = (error(before), error(record)) {
        changes.push(format!("reported an error: {error}"));
    }
    changes
}
