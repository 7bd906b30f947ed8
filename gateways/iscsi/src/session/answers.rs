//! What a session answers: data and status of commands, pings, text.
//!
//! Invariant: the last Data-In PDU of a command that went well carries its status; everything else
//! has a response of its own (RFC 7143 11.7.3).

use bytes::Bytes;
use hedgerow_env::Instant;
use hedgerow_env::mutants::{Mutant, active};

use super::Effect;
use super::full::FullFeature;
use super::task::Addressed;
use super::text::Shown;
use crate::codec::response::Residual;
use crate::codec::{Counters, HEADER_BYTES, Lun, Response, TAG_NONE, request, response};
use crate::port::TargetDescription;
use crate::scsi::execute::Reply;
use crate::scsi::inquiry::group_tag;
use crate::scsi::status;

impl FullFeature {
    /// Sends a NOP-In that asks for an answer (RFC 7143 11.19), and returns its transfer tag.
    pub(super) fn send_ping(&mut self, effects: &mut Vec<Effect>) -> u32 {
        let (transfer, counters) = (self.transfer_tag(), self.counters());
        effects.push(Effect::Send(Response::NopIn(response::NopIn {
            lun: Lun(0),
            task: TAG_NONE,
            transfer,
            counters,
            data: Bytes::new(),
        })));
        transfer
    }

    pub(super) fn request_echo(&mut self, since: Instant, now: Instant, effects: &mut Vec<Effect>) {
        if self.echo.needs_ping(since) {
            let transfer = self.send_ping(effects);
            self.echo.sent(transfer, self.counters().status, now);
        }
    }

    /// An echo releases every write that waits for it. So it counts only once the aborted writes have
    /// ended, and never for a session that a revert has outdated.
    pub(super) fn echo_after(&self, known: Option<Instant>) -> Option<Instant> {
        let answered = Some(self.echo.answered()).filter(|sent| Some(*sent) > known)?;
        let (target, session) = self.start.session.as_ref()?;
        (self.orphans.is_empty() && target.closing(*session).is_none()).then_some(answered)
    }

    pub(super) fn nop(&mut self, nop: request::NopOut, effects: &mut Vec<Effect>) {
        let mut data = nop.data;
        data.truncate(usize::try_from(self.start.agreed.peer_data_segment).unwrap_or(usize::MAX));
        let counters = self.numbered();
        effects.push(Effect::Send(Response::NopIn(response::NopIn {
            lun: nop.lun,
            task: nop.task,
            transfer: TAG_NONE,
            counters,
            data,
        })));
    }

    pub(super) fn text(
        &mut self,
        request: &request::Text,
        header: &[u8; HEADER_BYTES],
        effects: &mut Vec<Effect>,
    ) {
        let continuation = self.exchange.transfer == Some(request.transfer);
        if request.transfer != TAG_NONE && !continuation {
            return self.violation("a text request with a foreign tag", header, effects);
        }
        if !(continuation && self.exchange.has_rest()) {
            if self.exchange.add(&request.data).is_err() {
                return self.violation("a text that is too long", header, effects);
            }
            if request.continues {
                return self.send_text(request, Bytes::new(), false, effects);
            }
            let own = self
                .start
                .session
                .as_ref()
                .map(|(target, _)| target.name.as_str());
            let shown = Shown {
                own,
                names: self.start.targets.names(&self.start.peer),
            };
            let (targets, local) = (&self.start.targets, &self.start.local_address);
            let answered = self
                .exchange
                .answer(&mut self.start.agreed, &shown, |name| {
                    (targets.describe(name)).map_or_else(Vec::new, |it| portals(&it, local))
                });
            if answered.is_err() {
                return self.violation("a malformed text", header, effects);
            }
        }
        let limit = usize::try_from(self.start.agreed.peer_data_segment).unwrap_or(usize::MAX);
        let part = self.exchange.next_part(limit);
        self.send_text(request, part.data, part.continues, effects);
    }

    pub(super) fn send_text(
        &mut self,
        request: &request::Text,
        data: Bytes,
        continues: bool,
        effects: &mut Vec<Effect>,
    ) {
        // F only answers F, and a response has a transfer tag exactly without F (RFC 7143 11.11.1).
        let last = request.last && !request.continues && !continues;
        self.exchange.transfer = (!last).then(|| self.transfer_tag());
        let transfer = self.exchange.transfer.unwrap_or(TAG_NONE);
        let counters = self.numbered();
        effects.push(Effect::Send(Response::Text(response::Text {
            last,
            continues,
            lun: request.lun,
            task: request.task,
            transfer,
            counters,
            data,
        })));
    }

    /// Sends the data and the status of a command.
    pub(super) fn respond(
        &mut self,
        addressed: Addressed,
        reply: Reply,
        effects: &mut Vec<Effect>,
    ) {
        let length = u32::try_from(reply.data.len()).expect("transfers are limited");
        let residual = residual(addressed, &reply, length);
        let room = if addressed.reads {
            addressed.expected_bytes
        } else {
            0
        };
        let mut data = reply.data;
        data.truncate(usize::try_from(room).unwrap_or(usize::MAX));
        if !data.is_empty() && reply.status == status::GOOD {
            return self.send_data(addressed.task, data, residual, effects);
        }
        let sense = reply
            .sense
            .filter(|_| !active(Mutant::SenseLost))
            .map(|sense| sense.encode(addressed.descriptor_sense));
        let counters = self.numbered();
        effects.push(Effect::Send(Response::Command(response::Command {
            response: 0,
            status: reply.status,
            task: addressed.task,
            counters,
            expected_data: addressed.transfers,
            residual,
            sense: sense.unwrap_or_default(),
        })));
    }

    /// Data-In PDUs; the last one carries the status (RFC 7143 11.7.3).
    pub(super) fn send_data(
        &mut self,
        task: u32,
        mut data: Bytes,
        residual: Residual,
        effects: &mut Vec<Effect>,
    ) {
        let segment = self.start.agreed.peer_data_segment;
        let burst = self.start.agreed.max_burst;
        let (mut offset, mut data_sn, mut in_burst) = (0_u32, 0_u32, 0_u32);
        while !data.is_empty() {
            let rest = u32::try_from(data.len()).expect("transfers are limited");
            let length = rest.min(segment).min(burst - in_burst);
            let ends = length == rest;
            let counters = if ends {
                self.numbered()
            } else {
                Counters {
                    status: 0,
                    ..self.counters()
                }
            };
            in_burst += length;
            let last = ends || in_burst == burst;
            if last {
                in_burst = 0;
            }
            let length_here = usize::try_from(length).expect("within the data");
            effects.push(Effect::Send(Response::DataIn(response::DataIn {
                last,
                status: ends.then_some((status::GOOD, residual)),
                task,
                counters,
                data_sn,
                offset,
                data: data.split_to(length_here),
            })));
            offset += length;
            data_sn += 1;
        }
    }
}

/// A target's addresses with their group tags: this portal's, then those of the others.
fn portals(target: &TargetDescription, local_address: &str) -> Vec<(String, u16)> {
    let paths = target.paths();
    let tag = group_tag(paths.as_deref());
    let mut all: Vec<_> = target.portals.iter().map(|it| (it.clone(), tag)).collect();
    if all.is_empty() {
        all.push((local_address.to_owned(), tag));
    }
    for other in paths.iter().flat_map(|paths| &paths.others) {
        if all.iter().all(|(address, _)| *address != other.address) {
            all.push((other.address.clone(), other.group_tag));
        }
    }
    all
}

/// What was not moved of what the initiator expected, or would have been beyond it.
fn residual(addressed: Addressed, reply: &Reply, length: u32) -> Residual {
    let (wanted, expected) = if length > 0 {
        (
            length,
            if addressed.reads {
                addressed.expected_bytes
            } else {
                0
            },
        )
    } else if addressed.reads || reply.status == status::GOOD || addressed.wanted_out > 0 {
        (addressed.wanted_out, addressed.expected_bytes)
    } else {
        (0, addressed.expected_bytes)
    };
    match wanted.cmp(&expected) {
        std::cmp::Ordering::Equal => Residual::None,
        std::cmp::Ordering::Less if active(Mutant::ResidualMissing) => Residual::None,
        std::cmp::Ordering::Less => Residual::Underflow(expected - wanted),
        std::cmp::Ordering::Greater => Residual::Overflow(wanted - expected),
    }
}
