//! EXTENDED COPY (LID1) and RECEIVE COPY RESULTS (SPC-4 6.4, 6.18 to 6.20): block to block, between
//! disks that are named by a designator of their VPD page 0x83.
//!
//! Invariants: the whole list is checked before the first block is copied; a host can copy only
//! what it could read and write itself, through sessions that it has at this portal.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use bytes::BufMut as _;
use hedgerow_ports::AccessState;

use super::execute::{Context, Reply, Step};
use super::execution::PIECE_BYTES;
use super::gate::Permit;
use super::job::Job;
use super::sense::Sense;
use super::table::Access;
use super::{inquiry, status};
use crate::port::{BlockDevice, BlockError};
use crate::target::Unit;

const HEADER_BYTES: usize = 16;
/// The identification descriptor, which names a disk.
const DISK_CODE: u8 = 0xe4;
const DISK_BYTES: usize = 32;
/// The segment descriptor from block device to block device.
const SEGMENT_CODE: u8 = 0x02;
const SEGMENT_BYTES: usize = 28;

/// Most disks and most segments of a command; ESXi sends no more.
const DESCRIPTORS_MAX: u16 = 8;
const LIST_BYTES_MAX: usize = DESCRIPTORS_MAX as usize * (DISK_BYTES + SEGMENT_BYTES);
/// With [`DESCRIPTORS_MAX`] it bounds how long one command can take.
const SEGMENT_DATA_BYTES_MAX: u32 = 32 << 20;

/// How far a copy has come, for RECEIVE COPY STATUS. It runs while its command holds a reference.
#[derive(Debug, Default)]
pub(crate) struct CopyProgress {
    segments: AtomicU32,
    bytes: AtomicU32,
    is_done: AtomicBool,
}

/// A part of a segment that the device copies at once.
struct Piece {
    /// Counted from 1.
    segment: u32,
    source: Arc<dyn BlockDevice>,
    destination: Arc<dyn BlockDevice>,
    first_bytes: (u64, u64),
    length_bytes: u32,
}

/// One EXTENDED COPY command.
#[derive(Default)]
pub(super) struct ExtendedCopy {
    pieces: VecDeque<Piece>,
    progress: Arc<CopyProgress>,
}

impl ExtendedCopy {
    pub(super) fn start(&mut self, context: Context<'_>, list: &[u8]) -> Step {
        if !list.is_empty()
            && let Err(reply) = self.plan(context, list)
        {
            return Step::Reply(reply);
        }
        self.next()
    }

    fn plan(&mut self, context: Context<'_>, list: &[u8]) -> Result<(), Reply> {
        let (disks, segments) = descriptors(list)?;
        // LIST ID USAGE: the results are kept, not kept, or the list has no identifier.
        match (list[1] >> 3 & 3, list[0]) {
            (0, identifier) => self.publish(context, identifier)?,
            (2, _) | (3, 0) => {}
            _ => return Err(Sense::invalid_parameter(1, Some(4)).into()),
        }
        let units = disks.iter().map(|disk| find(context, disk));
        let units = units.collect::<Result<Vec<_>, _>>()?;
        for (number, segment) in (1..).zip(segments) {
            let unit = |at| {
                let index = usize::from(u16::from_be_bytes(field(segment, at)));
                units.get(index).ok_or(Sense::copy_aborted(0x0804)) // UNREACHABLE COPY TARGET
            };
            let pieces = pieces(context, number, segment, [unit(4)?, unit(6)?])?;
            self.pieces.extend(pieces);
        }
        Ok(())
    }

    fn publish(&self, context: Context<'_>, identifier: u8) -> Result<(), Sense> {
        let mut state = context.existing_unit().lock();
        let Some(member) = state.members.get_mut(&context.session) else {
            return Ok(());
        };
        let earlier = member.copies.get(&identifier);
        if earlier.is_some_and(|progress| Arc::strong_count(progress) > 1) {
            return Err(Sense::illegal(0x0016)); // OPERATION IN PROGRESS
        }
        member.copies.insert(identifier, Arc::clone(&self.progress));
        Ok(())
    }

    pub(super) fn next(&self) -> Step {
        let Some(piece) = self.pieces.front() else {
            self.progress.is_done.store(true, Ordering::Relaxed);
            return Step::Reply(Reply::good());
        };
        (self.progress.segments).store(piece.segment, Ordering::Relaxed);
        Step::Run(Job::Copy {
            source: Arc::clone(&piece.source),
            destination: Arc::clone(&piece.destination),
            first_bytes: piece.first_bytes,
            length_bytes: piece.length_bytes,
        })
    }

    /// The piece under way has been copied.
    pub(super) fn advance(&mut self) -> Step {
        let bytes = self
            .pieces
            .pop_front()
            .map_or(0, |piece| piece.length_bytes);
        self.progress.bytes.fetch_add(bytes, Ordering::Relaxed);
        self.next()
    }

    /// The reply after an error, which may be another disk's. Hosts answer COPY ABORTED by copying
    /// the range themselves.
    pub(super) fn failure(&self, error: &BlockError) -> Reply {
        let is_untouched = self.progress.bytes.load(Ordering::Relaxed) == 0;
        match error {
            BlockError::NoSpace => Sense::NO_SPACE.into(),
            BlockError::Busy if is_untouched => Reply::status(status::BUSY),
            _ => Sense::copy_aborted(0x0d01).into(), // THIRD PARTY DEVICE FAILURE
        }
    }
}

fn field<const BYTES: usize>(bytes: &[u8], at: usize) -> [u8; BYTES] {
    *bytes[at..].first_chunk().expect("the length was checked")
}

type Descriptors<'a> = (&'a [[u8; DISK_BYTES]], &'a [[u8; SEGMENT_BYTES]]);

/// Splits a parameter list, and checks lengths, counts and types.
fn descriptors(list: &[u8]) -> Result<Descriptors<'_>, Sense> {
    let split = list.split_at_checked(HEADER_BYTES);
    let (header, rest) = split.ok_or(Sense::PARAMETER_LENGTH)?;
    let disk_bytes = usize::from(u16::from_be_bytes(field(header, 2)));
    let segment_bytes = u32::from_be_bytes(field(header, 8)) as usize;
    let total = disk_bytes.saturating_add(segment_bytes);
    if total > rest.len().min(LIST_BYTES_MAX) {
        return Err(Sense::PARAMETER_LENGTH);
    }
    if field(header, 12) != [0; 4] {
        return Err(Sense::illegal(0x260b)); // INLINE DATA LENGTH EXCEEDED
    }
    let (disks, segments) = rest[..total].split_at(disk_bytes);
    // TOO MANY and UNSUPPORTED TYPE CODE, of target descriptors and of segment descriptors.
    let disks = table(disks, DISK_CODE, [0x2606, 0x2607])?;
    let segments = table(segments, SEGMENT_CODE, [0x2608, 0x2609])?;
    let has_length = |it: &[u8; SEGMENT_BYTES]| {
        usize::from(u16::from_be_bytes(field(it, 2))) == SEGMENT_BYTES - 4
    };
    if !segments.iter().all(has_length) {
        return Err(Sense::illegal(0x2600));
    }
    Ok((disks, segments))
}

fn table<const BYTES: usize>(
    bytes: &[u8],
    code: u8,
    [too_many, unsupported]: [u16; 2],
) -> Result<&[[u8; BYTES]], Sense> {
    if bytes.chunks(BYTES).any(|descriptor| descriptor[0] != code) {
        return Err(Sense::illegal(unsupported));
    }
    match bytes.as_chunks() {
        (all, _) if all.len() > usize::from(DESCRIPTORS_MAX) => Err(Sense::illegal(too_many)),
        (all, []) => Ok(all),
        _ => Err(Sense::PARAMETER_LENGTH),
    }
}

/// The unit that an identification descriptor names. One that the host may not use looks like one
/// that does not exist.
fn find(context: Context<'_>, descriptor: &[u8; DISK_BYTES]) -> Result<Arc<Unit>, Sense> {
    let designator = descriptor[8..28].get(..usize::from(descriptor[7]));
    let designator = designator.ok_or(Sense::illegal(0x2600))?;
    let is_named = |unit: &Unit| {
        inquiry::designates(
            unit.description().identity,
            descriptor[5] & 0x3f,
            designator,
        )
    };
    let unit = (context.targets).reachable(context.target, context.session, is_named);
    let unit = unit.ok_or(Sense::COPY_UNREACHABLE)?;
    let block_bytes = u32::from_be_bytes(field(descriptor, 28)) & 0x00ff_ffff;
    let is_disk = descriptor[1] & 0x1f == 0;
    if !is_disk || ![0, unit.device().geometry().block_size_bytes].contains(&block_bytes) {
        return Err(Sense::copy_aborted(0x0d03)); // INCORRECT COPY TARGET DEVICE TYPE
    }
    Ok(unit)
}

/// The unit's device, if one of the host's sessions on it has this access.
fn open(context: Context<'_>, unit: &Unit, access: Access) -> Result<Arc<dyn BlockDevice>, Reply> {
    let view = unit.view();
    let is_own = std::ptr::eq(unit, context.existing_unit());
    let mut state = unit.lock();
    state.observe(&view);
    let nexuses: Vec<_> = (state.ports_of(&context.port.name))
        .filter(|port| !is_own || *port == context.port)
        .map(|port| view.nexus(port))
        .collect();
    if nexuses.is_empty() || view.access_state() != AccessState::Active {
        return Err(Sense::COPY_UNREACHABLE.into());
    }
    let reservations = state.reservations(&view);
    let allowed = (nexuses.into_iter()).find(|nexus| !reservations.conflicts(access, nexus));
    let permit = Permit::new(allowed.ok_or_else(Reply::conflict)?, access, state.version);
    if access == Access::Write && (view.geometry.read_only || state.mode.write_protect) {
        return Err(Sense::WRITE_PROTECTED.into());
    }
    drop(reservations);
    drop(state);
    Ok(permit.guard(unit.device()))
}

/// Checks one segment and cuts it into pieces, in the order in which they must be copied.
fn pieces(
    context: Context<'_>,
    number: u32,
    segment: &[u8; SEGMENT_BYTES],
    [from, to]: [&Arc<Unit>; 2],
) -> Result<Vec<Piece>, Reply> {
    let source = open(context, from, Access::Read)?;
    let destination = open(context, to, Access::Write)?;
    let geometries = [source.geometry(), destination.geometry()];
    // With DC the count is in blocks of the destination.
    let counted = geometries[usize::from(segment[1] >> 1 & 1)];
    let count = u64::from(u16::from_be_bytes(field(segment, 10)));
    let length = count * u64::from(counted.block_size_bytes);
    if length > u64::from(SEGMENT_DATA_BYTES_MAX) {
        return Err(Sense::illegal(0x2600).into());
    }
    let first_byte = |side: usize| {
        let block = u64::from(geometries[side].block_size_bytes);
        if !length.is_multiple_of(block) {
            return Err(Sense::copy_aborted(0x260a)); // UNEXPECTED INEXACT SEGMENT
        }
        let first = u64::from_be_bytes(field(segment, 12 + 8 * side));
        let is_inside = first.saturating_add(length / block) <= geometries[side].block_count;
        (is_inside.then(|| first * block)).ok_or(Sense::copy_aborted(0))
    };
    let (source_byte, destination_byte) = (first_byte(0)?, first_byte(1)?);
    let offsets = (0..length.div_ceil(PIECE_BYTES)).map(|index| index * PIECE_BYTES);
    let piece = |offset| Piece {
        segment: number,
        source: Arc::clone(&source),
        destination: Arc::clone(&destination),
        first_bytes: (source_byte + offset, destination_byte + offset),
        length_bytes: u32::try_from(PIECE_BYTES.min(length - offset)).expect("one piece"),
    };
    let overwrites_source =
        Arc::ptr_eq(from, to) && (source_byte..source_byte + length).contains(&destination_byte);
    Ok(if overwrites_source {
        offsets.rev().map(piece).collect()
    } else {
        offsets.map(piece).collect()
    })
}

/// RECEIVE COPY STATUS (LID1).
pub(super) fn report_status(context: Context<'_>, identifier: u8) -> Result<Vec<u8>, Sense> {
    let state = context.existing_unit().lock();
    let member = state.members.get(&context.session);
    let progress = member.and_then(|member| member.copies.get(&identifier));
    let progress = progress.ok_or(Sense::invalid_cdb_field(2, None))?;
    let status = match progress.is_done.load(Ordering::Relaxed) {
        true => 1,
        false if Arc::strong_count(progress) > 1 => 0,
        false => 2,
    };
    let mut data = vec![0, 0, 0, 8, status];
    data.put_uint(progress.segments.load(Ordering::Relaxed).into(), 2);
    data.put_u8(0); // The count is in bytes.
    data.put_u32(progress.bytes.load(Ordering::Relaxed));
    Ok(data)
}

/// RECEIVE COPY OPERATING PARAMETERS.
pub(super) fn operating_parameters(block_size_bytes: u32) -> Vec<u8> {
    let mut data = vec![0, 0, 0, 42, 0x01, 0, 0, 0]; // SNLID
    data.put_u16(DESCRIPTORS_MAX);
    data.put_u16(DESCRIPTORS_MAX);
    data.put_uint(LIST_BYTES_MAX as u64, 4);
    data.put_u32(SEGMENT_DATA_BYTES_MAX);
    data.put_bytes(0, 14); // No inline data, held data or stream devices.
    // Concurrent copies, in all and with a list identifier.
    data.put_slice(&[0, 0xff, 0xff]);
    data.put_uint(block_size_bytes.ilog2().into(), 1);
    data.put_slice(&[0, 0, 0, 0, 0, 2, SEGMENT_CODE, DISK_CODE]);
    data
}
