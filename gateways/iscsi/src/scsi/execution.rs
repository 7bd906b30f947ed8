//! Commands that take data or use the medium: their work, step by step.
//!
//! Invariants: an execution names one medium operation at a time and stays inside the range that was
//! checked at its beginning; its reply is its last step, and never says that nothing was done once the
//! medium has changed.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_ports::Compared;

use super::cdb::{ByteCheck, Operation};
use super::control::Control;
use super::copy::ExtendedCopy;
use super::execute::{self, Context, MediumOperation, Reply, Step};
use super::gate::Gate;
use super::job::{Job, Outcome};
use super::or_write::OrWrite;
use super::reservation::Nexus;
use super::sense::{Sense, attention};
use super::{PARAMETER_BYTES_MAX, parameters, status};
use crate::port::{BlockDevice, BlockError, Geometry};
use crate::target::Unit;

/// Size of the pieces in which long verifications, patterns and copies are worked off.
pub(super) const PIECE_BYTES: u64 = 1 << 20;

/// How often a command that has changed the medium repeats a step that the device could not begin.
/// BUSY would be untrue by then, and not every initiator retries ABORTED COMMAND. The device itself
/// waits for seconds each time, so an initiator's own time-out comes first.
const STEP_RETRIES_MAX: u32 = 8;

/// A byte range inside the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Range {
    pub(super) first: u64,
    pub(super) length: u64,
}

/// The first of the pieces in which `range` is worked off.
fn piece_length(range: Range) -> u32 {
    u32::try_from(range.length.min(PIECE_BYTES)).expect("a small number")
}

pub(super) enum Work {
    Read(Range),
    /// `written` once the medium has the data and the verification follows.
    Write {
        range: Range,
        verify: Option<ByteCheck>,
        data: Bytes,
        written: bool,
    },
    Verify {
        range: Range,
        check: ByteCheck,
        data: Bytes,
        done: u64,
    },
    WriteSame {
        range: Range,
        unmap: bool,
        no_data: bool,
        zeros: bool,
        pattern: Bytes,
        /// Length of the operation under way.
        piece: u64,
        done: u64,
    },
    Unmap {
        ranges: Vec<(u64, u64)>,
        done: usize,
    },
    ModeSelect {
        long: bool,
    },
    CompareAndWrite(Range),
    OrWrite(OrWrite),
    Copy(ExtendedCopy),
    Control(Control),
    /// A command that state alone answers, once its gate has let it pass.
    Answer(Operation),
    Flush,
    LbaStatus {
        range: Range,
        /// ALLOCATION LENGTH.
        allocation: u32,
    },
}

/// A command that needs the medium, or data from the initiator.
pub(crate) struct Execution {
    work: Work,
    geometry: Geometry,
    data_out: u32,
    data_in: u32,
    retries: u32,
    gate: Option<Gate>,
    /// The data-out buffer, while the gate has questions.
    held: Option<Bytes>,
}

impl Execution {
    pub(super) fn new(work: Work, geometry: Geometry) -> Self {
        Self {
            work,
            geometry,
            data_out: 0,
            data_in: 0,
            retries: 0,
            gate: None,
            held: None,
        }
    }

    pub(super) fn behind(self, gate: Gate) -> Self {
        Self {
            gate: Some(gate),
            ..self
        }
    }

    pub(super) fn compare_and_write(range: Range, geometry: Geometry) -> Self {
        Self {
            data_out: 2 * transfer_length(range),
            ..Self::new(Work::CompareAndWrite(range), geometry)
        }
    }

    pub(super) fn or_write(range: Range, span_bytes: u32, geometry: Geometry) -> Self {
        let work = OrWrite::new(range, span_bytes);
        Self {
            data_out: transfer_length(range),
            data_in: transfer_length(range),
            ..Self::new(Work::OrWrite(work), geometry)
        }
    }

    pub(super) fn copy(geometry: Geometry) -> Self {
        Self {
            data_in: u32::try_from(PIECE_BYTES).expect("a small number"),
            ..Self::new(Work::Copy(ExtendedCopy::default()), geometry)
        }
    }

    pub(super) fn read(range: Range, geometry: Geometry) -> Self {
        let data_in = transfer_length(range);
        Self {
            data_in,
            ..Self::new(Work::Read(range), geometry)
        }
    }

    pub(super) fn write(range: Range, verify: Option<ByteCheck>, geometry: Geometry) -> Self {
        let work = Work::Write {
            range,
            verify,
            data: Bytes::new(),
            written: false,
        };
        Self {
            data_out: transfer_length(range),
            data_in: verify.map_or(0, |_| transfer_length(range)),
            ..Self::new(work, geometry)
        }
    }

    pub(super) fn verify(range: Range, check: ByteCheck, geometry: Geometry) -> Self {
        let data_out = match check {
            ByteCheck::Medium => 0,
            ByteCheck::Data => transfer_length(range),
            ByteCheck::OneBlock => geometry.block_size_bytes,
        };
        let work = Work::Verify {
            range,
            check,
            data: Bytes::new(),
            done: 0,
        };
        Self {
            data_out,
            data_in: piece_length(range).max(data_out),
            ..Self::new(work, geometry)
        }
    }

    pub(super) fn write_same(range: Range, unmap: bool, no_data: bool, geometry: Geometry) -> Self {
        let pattern = Bytes::new();
        let (zeros, piece, done) = (false, 0, 0);
        let work = Work::WriteSame {
            range,
            unmap,
            no_data,
            zeros,
            pattern,
            piece,
            done,
        };
        let data_out = if no_data {
            0
        } else {
            geometry.block_size_bytes
        };
        Self {
            data_out,
            // The pattern is repeated to the length of a piece.
            data_in: if no_data { 0 } else { piece_length(range) },
            ..Self::new(work, geometry)
        }
    }

    pub(super) fn with_parameters(self, length: u32) -> Result<Self, Sense> {
        if length > PARAMETER_BYTES_MAX {
            return Err(Sense::PARAMETER_LENGTH);
        }
        Ok(Self {
            data_out: length,
            ..self
        })
    }

    /// Bytes that the CDB asks of the initiator.
    pub(crate) fn data_out_bytes(&self) -> u32 {
        self.data_out
    }

    /// Bytes that it holds at a time beside those: what it reads from the medium, or its pattern.
    pub(crate) fn data_in_bytes(&self) -> u32 {
        self.data_in
    }

    /// Fits the command to an initiator that has less or more data than the CDB asks for.
    ///
    /// A write is shortened to the whole blocks there are; anything else that does not fit is
    /// refused, for it would do something other than what the CDB says.
    pub(crate) fn fit(&mut self, expected_bytes: u32) -> Result<(), Sense> {
        match &mut self.work {
            Work::WriteSame { no_data: false, .. } if expected_bytes != self.data_out => {
                Err(Sense::INFORMATION_UNIT)
            }
            // Which half is which would be a guess.
            Work::CompareAndWrite(_) if expected_bytes != self.data_out => {
                Err(Sense::invalid_cdb_field(13, Some(7)))
            }
            Work::Write { .. } if active(Mutant::ShortWriteKeepsLength) => Ok(()),
            _ if expected_bytes >= self.data_out => Ok(()),
            Work::Write { range, .. }
                if expected_bytes.is_multiple_of(self.geometry.block_size_bytes) =>
            {
                range.length = u64::from(expected_bytes);
                self.data_out = expected_bytes;
                Ok(())
            }
            _ => Err(Sense::INFORMATION_UNIT),
        }
    }

    /// The device for its next operation.
    pub(crate) fn device(&self, unit: &Unit) -> Arc<dyn BlockDevice> {
        match (&self.gate, &self.work) {
            (None, _) | (_, Work::Control(_)) => unit.device(),
            (Some(gate), _) => gate.device(unit),
        }
    }

    /// Those whose tasks must be aborted before the reply is sent (PREEMPT AND ABORT).
    pub(crate) fn take_victims(&mut self) -> Option<Vec<Nexus>> {
        match &mut self.work {
            Work::Control(control) => control.take_victims(),
            _ => None,
        }
    }

    /// Starts with the whole data-out buffer.
    pub(crate) fn start(&mut self, context: Context<'_>, mut data: Bytes) -> Step {
        if let Some(question) = self.gate.as_ref().and_then(Gate::question) {
            self.held = Some(data);
            return Step::Run(question);
        }
        match &mut self.work {
            Work::Write { data: slot, .. }
            | Work::Verify { data: slot, .. }
            | Work::WriteSame { pattern: slot, .. } => {
                *slot = data;
                self.begin_pattern();
                self.next()
            }
            Work::Unmap { ranges, .. } => match parameters::unmap_ranges(&data, self.geometry) {
                Ok(parsed) => {
                    *ranges = parsed;
                    self.next()
                }
                Err(sense) => Step::Reply(sense.into()),
            },
            Work::ModeSelect { long } => {
                let long = *long;
                Step::Reply(self.mode_select(context, long, &data))
            }
            Work::CompareAndWrite(range) if range.length == 0 => Step::Reply(Reply::good()),
            Work::CompareAndWrite(range) => Step::Run(Job::CompareAndWrite {
                first_byte: range.first,
                expected: data.split_to(data.len() / 2),
                data,
            }),
            Work::OrWrite(work) => {
                work.bits = data;
                work.next()
            }
            Work::Copy(copy) => {
                // Its permits date from now, and miss a reset or preemption since it arrived.
                let has_lapsed = |gate: &Gate| gate.has_lapsed(context.existing_unit());
                match copy.start(context, &data) {
                    Step::Run(_) if self.gate.as_ref().is_some_and(has_lapsed) => {
                        Step::Reply(copy.failure(&BlockError::Cancelled))
                    }
                    step => step,
                }
            }
            Work::Control(control) => control.start(context, data),
            Work::Answer(operation) => Step::Reply(execute::answer(context, *operation)),
            Work::Read(_) | Work::Flush | Work::LbaStatus { .. } => self.next(),
        }
    }

    /// Goes on after what [`Step::Operate`] or [`Step::Run`] named.
    pub(crate) fn complete(
        &mut self,
        context: Context<'_>,
        result: Result<Outcome, BlockError>,
    ) -> Step {
        if let (Some(data), Some(gate)) = (self.held.take(), &mut self.gate) {
            return match gate.answered(context, &result) {
                Ok(()) => self.start(context, data),
                Err(reply) => Step::Reply(reply),
            };
        }
        match (&mut self.work, result) {
            (Work::Control(control), result) => control.complete(context, result),
            (Work::Copy(copy), Ok(_)) => copy.advance(),
            (Work::Copy(copy), Err(error)) => Step::Reply(copy.failure(&error)),
            (_, Err(error)) => self.failed(context, &error),
            (Work::OrWrite(work), Ok(outcome)) => work.complete(outcome),
            (_, Ok(Outcome::Data(bytes))) => self.operated(bytes),
            (_, Ok(Outcome::Compared(Compared::Miscompare { offset_bytes }))) => {
                Step::Reply(Sense::miscompare(offset_bytes.into()).into())
            }
            (_, Ok(_)) => Step::Reply(Reply::good()),
        }
    }

    /// Goes on after a medium operation that succeeded.
    fn operated(&mut self, bytes: Bytes) -> Step {
        match &mut self.work {
            Work::Read(range) => {
                assert_eq!(
                    bytes.len() as u64,
                    range.length,
                    "the port answers with that length"
                );
                Step::Reply(Reply::data(bytes))
            }
            Work::LbaStatus { allocation, .. } => {
                Step::Reply(Reply::parameters(bytes.into(), *allocation))
            }
            Work::Write { verify: None, .. }
            | Work::ModeSelect { .. }
            | Work::Answer(_)
            | Work::Control(_)
            | Work::CompareAndWrite(_)
            | Work::OrWrite(_)
            | Work::Copy(_)
            | Work::Flush => Step::Reply(Reply::good()),
            Work::Write {
                written: written @ false,
                ..
            } => {
                *written = true;
                self.next()
            }
            Work::Write { verify, data, .. } => {
                let compared = *verify == Some(ByteCheck::Data);
                Step::Reply(if compared {
                    compare(data, &bytes, 0)
                } else {
                    Reply::good()
                })
            }
            Work::Verify {
                check, data, done, ..
            } => {
                let checked = match check {
                    ByteCheck::Medium => Reply::good(),
                    ByteCheck::Data => compare(data, &bytes, 0),
                    ByteCheck::OneBlock => compare_each(data, &bytes),
                };
                *done += bytes.len() as u64;
                if checked.status == status::GOOD {
                    self.next()
                } else {
                    Step::Reply(checked)
                }
            }
            Work::WriteSame { piece, done, .. } => {
                *done += *piece;
                self.next()
            }
            Work::Unmap { ranges, done } => {
                if active(Mutant::UnmapFirstRangeOnly) {
                    ranges.truncate(1);
                }
                *done += 1;
                self.next()
            }
        }
    }

    /// Goes on after an operation that the device refused or failed.
    fn failed(&mut self, context: Context<'_>, error: &BlockError) -> Step {
        if !self.has_changed_medium()
            && let Some(reply) = (self.gate.as_mut()).and_then(|gate| gate.explain(context, error))
        {
            return Step::Reply(reply);
        }
        if !self.has_changed_medium() || !means_no_effect(error) {
            return Step::Reply(failure(error, self.writing()));
        }
        let may_pass = matches!(error, BlockError::Busy | BlockError::Unavailable);
        if may_pass && self.retries < STEP_RETRIES_MAX {
            self.retries += 1;
            return self.next();
        }
        // Initiators assume nothing about what an aborted command has done.
        Step::Reply(Sense::ABORTED.into())
    }

    /// Whether an earlier operation of this command changed the medium.
    fn has_changed_medium(&self) -> bool {
        match &self.work {
            Work::Write { written, .. } => *written,
            Work::WriteSame { done, .. } => *done > 0,
            Work::Unmap { done, .. } => *done > 0,
            Work::OrWrite(work) => work.has_written,
            _ => false,
        }
    }

    /// Whether the operation under way changes the medium.
    fn writing(&self) -> bool {
        match &self.work {
            Work::Write { written, .. } => !written,
            Work::WriteSame { .. } | Work::Unmap { .. } | Work::CompareAndWrite(_) => true,
            Work::OrWrite(work) => work.is_writing(),
            _ => false,
        }
    }

    /// A pattern of zeros needs no pattern; any other is spread over a piece, once.
    fn begin_pattern(&mut self) {
        let Work::WriteSame {
            range,
            zeros,
            pattern,
            ..
        } = &mut self.work
        else {
            return;
        };
        if pattern.iter().all(|byte| *byte == 0) {
            *zeros = true;
            return;
        }
        let length = usize::try_from(range.length.min(PIECE_BYTES.max(pattern.len() as u64)))
            .expect("a piece fits memory");
        let mut spread = BytesMut::with_capacity(length);
        while spread.len() < length {
            spread.extend_from_slice(pattern);
        }
        *pattern = spread.freeze();
    }

    /// The next operation of the work, or its good end.
    fn next(&mut self) -> Step {
        let operation = match &mut self.work {
            Work::Read(range) if range.length > 0 => Some(read(*range)),
            Work::OrWrite(work) => return work.next(),
            Work::Flush => Some(MediumOperation::Flush),
            Work::LbaStatus { range, .. } => Some(allocation(*range)),
            Work::Write { range, .. } if range.length == 0 => None,
            Work::Write {
                range,
                written: true,
                ..
            } => Some(read(*range)),
            Work::Write { range, data, .. } => {
                assert_eq!(data.len() as u64, range.length, "all data was collected");
                Some(MediumOperation::Write {
                    first_byte: range.first,
                    data: data.clone(),
                })
            }
            Work::Verify {
                range, check, done, ..
            } if *done < range.length => {
                let piece = if *check == ByteCheck::Data {
                    range.length
                } else {
                    PIECE_BYTES
                };
                let first = range.first + *done;
                let length = piece.min(range.length - *done);
                Some(read(Range { first, length }))
            }
            Work::WriteSame {
                range,
                unmap,
                zeros: true,
                piece,
                done,
                ..
            } if *done == 0 => {
                *piece = range.length;
                (range.length > 0).then_some(MediumOperation::WriteZeroes {
                    first_byte: range.first,
                    length_bytes: range.length,
                    unmap: *unmap,
                })
            }
            Work::WriteSame {
                range,
                pattern,
                piece,
                done,
                ..
            } if *done < range.length => {
                let length = (range.length - *done).min(pattern.len() as u64);
                *piece = length;
                let data = pattern.slice(..usize::try_from(length).expect("within the pattern"));
                Some(MediumOperation::Write {
                    first_byte: range.first + *done,
                    data,
                })
            }
            Work::Unmap { ranges, done } => ranges.get(*done).copied().map(unmap),
            _ => None,
        };
        operation.map_or_else(|| Step::Reply(Reply::good()), Step::Operate)
    }

    fn mode_select(&self, context: Context<'_>, long: bool, list: &[u8]) -> Reply {
        let mut state = context.existing_unit().lock();
        match state.mode.select(long, list, self.geometry) {
            Ok(mode) if mode == state.mode => Reply::good(),
            Ok(mode) => {
                state.mode = mode;
                state.attend_others(context.session, attention::MODE_CHANGED);
                Reply::good()
            }
            Err(sense) => sense.into(),
        }
    }
}

fn transfer_length(range: Range) -> u32 {
    u32::try_from(range.length).expect("transfers are limited")
}

pub(super) fn read(range: Range) -> MediumOperation {
    let length_bytes = u32::try_from(range.length).expect("transfers are limited");
    MediumOperation::Read {
        first_byte: range.first,
        length_bytes,
    }
}

fn unmap((first_byte, length_bytes): (u64, u64)) -> MediumOperation {
    MediumOperation::WriteZeroes {
        first_byte,
        length_bytes,
        unmap: true,
    }
}

fn allocation(range: Range) -> MediumOperation {
    MediumOperation::Allocation {
        first_byte: range.first,
        length_bytes: range.length,
    }
}

/// Compares the data-out buffer, from `offset` of it, with the medium.
fn compare(expected: &[u8], found: &[u8], offset: u64) -> Reply {
    match expected.iter().zip(found).position(|(a, b)| a != b) {
        None => Reply::good(),
        Some(index) => Sense::miscompare(offset + index as u64).into(),
    }
}

/// Compares every block found with one expected block.
fn compare_each(block: &[u8], found: &[u8]) -> Reply {
    let bad = found
        .chunks(block.len())
        .find(|chunk| *chunk != &block[..chunk.len()]);
    bad.map_or_else(Reply::good, |chunk| compare(block, chunk, 0))
}

/// Whether [`failure`] tells the initiator that the command has had no effect.
fn means_no_effect(error: &BlockError) -> bool {
    match error {
        BlockError::Busy
        | BlockError::Unavailable
        | BlockError::OutOfRange
        | BlockError::Gone
        | BlockError::ReadOnly
        | BlockError::Reserved
        | BlockError::Key(_) => true,
        BlockError::NoSpace
        | BlockError::Medium(_)
        | BlockError::Cancelled
        | BlockError::OutcomeUnknown => false,
    }
}

/// What the initiator is told when the port refused or failed.
fn failure(error: &BlockError, writing: bool) -> Reply {
    match error {
        // Not NOT READY, which qemu passes to the guest as an I/O error instead of retrying.
        BlockError::Busy | BlockError::Unavailable => Reply::status(status::BUSY),
        BlockError::OutOfRange => Sense::OUT_OF_RANGE.into(),
        BlockError::Gone => Sense::NO_UNIT.into(),
        BlockError::ReadOnly => Sense::WRITE_PROTECTED.into(),
        BlockError::Reserved => Reply::conflict(),
        BlockError::NoSpace => Sense::NO_SPACE.into(),
        BlockError::Key(error) => Sense::of_key(error).into(),
        BlockError::Medium(_) if writing => Sense::WRITE_ERROR.into(),
        BlockError::Medium(_) => Sense::READ_ERROR.into(),
        BlockError::Cancelled => Sense::ABORTED.into(),
        BlockError::OutcomeUnknown => unreachable!("its session ends without an answer"),
    }
}
