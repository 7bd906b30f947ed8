//! Runs commands: answers at once, or names the medium operations to do one after the other.
//!
//! [`begin`] judges a command; what it returns is either the whole reply or an [`Execution`] that
//! the session feeds with the data-out buffer and with each operation's completion.

use bytes::Bytes;
use futures_util::TryFutureExt as _;
use futures_util::future::BoxFuture;
use hedgerow_env::mutants::{Mutant, active};

use super::cdb::{self, Blocks, ByteCheck, Operation};
use super::control::{Control, Request};
use super::execution::{Execution, Range, Work};
use super::gate::Gate;
use super::job::Job;
use super::sense::Sense;
use super::{TRANSFER_BYTES_MAX, alua, copy, inquiry, opcodes, parameters, persist};
use super::{provisioning, status, write_same_blocks_max};
use crate::port::{BlockDevice, BlockError, Geometry, OperationTag};
use crate::target::{InitiatorPort, SessionId, Target, Targets, Unit};

/// Who sends a command, and to what.
#[derive(Clone, Copy)]
pub(crate) struct Context<'a> {
    pub(crate) targets: &'a Targets,
    pub(crate) target: &'a Target,
    pub(crate) unit: Option<&'a Unit>,
    pub(crate) session: SessionId,
    pub(crate) port: &'a InitiatorPort,
}

impl<'a> Context<'a> {
    pub(super) fn existing_unit(self) -> &'a Unit {
        self.unit
            .expect("commands without a unit are answered at their beginning")
    }
}

/// The end of a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Reply {
    pub(crate) status: u8,
    pub(crate) sense: Option<Sense>,
    pub(crate) data: Bytes,
}

impl Reply {
    pub(crate) fn good() -> Self {
        Self::data(Bytes::new())
    }

    pub(super) fn data(data: Bytes) -> Self {
        Self {
            status: status::GOOD,
            sense: None,
            data,
        }
    }

    pub(super) fn conflict() -> Self {
        Self::status(status::RESERVATION_CONFLICT)
    }

    pub(crate) fn status(status: u8) -> Self {
        Self {
            status,
            sense: None,
            data: Bytes::new(),
        }
    }

    /// Parameter data, cut to the allocation length (SPC-4 4.2.5.6).
    pub(super) fn parameters(mut data: Vec<u8>, allocation: u32) -> Self {
        data.truncate(usize::try_from(allocation).unwrap_or(usize::MAX));
        Self::data(Bytes::from(data))
    }
}

impl From<Sense> for Reply {
    fn from(sense: Sense) -> Self {
        Self {
            status: status::CHECK_CONDITION,
            sense: Some(sense),
            data: Bytes::new(),
        }
    }
}

/// An operation on the medium.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MediumOperation {
    /// Read so many bytes.
    Read {
        /// Byte offset.
        first_byte: u64,
        /// Length.
        length_bytes: u32,
    },
    /// Write bytes.
    Write {
        /// Byte offset.
        first_byte: u64,
        /// What to write.
        data: Bytes,
    },
    /// Make zeros.
    WriteZeroes {
        /// Byte offset.
        first_byte: u64,
        /// Length.
        length_bytes: u64,
        /// Space may be given back.
        unmap: bool,
    },
    /// Make acknowledged writes durable.
    Flush,
    /// Find out what is mapped; it completes with the parameter data of GET LBA STATUS.
    Allocation {
        /// Byte offset.
        first_byte: u64,
        /// Length; the answer may cover less.
        length_bytes: u64,
    },
}

impl MediumOperation {
    /// Hands it to `device`; the result is what the session expects as its completion.
    pub(crate) fn start(
        self,
        device: &dyn BlockDevice,
        tag: OperationTag,
    ) -> BoxFuture<'static, Result<Bytes, BlockError>> {
        let done = match self {
            Self::Read {
                first_byte,
                length_bytes,
            } => return device.read(first_byte, length_bytes),
            Self::Allocation {
                first_byte,
                length_bytes,
            } => {
                let geometry = device.geometry();
                let extents = device.allocation(first_byte, length_bytes);
                return Box::pin(extents.map_ok(move |extents| {
                    provisioning::parameter_data(first_byte, &extents, geometry)
                }));
            }
            Self::Write { first_byte, data } => device.write(first_byte, data, tag),
            Self::WriteZeroes {
                first_byte,
                length_bytes,
                unmap,
            } => device.write_zeroes(first_byte, length_bytes, unmap, tag),
            Self::Flush => device.flush(),
        };
        Box::pin(done.map_ok(|()| Bytes::new()))
    }

    /// Whether it changes the medium, so that its end must be awaited before an abort is answered.
    pub(crate) fn changes(&self) -> bool {
        matches!(self, Self::Write { .. } | Self::WriteZeroes { .. })
    }
}

/// What a command does next.
pub(crate) enum Step {
    Operate(MediumOperation),
    Run(Job),
    Reply(Reply),
}

/// What became of a command at its beginning.
pub(crate) enum Begun {
    Reply(Reply),
    Execution(Execution),
}

impl From<Sense> for Begun {
    fn from(sense: Sense) -> Self {
        Self::Reply(sense.into())
    }
}

/// Judges a command and starts it.
pub(crate) fn begin(context: Context<'_>, cdb: &[u8; 16]) -> Begun {
    let Some(unit) = context.unit else {
        return without_unit(context, cdb);
    };
    let view = unit.view();
    let (row, operation) = match cdb::parse(cdb) {
        Ok(parsed) => parsed,
        Err(sense) => {
            let mut state = unit.lock();
            state.notice(context.session, &view);
            // REQUEST SENSE, INQUIRY and REPORT LUNS leave a unit attention pending.
            let is_quiet = matches!(cdb[0], 0x03 | 0x12 | 0xa0);
            let pending = (!is_quiet).then(|| state.take_attention(context.session));
            return pending.flatten().map_or(sense, Sense::attention).into();
        }
    };
    let gate = match Gate::new(context, &view, row.access, operation) {
        Ok(gate) => gate,
        Err(reply) => return Begun::Reply(reply),
    };
    let execution = match dispatch(unit, view.geometry, operation) {
        Ok(Some(execution)) => execution,
        Ok(None) if gate.question().is_none() => return Begun::Reply(answer(context, operation)),
        Ok(None) => Execution::new(Work::Answer(operation), view.geometry),
        Err(_) if gate.conflicts => return Begun::Reply(Reply::conflict()),
        Err(sense) => return sense.into(),
    };
    Begun::Execution(execution.behind(gate))
}

/// Commands to a logical unit that does not exist (SPC-4 6.6.2, SAM-5 4.7.4).
fn without_unit(context: Context<'_>, cdb: &[u8; 16]) -> Begun {
    match cdb::parse(cdb) {
        Ok((_, Operation::Inquiry { page, allocation })) => {
            let data = match page {
                None => Ok(inquiry::standard(None)),
                Some(code) => inquiry::page(code, None, None, &context.target.name),
            };
            data.map_or_else(Into::into, |data| {
                Begun::Reply(Reply::parameters(data, allocation))
            })
        }
        Ok((_, Operation::ReportLuns { select, allocation })) => {
            parameters::luns(select, context.target).map_or_else(Into::into, |data| {
                Begun::Reply(Reply::parameters(data, allocation))
            })
        }
        Ok((
            _,
            Operation::RequestSense {
                descriptor,
                allocation,
            },
        )) => {
            let data = Sense::NO_UNIT.encode(descriptor).to_vec();
            Begun::Reply(Reply::parameters(data, allocation))
        }
        _ => Sense::NO_UNIT.into(),
    }
}

/// The work of a command; none if state alone answers it.
fn dispatch(
    unit: &Unit,
    geometry: Geometry,
    operation: Operation,
) -> Result<Option<Execution>, Sense> {
    let control = |request| Execution::new(Work::Control(Control::new(request)), geometry);
    Ok(Some(match operation {
        Operation::Read(_)
        | Operation::Write { .. }
        | Operation::Verify { .. }
        | Operation::WriteSame { .. }
        | Operation::Unmap { .. }
        | Operation::CompareAndWrite(_)
        | Operation::OrWrite(_)
        | Operation::SynchronizeCache(_) => medium(unit, geometry, operation)?,
        // Reading ahead is a hint; the range must still exist (SBC-3 5.9).
        Operation::Prefetch(blocks) => return whole_range(blocks, geometry).map(|_| None),
        Operation::LbaStatus { first, allocation } => {
            let range = provisioning::range(first, geometry)?;
            Execution::new(Work::LbaStatus { range, allocation }, geometry)
        }
        Operation::ModeSelect { long, length } => {
            Execution::new(Work::ModeSelect { long }, geometry).with_parameters(length)?
        }
        Operation::ExtendedCopy { length } => Execution::copy(geometry).with_parameters(length)?,
        Operation::PersistOut {
            action,
            scope_and_kind,
            length,
        } => control(Request::PersistOut {
            action,
            scope_and_kind,
        })
        .with_parameters(length)?,
        Operation::Reserve => control(Request::Reserve),
        Operation::Release => control(Request::Release),
        Operation::SetPortGroups { length } => {
            control(Request::SetPortGroups).with_parameters(length)?
        }
        _ => return Ok(None),
    }))
}

/// The reply to a command that is answered from state alone.
pub(super) fn answer(context: Context<'_>, operation: Operation) -> Reply {
    immediate(context, operation).unwrap_or_else(Reply::from)
}

fn immediate(context: Context<'_>, operation: Operation) -> Result<Reply, Sense> {
    let (session, unit) = (context.session, context.existing_unit());
    let view = unit.view();
    let geometry = view.geometry;
    Ok(match operation {
        Operation::RequestSense {
            descriptor,
            allocation,
        } => {
            let pending = unit.lock().take_attention(session).map(Sense::attention);
            let data = pending.unwrap_or(Sense::NONE).encode(descriptor);
            Reply::parameters(data.to_vec(), allocation)
        }
        Operation::Inquiry { page, allocation } => {
            let description = unit.description();
            let data = match page {
                None => inquiry::standard(Some(&description)),
                Some(code) => {
                    let name = &context.target.name;
                    inquiry::page(code, Some(&description), Some(geometry), name)?
                }
            };
            Reply::parameters(data, allocation)
        }
        Operation::ReportLuns { select, allocation } => {
            Reply::parameters(parameters::luns(select, context.target)?, allocation)
        }
        Operation::ModeSense(request) => {
            let mode = unit.lock().mode;
            Reply::parameters(mode.sense(request, geometry)?, request.allocation)
        }
        Operation::PersistIn { action, allocation } => {
            let state = unit.lock();
            let reservations = state.reservations(&view);
            if reservations.blocks(&view.nexus(context.port)) {
                return Ok(Reply::conflict());
            }
            let data = persist::answer(action, &reservations, state.is_stored)?;
            Reply::parameters(data, allocation)
        }
        Operation::ReportPortGroups {
            extended,
            allocation,
        } => Reply::parameters(
            alua::report(view.paths.as_deref(), view.optimized_port, extended),
            allocation,
        ),
        Operation::CopyStatus {
            identifier,
            allocation,
        } => Reply::parameters(copy::report_status(context, identifier)?, allocation),
        _ => return constant(geometry, operation),
    })
}

/// Commands that the geometry and this program alone answer.
fn constant(geometry: Geometry, operation: Operation) -> Result<Reply, Sense> {
    Ok(match operation {
        Operation::ReadCapacity10 => Reply::parameters(parameters::capacity10(geometry), 8),
        Operation::ReadCapacity16 { allocation } => {
            Reply::parameters(parameters::capacity16(geometry), allocation)
        }
        Operation::ReportOpcodes {
            options,
            opcode,
            action,
            timeouts,
            allocation,
        } => Reply::parameters(
            opcodes::report(options, opcode, action, timeouts)?,
            allocation,
        ),
        Operation::ReportTaskFunctions {
            extended,
            allocation,
        } => Reply::parameters(opcodes::task_functions(extended), allocation),
        Operation::CopyParameters { allocation } => Reply::parameters(
            copy::operating_parameters(geometry.block_size_bytes),
            allocation,
        ),
        Operation::DefectData {
            long,
            lists_and_format,
            allocation,
        } => Reply::parameters(parameters::defect_data(long, lists_and_format), allocation),
        Operation::Prefetch(_) => Reply::good(),
        // The medium is always there and never leaves.
        Operation::TestUnitReady | Operation::StartStop | Operation::PreventAllow { .. } => {
            Reply::good()
        }
        _ => return Err(Sense::INVALID_OPCODE),
    })
}

/// Commands which name blocks.
fn medium(unit: &Unit, geometry: Geometry, operation: Operation) -> Result<Execution, Sense> {
    let writes = matches!(
        operation,
        Operation::Write { .. }
            | Operation::WriteSame { .. }
            | Operation::Unmap { .. }
            | Operation::CompareAndWrite(_)
            | Operation::OrWrite(_)
    );
    if writes && (geometry.read_only || unit.lock().mode.write_protect) {
        return Err(Sense::WRITE_PROTECTED);
    }
    Ok(match operation {
        Operation::Read(blocks) => Execution::read(transfer_range(blocks, geometry)?, geometry),
        Operation::Write { blocks, verify } => {
            Execution::write(transfer_range(blocks, geometry)?, verify, geometry)
        }
        Operation::Verify { blocks, check } => {
            let range = match check {
                ByteCheck::Data => transfer_range(blocks, geometry)?,
                _ => whole_range(blocks, geometry)?,
            };
            Execution::verify(range, check, geometry)
        }
        Operation::WriteSame {
            blocks,
            unmap,
            no_data,
        } => {
            let range = write_same_range(blocks, geometry)?;
            Execution::write_same(range, unmap && geometry.thin, no_data, geometry)
        }
        Operation::Unmap { .. } if !geometry.thin => return Err(Sense::INVALID_OPCODE),
        Operation::Unmap { length } => {
            let (ranges, done) = (Vec::new(), 0);
            Execution::new(Work::Unmap { ranges, done }, geometry).with_parameters(length)?
        }
        Operation::SynchronizeCache(blocks) => {
            whole_range(blocks, geometry)?;
            Execution::new(Work::Flush, geometry)
        }
        Operation::CompareAndWrite(blocks) if blocks.count > compared_blocks_max(unit)? => {
            return Err(Sense::invalid_cdb_field(blocks.count_byte, Some(7)));
        }
        Operation::CompareAndWrite(blocks) => {
            Execution::compare_and_write(whole_range(blocks, geometry)?, geometry)
        }
        Operation::OrWrite(blocks) => {
            compared_blocks_max(unit)?;
            let span_bytes = unit.device().compare_and_write_span_bytes();
            Execution::or_write(transfer_range(blocks, geometry)?, span_bytes, geometry)
        }
        _ => return Err(Sense::INVALID_OPCODE),
    })
}

/// The longest compare-and-write of the unit's device, if it has one.
fn compared_blocks_max(unit: &Unit) -> Result<u64, Sense> {
    match unit.device().compare_and_write_blocks_max() {
        0 => Err(Sense::INVALID_OPCODE),
        blocks => Ok(blocks.into()),
    }
}

/// The bytes of a range of blocks inside the disk.
fn whole_range(blocks: Blocks, geometry: Geometry) -> Result<Range, Sense> {
    let end = blocks
        .first
        .checked_add(blocks.count)
        .ok_or(Sense::OUT_OF_RANGE)?;
    let beyond = end > geometry.block_count && !active(Mutant::EndUnchecked);
    if beyond || (blocks.first >= geometry.block_count && blocks.first > 0) {
        return Err(Sense::OUT_OF_RANGE);
    }
    let block = u64::from(geometry.block_size_bytes);
    Ok(Range {
        first: blocks.first * block,
        length: blocks.count * block,
    })
}

/// The same, within MAXIMUM TRANSFER LENGTH.
fn transfer_range(blocks: Blocks, geometry: Geometry) -> Result<Range, Sense> {
    let range = whole_range(blocks, geometry)?;
    if range.length > TRANSFER_BYTES_MAX {
        return Err(Sense::invalid_cdb_field(blocks.count_byte, Some(7)));
    }
    Ok(range)
}

/// WRITE SAME's range: a count of zero reaches to the end of the disk (WSNZ is zero).
fn write_same_range(blocks: Blocks, geometry: Geometry) -> Result<Range, Sense> {
    let mut range = whole_range(blocks, geometry)?;
    if blocks.count == 0 {
        let block = u64::from(geometry.block_size_bytes);
        range.length = geometry.block_count * block - range.first;
    }
    let block = geometry.block_size_bytes;
    if range.length / u64::from(block) > write_same_blocks_max(block) {
        return Err(Sense::invalid_cdb_field(blocks.count_byte, Some(7)));
    }
    Ok(range)
}
