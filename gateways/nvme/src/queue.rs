//! [`Queue`]: the transport state of one connection, which carries one queue pair.
//!
//! Invariants: a host has no more commands outstanding than its queue has entries; data is accepted
//! only as it was requested, so a transfer never outgrows its buffer.
//! Does not: do I/O, or interpret a command.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use hedgerow_env::mutants::{Mutant, active};

use crate::command::{Command, Status};
use crate::ending::Ending;
use crate::pdu::encode::Completion;
use crate::pdu::{DataHeader, Decoder, Fatal, FatalError, Format, Pdu};

/// The most entries of a queue. Linux asks for as many.
pub(crate) const QUEUE_ENTRIES_MAX: u16 = 128;

/// What the connection has to act on.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Event {
    /// Send this PDU.
    Initialized(Bytes),
    /// Execute this command, which has come with this data. A wrong data digest fails only the
    /// command, and the host may send it again.
    Command(Command, Result<Bytes, Status>),
    /// The transfer with this tag has ended.
    Received(u16, Result<Bytes, Status>),
}

/// Data that was requested with an R2T.
#[derive(Debug)]
struct Transfer {
    command_id: u16,
    length: usize,
    data: BytesMut,
    is_intact: bool,
}

/// One queue pair. It must not be used for input after an error.
#[derive(Debug, Default)]
pub(crate) struct Queue {
    decoder: Decoder,
    format: Format,
    id: u16,
    /// `None` before Connect.
    entries: Option<u16>,
    /// Commands so far, of which the head pointer is the remainder.
    received: u64,
    outstanding: u16,
    transfers: BTreeMap<u16, Transfer>,
    last_tag: u16,
    /// The tag of the data PDU that is arriving.
    arriving: u16,
}

impl Queue {
    /// Consumes `input` up to the next event. `None`: all of it is used up.
    pub(crate) fn next(&mut self, input: &mut Bytes) -> Result<Option<Event>, Ending> {
        while let Some(pdu) = self.decoder.next(input)? {
            match pdu {
                Pdu::Initialize(format) => {
                    self.format = format;
                    return Ok(Some(Event::Initialized(format.initialized())));
                }
                Pdu::Terminate(status) => return Err(Ending::Terminated(status)),
                Pdu::Capsule { command, data } => {
                    if self.outstanding >= self.entries() {
                        return Err(Ending::QueueOverflow);
                    }
                    self.outstanding += 1;
                    self.received += 1;
                    let data = data.ok_or(Status::TRANSIENT_TRANSPORT_ERROR);
                    return Ok(Some(Event::Command(command, data)));
                }
                Pdu::DataHeader(header) => self.begin_data(&header)?,
                Pdu::Data(data) => self.arriving().data.extend_from_slice(&data),
                Pdu::DataEnd { is_intact } => {
                    if let Some(event) = self.end_data(is_intact) {
                        return Ok(Some(event));
                    }
                }
            }
        }
        Ok(None)
    }

    pub(crate) fn format(&self) -> Format {
        self.format
    }

    /// A Connect command has succeeded.
    pub(crate) fn connect(&mut self, id: u16, entries: u16) {
        (self.id, self.entries) = (id, Some(entries));
    }

    /// Requests the data of `command`, whose length the caller has checked and paid for. Returns the
    /// transfer's tag and the R2T.
    pub(crate) fn solicit(&mut self, command: &Command) -> (u16, Bytes) {
        // There are far fewer outstanding commands than tags.
        loop {
            self.last_tag = self.last_tag.wrapping_add(1);
            if !self.transfers.contains_key(&self.last_tag) {
                break;
            }
        }
        let (command_id, tag) = (command.id(), self.last_tag);
        let length = crate::command::index(command.buffer_bytes());
        let transfer = Transfer {
            command_id,
            length,
            data: hedgerow_env::aligned_buffer(length),
            is_intact: true,
        };
        self.transfers.insert(tag, transfer);
        (tag, self.format.ready_to_transfer(command_id, tag, length))
    }

    /// Whether the host owes data.
    pub(crate) fn awaits_data(&self) -> bool {
        !self.transfers.is_empty()
    }

    /// The response capsule of a command. Call it just before sending, because it frees the command's
    /// entry: a host that reads no responses then cannot make them pile up.
    pub(crate) fn complete(&mut self, command_id: u16, status: Status, result: u64) -> Bytes {
        self.outstanding -= 1;
        let head = self.received % u64::from(self.entries());
        self.format.response(Completion {
            result,
            queue_head: u16::try_from(head).expect("below the number of entries"),
            queue_id: self.id,
            command_id,
            status,
        })
    }

    fn entries(&self) -> u16 {
        self.entries.unwrap_or(QUEUE_ENTRIES_MAX)
    }

    fn arriving(&mut self) -> &mut Transfer {
        let transfer = self.transfers.get_mut(&self.arriving);
        transfer.expect("the header of this data named a transfer")
    }

    fn begin_data(&mut self, header: &DataHeader) -> Result<(), Fatal> {
        let Some(transfer) = self.transfers.get(&header.tag) else {
            return Err(FatalError::InvalidField(10).of(&header.bytes));
        };
        let end = header.offset.saturating_add(header.length);
        let error = if header.command_id != transfer.command_id {
            FatalError::InvalidField(8)
        } else if end > transfer.length {
            FatalError::OutOfRange
        } else if header.offset != transfer.data.len() {
            FatalError::Sequence
        } else if header.is_last != (end == transfer.length) {
            FatalError::InvalidField(1)
        } else {
            self.arriving = header.tag;
            return Ok(());
        };
        Err(error.of(&header.bytes))
    }

    fn end_data(&mut self, is_intact: bool) -> Option<Event> {
        let transfer = self.arriving();
        transfer.is_intact &= is_intact || active(Mutant::NvmeDataDigestUnchecked);
        if transfer.data.len() < transfer.length {
            return None;
        }
        let transfer = self.transfers.remove(&self.arriving)?;
        let data = transfer.is_intact.then(|| transfer.data.freeze());
        let data = data.ok_or(Status::TRANSIENT_TRANSPORT_ERROR);
        Some(Event::Received(self.arriving, data))
    }
}
