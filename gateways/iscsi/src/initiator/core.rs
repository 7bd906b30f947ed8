//! The initiator's core: commands and PDUs in, PDUs and results out.
//!
//! Commands beyond the target's window (MaxCmdSN) wait here, in order; callers bound their number.

use std::collections::{BTreeMap, VecDeque};

use bytes::{BufMut, Bytes, BytesMut};

use super::login::{DATA_SEGMENT_BYTES, Limits, Login, Next};
use super::{Command, CommandError, InitiatorConfig, Manner, RawCommand, SessionError};
use crate::codec::request::{self, Attribute};
use crate::codec::response::Residual;
use crate::codec::{Counters, Digests, Lun, RawPdu, Request, Response, TAG_NONE, response};

/// What the core wants done, in order.
#[derive(Debug, PartialEq, Eq)]
pub enum Output {
    /// Send a PDU.
    Send(Request),
    /// Use these digests from now on, and accept data segments of this length.
    Framing(Digests, usize),
    /// Login is over; commands go out.
    LoggedIn,
    /// A command ended; the ticket is the one that [`Initiator::submit`] gave.
    Completed(u64, Result<Bytes, CommandError>),
    /// The session cannot go on: close the connection. Commands under way are unknown.
    Failed(SessionError),
    /// The target confirmed the logout.
    LoggedOut,
}

#[derive(Debug)]
struct Running {
    ticket: u64,
    command_sn: u32,
    manner: Manner,
    /// For the target, which has been sent so much of it.
    data: Bytes,
    sent_bytes: u32,
    received: BytesMut,
    expected_bytes: u32,
}

impl Running {
    fn data_bytes(&self) -> u32 {
        u32::try_from(self.data.len()).expect("transfers are below 4 GiB")
    }
}

/// One session of an initiator.
#[derive(Debug)]
pub struct Initiator {
    lun: Lun,
    login: Option<Login>,
    limits: Option<Limits>,
    command_sn: u32,
    maximum_command: u32,
    status_sn: u32,
    next_ticket: u64,
    next_task: u32,
    /// Without a command it is a ping.
    waiting: VecDeque<(u64, Option<RawCommand>, Manner)>,
    running: BTreeMap<u32, Running>,
    /// Commands to be aborted, by the task of the request that says so.
    aborting: BTreeMap<u32, u32>,
    failed: bool,
}

/// Initiator task tag of the logout.
const LOGOUT_TASK: u32 = 0xffff_fffe;
/// ABORT TASK (RFC 7143 11.5.1).
const ABORT_TASK: u8 = 1;
/// Function complete, and the task does not exist (RFC 7143 11.6.1).
const ABORTED: [u8; 2] = [0, 1];

impl Initiator {
    /// A session that has not logged in; `challenge` is unpredictable and serves mutual CHAP.
    #[must_use]
    pub fn new(config: InitiatorConfig, challenge: [u8; 16]) -> Self {
        Self {
            lun: Lun::from_number(config.unit),
            login: Some(Login::new(config, challenge)),
            limits: None,
            command_sn: 1,
            maximum_command: 0,
            status_sn: 0,
            next_ticket: 0,
            next_task: 0,
            waiting: VecDeque::new(),
            running: BTreeMap::new(),
            aborting: BTreeMap::new(),
            failed: false,
        }
    }

    /// Begins the login.
    pub fn start(&mut self, out: &mut Vec<Output>) {
        if let Some(login) = &self.login {
            out.push(Output::Send(login.first()));
        }
    }

    /// Commands that have not ended.
    #[must_use]
    pub fn unfinished(&self) -> usize {
        self.waiting.len() + self.running.len()
    }

    /// Sends a command, now or when login and window allow.
    pub fn submit(&mut self, command: Command, manner: Manner, out: &mut Vec<Output>) -> u64 {
        let raw = (command != Command::Ping).then(|| encode(&command));
        self.enqueue(raw, manner, out)
    }

    /// As [`Initiator::submit`], for any CDB.
    pub fn submit_raw(&mut self, command: RawCommand, out: &mut Vec<Output>) -> u64 {
        self.enqueue(Some(command), Manner::Usual, out)
    }

    fn enqueue(
        &mut self,
        command: Option<RawCommand>,
        manner: Manner,
        out: &mut Vec<Output>,
    ) -> u64 {
        self.next_ticket += 1;
        self.waiting.push_back((self.next_ticket, command, manner));
        self.send_waiting(out);
        self.next_ticket
    }

    /// Asks the target to abort a command. It ends as aborted once the target has confirmed that, unless its
    /// answer comes first.
    pub fn abort(&mut self, ticket: u64, out: &mut Vec<Output>) {
        if let Some(at) = self.waiting.iter().position(|(one, ..)| *one == ticket) {
            self.waiting.remove(at);
            return out.push(Output::Completed(ticket, Err(CommandError::Aborted)));
        }
        let mut running = self.running.iter();
        let found = running.find(|(_, running)| running.ticket == ticket);
        let Some((referenced_task, running)) = found.map(|(task, running)| (*task, running)) else {
            return;
        };
        let referenced_command_sn = running.command_sn;
        self.next_task = (self.next_task + 1) & 0x7fff_ffff;
        let task = self.next_task;
        self.aborting.insert(task, referenced_task);
        out.push(Output::Send(Request::TaskManagement(
            request::TaskManagement {
                immediate: true,
                function: ABORT_TASK,
                lun: self.lun,
                task,
                referenced_task,
                command_sn: self.command_sn,
                expected_status: self.status_sn,
                referenced_command_sn,
            },
        )));
    }

    /// Closes the session in order; commands under way are aborted by the target.
    pub fn log_out(&mut self, out: &mut Vec<Output>) {
        out.push(Output::Send(Request::Logout(request::Logout {
            immediate: true,
            reason: 0,
            task: LOGOUT_TASK,
            connection: 0,
            command_sn: self.command_sn,
            expected_status: self.status_sn,
        })));
    }

    /// The connection ended: every unfinished command's outcome is unknown.
    pub fn disconnected(&mut self, out: &mut Vec<Output>) {
        self.failed = true;
        let waiting = std::mem::take(&mut self.waiting)
            .into_iter()
            .map(|(ticket, ..)| ticket);
        let running = std::mem::take(&mut self.running)
            .into_values()
            .map(|running| running.ticket);
        let mut tickets: Vec<u64> = waiting.chain(running).collect();
        tickets.sort_unstable();
        out.extend(
            tickets
                .into_iter()
                .map(|t| Output::Completed(t, Err(CommandError::Unknown))),
        );
    }

    /// Takes a PDU of the target.
    pub fn handle(&mut self, pdu: &RawPdu, out: &mut Vec<Output>) {
        if self.failed {
            return;
        }
        let outcome = match Response::decode(pdu) {
            Ok(response) => self.response(response, out),
            Err(_) => Err(SessionError::Protocol("malformed PDU")),
        };
        match outcome {
            Ok(()) => self.send_waiting(out),
            Err(error) => {
                self.failed = true;
                out.push(Output::Failed(error));
            }
        }
    }

    fn response(&mut self, pdu: Response, out: &mut Vec<Output>) -> Result<(), SessionError> {
        match pdu {
            Response::Login(reply) => self.log_in(&reply, out),
            Response::NopIn(nop) => self.nop(&nop, out),
            Response::Command(reply) => self.ended(&reply, out),
            Response::DataIn(data) => self.data_in(&data, out),
            Response::ReadyToTransfer(request) => self.transfer(&request, out),
            Response::Logout(reply) => {
                self.count(reply.counters, true);
                out.push(Output::LoggedOut);
                Ok(())
            }
            Response::TaskManagement(reply) => self.aborted(reply, out),
            Response::Text(_) => Err(SessionError::Protocol("an answer to nothing")),
            Response::Async(_) => Err(SessionError::EndedByTarget),
            Response::Reject(reply) => Err(SessionError::Rejected {
                reason: reply.reason,
            }),
        }
    }

    fn log_in(
        &mut self,
        reply: &response::Login,
        out: &mut Vec<Output>,
    ) -> Result<(), SessionError> {
        let login = self
            .login
            .as_mut()
            .ok_or(SessionError::Protocol("a second login"))?;
        match login.response(reply)? {
            Next::Send(mut request) => {
                self.status_sn = reply.counters.status.wrapping_add(1);
                if let Request::Login(login) = &mut request {
                    login.expected_status = self.status_sn;
                }
                out.push(Output::Send(request));
            }
            Next::Done(limits) => {
                self.status_sn = reply.counters.status.wrapping_add(1);
                self.maximum_command = reply.counters.maximum_command;
                self.limits = Some(limits);
                self.login = None;
                let length = usize::try_from(DATA_SEGMENT_BYTES).expect("a small number");
                out.push(Output::Framing(limits.digests, length));
                out.push(Output::LoggedIn);
            }
        }
        Ok(())
    }

    /// Takes a PDU's counters; `numbered` when its StatSN is its own.
    fn count(&mut self, counters: Counters, numbered: bool) {
        if numbered {
            self.status_sn = counters.status.wrapping_add(1);
        }
        let ahead = counters.maximum_command.wrapping_sub(self.maximum_command);
        if ahead < 1 << 31 {
            self.maximum_command = counters.maximum_command;
        }
    }

    fn send_waiting(&mut self, out: &mut Vec<Output>) {
        let Some(limits) = self.limits else { return };
        // The window is open while CmdSN is not beyond MaxCmdSN (serial arithmetic).
        while self.maximum_command.wrapping_sub(self.command_sn) < 1 << 31 {
            let Some((ticket, command, manner)) = self.waiting.pop_front() else {
                return;
            };
            self.send(limits, ticket, command, manner, out);
        }
    }

    fn send(
        &mut self,
        limits: Limits,
        ticket: u64,
        command: Option<RawCommand>,
        manner: Manner,
        out: &mut Vec<Output>,
    ) {
        self.next_task = (self.next_task + 1) & 0x7fff_ffff;
        let task = self.next_task;
        let is_ping = command.is_none();
        let RawCommand {
            cdb,
            data,
            expected_bytes,
        } = command.unwrap_or_else(|| RawCommand::reading(&[], 0));
        let mut running = Running {
            ticket,
            command_sn: self.command_sn,
            manner,
            data,
            sent_bytes: 0,
            received: BytesMut::new(),
            expected_bytes,
        };
        self.command_sn = self.command_sn.wrapping_add(1);
        if is_ping {
            out.push(Output::Send(Request::NopOut(request::NopOut {
                immediate: false,
                lun: Lun(0),
                task,
                transfer: TAG_NONE,
                command_sn: running.command_sn,
                expected_status: self.status_sn,
                data: Bytes::new(),
            })));
        } else {
            running.sent_bytes = self.send_command(limits, task, cdb, &running, out);
        }
        self.running.insert(task, running);
    }

    /// Sends a command and what may come unasked of its data; answers how much that is.
    fn send_command(
        &self,
        limits: Limits,
        task: u32,
        cdb: [u8; 16],
        running: &Running,
        out: &mut Vec<Output>,
    ) -> u32 {
        let length = running.data_bytes();
        let first = if running.manner == Manner::Solicited {
            0
        } else {
            limits.first_burst.min(length)
        };
        let immediate = if limits.immediate_data {
            first.min(limits.peer_data_segment)
        } else {
            0
        };
        let unsolicited = !limits.initial_r2t && immediate < first;
        let attribute = if running.manner == Manner::Ordered {
            Attribute::Ordered
        } else {
            Attribute::Simple
        };
        out.push(Output::Send(Request::Command(request::Command {
            immediate: false,
            last: !unsolicited,
            reads: running.expected_bytes > 0,
            writes: length > 0,
            attribute,
            lun: self.lun,
            task,
            expected_bytes: running.expected_bytes.max(length),
            command_sn: running.command_sn,
            expected_status: self.status_sn,
            cdb,
            cdb_rest: Bytes::new(),
            data: part(&running.data, 0, immediate),
        })));
        if !unsolicited {
            return immediate;
        }
        self.send_data(limits, task, TAG_NONE, &running.data, immediate..first, out);
        first
    }

    fn send_data(
        &self,
        limits: Limits,
        task: u32,
        transfer: u32,
        data: &Bytes,
        range: std::ops::Range<u32>,
        out: &mut Vec<Output>,
    ) {
        let (mut offset, mut data_sn) = (range.start, 0);
        while offset < range.end {
            let length = limits.peer_data_segment.min(range.end - offset);
            out.push(Output::Send(Request::DataOut(request::DataOut {
                last: offset + length == range.end,
                lun: self.lun,
                task,
                transfer,
                expected_status: self.status_sn,
                data_sn,
                offset,
                data: part(data, offset, length),
            })));
            offset += length;
            data_sn += 1;
        }
    }

    fn transfer(
        &mut self,
        request: &response::ReadyToTransfer,
        out: &mut Vec<Output>,
    ) -> Result<(), SessionError> {
        self.count(request.counters, false);
        let unasked = SessionError::Protocol("an R2T for nothing");
        let limits = self.limits.ok_or(unasked.clone())?;
        let running = self.running.get_mut(&request.task).ok_or(unasked)?;
        let start = running.sent_bytes;
        let end = start.saturating_add(request.length_bytes);
        // DataSequenceInOrder is Yes: no R2T goes back or leaves anything out (RFC 7143 13.19).
        if request.offset != start || end == start || end > running.data_bytes() {
            return Err(SessionError::Protocol(
                "an R2T for other data than the next",
            ));
        }
        running.sent_bytes = end;
        let data = running.data.clone();
        self.send_data(
            limits,
            request.task,
            request.transfer,
            &data,
            start..end,
            out,
        );
        Ok(())
    }

    fn nop(&mut self, nop: &response::NopIn, out: &mut Vec<Output>) -> Result<(), SessionError> {
        self.count(nop.counters, nop.task != TAG_NONE);
        if nop.task != TAG_NONE {
            let running = self.running.remove(&nop.task);
            let running = running.ok_or(SessionError::Protocol("a NOP-In for nothing"))?;
            out.push(Output::Completed(running.ticket, Ok(Bytes::new())));
        }
        if nop.transfer != TAG_NONE {
            out.push(Output::Send(Request::NopOut(request::NopOut {
                immediate: true,
                lun: nop.lun,
                task: TAG_NONE,
                transfer: nop.transfer,
                command_sn: self.command_sn,
                expected_status: self.status_sn,
                data: Bytes::new(),
            })));
        }
        Ok(())
    }

    fn data_in(
        &mut self,
        pdu: &response::DataIn,
        out: &mut Vec<Output>,
    ) -> Result<(), SessionError> {
        self.count(pdu.counters, pdu.status.is_some());
        let nothing = SessionError::Protocol("data for nothing");
        let running = self.running.get_mut(&pdu.task).ok_or(nothing)?;
        let expected = usize::try_from(running.expected_bytes).expect("32 bits fit");
        let in_order = u64::from(pdu.offset) == running.received.len() as u64;
        if !in_order || running.received.len() + pdu.data.len() > expected {
            return Err(SessionError::Protocol(
                "data out of order or beyond the end",
            ));
        }
        running.received.extend_from_slice(&pdu.data);
        if let Some(status) = pdu.status {
            self.complete(pdu.task, status, &Bytes::new(), out);
        }
        Ok(())
    }

    fn aborted(
        &mut self,
        reply: response::TaskManagement,
        out: &mut Vec<Output>,
    ) -> Result<(), SessionError> {
        self.count(reply.counters, true);
        let task = self.aborting.remove(&reply.task);
        let task = task.ok_or(SessionError::Protocol("an answer to nothing"))?;
        if !ABORTED.contains(&reply.response) {
            return Err(SessionError::Protocol("ABORT TASK was refused"));
        }
        // Its answer may have come before.
        if let Some(running) = self.running.remove(&task) {
            out.push(Output::Completed(
                running.ticket,
                Err(CommandError::Aborted),
            ));
        }
        Ok(())
    }

    fn ended(
        &mut self,
        reply: &response::Command,
        out: &mut Vec<Output>,
    ) -> Result<(), SessionError> {
        self.count(reply.counters, true);
        if !self.running.contains_key(&reply.task) {
            return Err(SessionError::Protocol("a response to nothing"));
        }
        let status = (reply.status, reply.residual);
        self.complete(reply.task, status, &reply.sense, out);
        Ok(())
    }

    fn complete(
        &mut self,
        task: u32,
        (status, residual): (u8, Residual),
        sense: &Bytes,
        out: &mut Vec<Output>,
    ) {
        let Some(running) = self.running.remove(&task) else {
            return;
        };
        // What was expected and did not come is named, and so is what the CDB says beyond it.
        let (under, over) = match residual {
            Residual::None => (0, 0),
            Residual::Underflow(bytes) => (bytes, 0),
            Residual::Overflow(bytes) => (0, bytes),
        };
        let received = running.received.len() as u64 + u64::from(under);
        let complete =
            received == u64::from(running.expected_bytes) && over == running.manner.missing_bytes();
        let result = match status {
            0x00 if !complete => Err(CommandError::Length),
            0x00 => Ok(running.received.freeze()),
            0x02 => Err(sense_of(sense)),
            0x08 | 0x28 => Err(CommandError::Busy),
            0x18 => Err(CommandError::ReservationConflict),
            status => Err(CommandError::Status { status }),
        };
        out.push(Output::Completed(running.ticket, result));
    }
}

fn sense_of(sense: &[u8]) -> CommandError {
    let (key, code) = match sense {
        [
            0x70 | 0xf0,
            _,
            key,
            _,
            _,
            _,
            _,
            _,
            _,
            _,
            _,
            _,
            asc,
            ascq,
            ..,
        ] => (*key, [*asc, *ascq]),
        [0x72, key, asc, ascq, ..] => (*key, [*asc, *ascq]),
        _ => return CommandError::Status { status: 0x02 },
    };
    CommandError::Sense {
        key: key & 0x0f,
        code: u16::from_be_bytes(code),
    }
}

fn part(data: &Bytes, offset: u32, length: u32) -> Bytes {
    let start = usize::try_from(offset).expect("32 bits fit");
    data.slice(start..start + usize::try_from(length).expect("32 bits fit"))
}

fn encode(command: &Command) -> RawCommand {
    let mut cdb = [0; 16];
    let mut range = |opcode: u8, first_block: u64, block_count: u32| {
        cdb[0] = opcode;
        cdb[2..10].copy_from_slice(&first_block.to_be_bytes());
        cdb[10..14].copy_from_slice(&block_count.to_be_bytes());
    };
    let (data, expected) = match command {
        Command::Read {
            first_block,
            block_count,
            block_size_bytes,
        } => {
            range(0x88, *first_block, *block_count);
            (None, block_count.saturating_mul(*block_size_bytes))
        }
        Command::Write {
            first_block,
            block_count,
            data,
        } => {
            range(0x8a, *first_block, *block_count);
            (Some(data.clone()), 0)
        }
        Command::WriteZeroes {
            first_block,
            block_count,
        } => {
            range(0x93, *first_block, *block_count);
            cdb[1] = 0x01; // NDOB
            (None, 0)
        }
        Command::Unmap { ranges } => {
            let descriptors = u16::try_from(16 * ranges.len()).expect("no target takes so many");
            cdb[0] = 0x42;
            cdb[7..9].copy_from_slice(&(8 + descriptors).to_be_bytes());
            let mut list = BytesMut::new();
            list.put_u16(6 + descriptors);
            list.put_u16(descriptors);
            list.put_u32(0);
            for (first_block, block_count) in ranges {
                list.put_u64(*first_block);
                list.put_u32(*block_count);
                list.put_u32(0);
            }
            (Some(list.freeze()), 0)
        }
        Command::Flush => {
            cdb[0] = 0x91;
            (None, 0)
        }
        Command::ReadCapacity => {
            cdb[..2].copy_from_slice(&[0x9e, 0x10]);
            // More than there is, as initiators do that ask for whatever there may be one day.
            cdb[13] = 64;
            (None, 64)
        }
        Command::TestUnitReady | Command::Ping => (None, 0),
    };
    RawCommand {
        cdb,
        data: data.unwrap_or_default(),
        expected_bytes: expected,
    }
}
