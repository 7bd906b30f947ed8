//! [`Exchange`]: the commands in flight on one queue, and what the target's PDUs mean for them.
//!
//! Invariant: a command succeeds only after all of its data has moved, in order.
//! Does not: do I/O, or limit the commands in flight.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};

use super::pdu::{Codec, Pdu};
use super::request::Request;
use super::{HostError, require};

const DO_NOT_RETRY: u16 = 1 << 14;
const STATUS_CODE: u16 = 0x7ff;

/// The answer to a command that has succeeded.
#[derive(Debug)]
pub(super) struct Completion {
    /// Dwords 0 and 1.
    pub(super) result: u64,
    pub(super) data: Bytes,
}

/// What the driver does after a PDU.
pub(super) enum Step<T> {
    Nothing,
    Send(Vec<Bytes>),
    Complete(T, Result<Completion, HostError>),
}

struct Pending<T> {
    waiter: T,
    request: Request,
    sent_bytes: usize,
    received: BytesMut,
}

/// `T` is whoever waits for a command.
pub(super) struct Exchange<T> {
    codec: Codec,
    queue: u16,
    is_strict: bool,
    /// The target's MAXH2CDATA.
    data_bytes_max: usize,
    last_id: u16,
    pending: BTreeMap<u16, Pending<T>>,
}

impl<T> Exchange<T> {
    pub(super) fn new(codec: Codec, queue: u16, is_strict: bool, data_bytes_max: usize) -> Self {
        Self {
            codec,
            queue,
            is_strict,
            data_bytes_max,
            last_id: 0,
            pending: BTreeMap::new(),
        }
    }

    /// Returns the command's capsule, which includes data of up to `capsule_bytes`.
    pub(super) fn submit(
        &mut self,
        request: Request,
        capsule_bytes: usize,
        waiter: T,
    ) -> Vec<Bytes> {
        // The identifier 0xffff is reserved for errors without a command.
        let mut ids = (self.last_id + 1..u16::MAX).chain(0..=self.last_id);
        let id = ids.find(|id| !self.pending.contains_key(id));
        self.last_id = id.expect("a queue has fewer entries than there are identifiers");
        let is_in_capsule = (1..=capsule_bytes).contains(&request.data_out.len());
        let sent_bytes = usize::from(is_in_capsule) * request.data_out.len();
        let entry = request.entry(self.last_id, is_in_capsule);
        let capsule = (self.codec).capsule(&entry, request.data_out.slice(..sent_bytes));
        let pending = Pending {
            waiter,
            request,
            sent_bytes,
            received: BytesMut::new(),
        };
        self.pending.insert(self.last_id, pending);
        capsule
    }

    /// An error ends the connection.
    pub(super) fn receive(&mut self, pdu: Pdu) -> Result<Step<T>, HostError> {
        let unknown = |id| HostError::Protocol(format!("a PDU names the unknown command {id}"));
        match pdu {
            Pdu::Initialized { .. } => Err(HostError::Protocol("a second ICResp".to_owned())),
            Pdu::Response {
                id,
                queue,
                result,
                status,
            } => {
                require(
                    status != 0 || queue == self.queue || !self.is_strict,
                    "a response names another queue",
                )?;
                let pending = self.pending.remove(&id).ok_or_else(|| unknown(id))?;
                pending.complete(result, status)
            }
            Pdu::Data {
                id,
                offset,
                data,
                is_last,
                is_success,
            } => {
                // The flag is allowed only if Connect has turned submission queue flow control off,
                // but Linux takes it always.
                require(
                    !(is_success && self.is_strict),
                    "C2HData stands in for a response",
                )?;
                let pending = self.pending.get_mut(&id).ok_or_else(|| unknown(id))?;
                let (end, expected) = (offset + data.len(), pending.request.data_in_bytes);
                let is_next = offset == pending.received.len() && end <= expected;
                require(is_next, "C2HData is out of order, or too long")?;
                require(is_last == (end == expected), "C2HData has a wrong LAST_PDU")?;
                pending.received.extend_from_slice(&data);
                if !is_success {
                    return Ok(Step::Nothing);
                }
                let pending = self.pending.remove(&id).ok_or_else(|| unknown(id))?;
                pending.complete(0, 0)
            }
            Pdu::ReadyToTransfer {
                id,
                tag,
                offset,
                length,
            } => {
                let pending = self.pending.get_mut(&id).ok_or_else(|| unknown(id))?;
                let (data, end) = (&pending.request.data_out, offset + length);
                let is_next = offset == pending.sent_bytes && length > 0 && end <= data.len();
                require(is_next, "an R2T is out of order, empty or too long")?;
                pending.sent_bytes = end;
                let pdus = (offset..end).step_by(self.data_bytes_max).flat_map(|from| {
                    let to = end.min(from + self.data_bytes_max);
                    (self.codec).data((id, tag), from, data.slice(from..to), to == end)
                });
                Ok(Step::Send(pdus.collect()))
            }
        }
    }
}

impl<T> Pending<T> {
    fn complete(self, result: u64, status: u16) -> Result<Step<T>, HostError> {
        if status != 0 {
            let error = HostError::Status {
                code: status & STATUS_CODE,
                do_not_retry: status & DO_NOT_RETRY != 0,
            };
            return Ok(Step::Complete(self.waiter, Err(error)));
        }
        let is_whole = self.sent_bytes == self.request.data_out.len()
            && self.received.len() == self.request.data_in_bytes;
        require(is_whole, "a command succeeded without all of its data")?;
        let data = self.received.freeze();
        Ok(Step::Complete(self.waiter, Ok(Completion { result, data })))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_completes_a_command_only_at_a_lenient_host_and_when_it_is_whole() {
        for (is_strict, bytes, completes) in [(false, 8, true), (false, 4, false), (true, 8, false)]
        {
            let mut exchange = Exchange::new(Codec { has_digests: false }, 0, is_strict, 4096);
            exchange.submit(Request::get_log(2, 0, 8), 0, ());
            let step = exchange.receive(Pdu::Data {
                id: 1,
                offset: 0,
                data: vec![7; bytes].into(),
                is_last: bytes == 8,
                is_success: true,
            });
            assert_eq!(step.is_ok(), completes);
            assert_eq!(matches!(step, Ok(Step::Complete((), Ok(_)))), completes);
        }
    }
}
