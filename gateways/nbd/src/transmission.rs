//! [`Export`]: the rules of the transmission phase: which requests are valid, and what each result
//! is answered with.
//!
//! Invariants: a request that can be framed gets a reply, and an invalid one changes nothing; a write
//! of unknown outcome gets no reply, because after an error the client may assume that it is over.
//! Does not: wait, or call the device.

use std::ops::Range;

use bytes::{BufMut, Bytes};
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_ports::{AllocationExtent, BlockError, Geometry};

use crate::ending::Ending;
use crate::handshake::displayable;
use crate::steps::{self, Step};
use crate::wire::{
    BASE_ALLOCATION_ID, Errno, PAYLOAD_BYTES_MAX, Request, STATE_HOLE_AND_ZERO, chunk, command,
    command_flag, final_chunk, simple_reply,
};

/// The most extents in a block status reply (128 KiB); the client asks again for the rest.
const EXTENTS_MAX: usize = 16 << 10;
/// What a request takes beside its data: its futures, here and in the proxy.
const REQUEST_STATE_BYTES: u64 = 8 << 10;

/// What the handshake agreed on. NBD cannot announce a resize, so the geometry stays as it was then.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Export {
    pub(crate) geometry: Geometry,
    pub(crate) structured: bool,
    /// Whether `base:allocation` was selected.
    pub(crate) allocation: bool,
}

/// What the steps of a request returned.
#[derive(Debug, Default)]
pub(crate) struct Output {
    pub(crate) data: Vec<Bytes>,
    pub(crate) extents: Vec<AllocationExtent>,
}

pub(crate) fn size_bytes(geometry: Geometry) -> u64 {
    geometry.block_count * u64::from(geometry.block_size_bytes)
}

impl Request {
    /// Decodes a header. After a bad magic number or an oversized write, the next request cannot be
    /// found without trusting the client, so both end the connection.
    pub(crate) fn frame(header: &[u8]) -> Result<Self, Ending> {
        let request = Self::decode(header);
        let request = request.ok_or_else(|| Ending::Malformed("bad request magic".into()))?;
        match request.payload_bytes() {
            0..=PAYLOAD_BYTES_MAX => Ok(request),
            length => Err(Ending::Malformed(format!(
                "a write of {length} bytes; the limit is {PAYLOAD_BYTES_MAX}"
            ))),
        }
    }

    /// The bytes that follow the header.
    pub(crate) fn payload_bytes(&self) -> u32 {
        match self.command {
            command::WRITE => self.length,
            _ => 0,
        }
    }

    /// The memory that its data takes, in either direction.
    pub(crate) fn buffer_bytes(&self) -> u32 {
        match self.command {
            command::READ | command::WRITE if self.length <= PAYLOAD_BYTES_MAX => self.length,
            _ => 0,
        }
    }

    /// What it takes of the node's memory for clients.
    pub(crate) fn memory_bytes(&self) -> u64 {
        REQUEST_STATE_BYTES
            + match self.command {
                command::BLOCK_STATUS => (EXTENTS_MAX * size_of::<[u32; 2]>()) as u64,
                _ => self.buffer_bytes().into(),
            }
    }

    pub(crate) fn is_write(&self) -> bool {
        [command::WRITE, command::TRIM, command::WRITE_ZEROES].contains(&self.command)
    }

    pub(crate) fn range(&self) -> Range<u64> {
        self.offset..self.offset.saturating_add(self.length.into())
    }

    fn has(&self, flag: u16) -> bool {
        self.flags & flag != 0
    }
}

impl Export {
    /// The device operations that perform `request`, or the error reply that refuses it.
    pub(crate) fn plan(&self, request: &Request, payload: &Bytes) -> Result<Vec<Step>, Vec<Bytes>> {
        if let Err((errno, text)) = self.check(request) {
            return Err(self.error_reply(request, errno, text));
        }
        let (range, block_bytes) = (request.range(), self.geometry.block_size_bytes.into());
        let unmap = !request.has(command_flag::NO_HOLE);
        // FUA needs no step: every write is durable before its reply.
        Ok(match request.command {
            command::FLUSH => vec![Step::Flush],
            _ if range.is_empty() => Vec::new(),
            command::READ => steps::read(&range, block_bytes),
            command::WRITE => steps::write(&range, payload, block_bytes),
            command::WRITE_ZEROES => steps::write_zeroes(&range, unmap, block_bytes),
            command::TRIM => steps::trim(&range, block_bytes),
            command::BLOCK_STATUS => steps::allocation(&range, block_bytes),
            other => unreachable!("command {other} passed the check"),
        })
    }

    /// "Error values" says which error each invalid request gets.
    fn check(&self, request: &Request) -> Result<(), (Errno, &'static str)> {
        let allowed = match request.command {
            command::READ if self.structured => command_flag::DF,
            command::READ | command::WRITE | command::FLUSH | command::TRIM => 0,
            command::WRITE_ZEROES => command_flag::NO_HOLE | command_flag::FAST_ZERO,
            command::BLOCK_STATUS => command_flag::REQ_ONE,
            _ => return Err((Errno::EINVAL, "unknown command")),
        };
        if request.has(!(allowed | command_flag::FUA)) {
            return Err((Errno::EINVAL, "invalid flags for this command"));
        }
        if request.is_write() && self.geometry.read_only {
            return Err((Errno::EPERM, "the export is read-only"));
        }
        match request.command {
            command::FLUSH if request.offset != 0 || request.length != 0 => {
                Err((Errno::EINVAL, "a flush has no offset or length"))
            }
            _ if request.range().end > size_bytes(self.geometry) => {
                Err((beyond_the_end(request), "beyond the end of the export"))
            }
            command::READ if request.length > PAYLOAD_BYTES_MAX => Err((
                if self.structured {
                    Errno::EOVERFLOW
                } else {
                    Errno::EINVAL
                },
                "larger than the maximum payload",
            )),
            command::BLOCK_STATUS if !self.allocation => {
                Err((Errno::EINVAL, "no metadata context was selected"))
            }
            command::BLOCK_STATUS if request.length == 0 => {
                Err((Errno::EINVAL, "the range is empty"))
            }
            _ => Ok(()),
        }
    }

    /// The reply to a request that was performed, or the reason to close the connection instead.
    pub(crate) fn reply(
        &self,
        request: &Request,
        result: Result<Output, BlockError>,
    ) -> Result<Vec<Bytes>, Ending> {
        let error = match result {
            Ok(output) => return Ok(self.success_reply(request, output)),
            Err(error) => error,
        };
        let errno = match error {
            BlockError::OutcomeUnknown if active(Mutant::NbdUnknownAnsweredAsFailed) => Errno::EIO,
            BlockError::OutcomeUnknown => return Err(Ending::OutcomeUnknown),
            BlockError::Gone => return Err(Ending::Withdrawn),
            BlockError::NoSpace => Errno::ENOSPC,
            BlockError::ReadOnly | BlockError::Reserved => Errno::EPERM,
            // The disk has shrunk. Not ENOSPC, at which a hypervisor would wait for space.
            BlockError::OutOfRange => Errno::EINVAL,
            BlockError::Busy
            | BlockError::Unavailable
            | BlockError::Cancelled
            | BlockError::Key(_)
            | BlockError::Medium(_) => Errno::EIO,
        };
        Ok(self.error_reply(request, errno, &error.to_string()))
    }

    fn success_reply(&self, request: &Request, output: Output) -> Vec<Bytes> {
        let cookie = request.cookie;
        match request.command {
            // A data chunk cannot be empty, and a read cannot have a simple reply.
            command::READ if self.structured && request.length == 0 => {
                final_chunk(cookie, chunk::NONE, &[], Vec::new())
            }
            command::READ if self.structured => {
                let offset = request.offset.to_be_bytes();
                final_chunk(cookie, chunk::OFFSET_DATA, &offset, output.data)
            }
            command::BLOCK_STATUS => {
                let mut fields = BASE_ALLOCATION_ID.to_be_bytes().to_vec();
                for (length, allocated) in self.descriptors(request, &output.extents) {
                    let allocated = allocated && !active(Mutant::NbdDataReportedAsHole);
                    fields.put_u32(length);
                    fields.put_u32(if allocated { 0 } else { STATE_HOLE_AND_ZERO });
                }
                final_chunk(cookie, chunk::BLOCK_STATUS, &fields, Vec::new())
            }
            _ => std::iter::once(simple_reply(cookie, None))
                .chain(output.data)
                .collect(),
        }
    }

    /// Clips the device's extents, which begin at a block boundary, to the request, and merges equal
    /// neighbours: (length, allocated).
    fn descriptors(&self, request: &Request, extents: &[AllocationExtent]) -> Vec<(u32, bool)> {
        let range = request.range();
        let mut start = range.start - range.start % u64::from(self.geometry.block_size_bytes);
        let mut descriptors: Vec<(u32, bool)> = Vec::new();
        for extent in extents {
            let end = start + extent.length_bytes;
            let length = end.min(range.end).saturating_sub(start.max(range.start));
            let length = u32::try_from(length).expect("clipped to the request");
            match descriptors.last_mut() {
                _ if length == 0 => {}
                Some(last) if last.1 == extent.allocated => last.0 += length,
                _ => descriptors.push((length, extent.allocated)),
            }
            start = end;
        }
        assert!(
            !descriptors.is_empty(),
            "a device reports at least one extent"
        );
        descriptors.truncate(if request.has(command_flag::REQ_ONE) {
            1
        } else {
            EXTENTS_MAX
        });
        descriptors
    }

    fn error_reply(&self, request: &Request, errno: Errno, text: &str) -> Vec<Bytes> {
        if !self.structured {
            return vec![simple_reply(request.cookie, Some(errno))];
        }
        let text = displayable(text);
        let mut fields = errno.0.to_be_bytes().to_vec();
        fields.put_u16(u16::try_from(text.len()).expect("at most 4096"));
        fields.put_slice(text.as_bytes());
        final_chunk(request.cookie, chunk::ERROR, &fields, Vec::new())
    }
}

fn beyond_the_end(request: &Request) -> Errno {
    match request.command {
        command::WRITE | command::WRITE_ZEROES => Errno::ENOSPC,
        _ => Errno::EINVAL,
    }
}
