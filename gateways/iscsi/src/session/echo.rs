//! [`Echo`]: the proof that an initiator still uses its session, which a device demands before the
//! session writes under a new attachment or beside a newer session (docs/protocol/late-writes.md).
//!
//! TCP keeps its order, so every abort that the initiator sent before its answer has been read.

use std::collections::VecDeque;

use hedgerow_env::Instant;

use crate::codec::{HEADER_BYTES, request};

/// Each login to the disk may ask for a ping. Beyond so many, the newest is forgotten for the next.
const PINGS_MAX: usize = 8;

/// A NOP-In that is not answered yet.
#[derive(Debug, Clone, Copy)]
struct Ping {
    transfer: u32,
    /// The StatSN of the next response.
    status_sn: u32,
    sent: Instant,
}

#[derive(Debug)]
pub(super) struct Echo {
    /// Oldest first.
    pings: VecDeque<Ping>,
    /// The initiator has answered something that was sent then or later.
    answered: Instant,
}

impl Echo {
    /// For a connection that was accepted at `accepted`. Its login is the first proof.
    pub(super) fn new(accepted: Instant) -> Self {
        Self {
            pings: VecDeque::new(),
            answered: accepted,
        }
    }

    pub(super) fn answered(&self) -> Instant {
        self.answered
    }

    /// Whether a proof from `since` on needs another ping.
    pub(super) fn needs_ping(&self, since: Instant) -> bool {
        self.pings.back().map_or(self.answered, |ping| ping.sent) < since
    }

    pub(super) fn sent(&mut self, transfer: u32, status_sn: u32, now: Instant) {
        self.pings.truncate(PINGS_MAX - 1);
        self.pings.push_back(Ping {
            transfer,
            status_sn,
            sent: now,
        });
    }

    /// Takes the header of any PDU. Boot firmware may ignore a NOP-In, so a PDU also counts if its
    /// ExpStatSN acknowledges a later response, such as the BUSY of a write that waited (RFC 7143 4.2.2.2).
    pub(super) fn received(&mut self, opcode: u8, header: &[u8; HEADER_BYTES]) {
        let word = |at: usize| u32::from_be_bytes(std::array::from_fn(|byte| header[at + byte]));
        let is_answered = |ping: &Ping| {
            let is_echo = opcode == request::NOP_OUT && word(20) == ping.transfer;
            is_echo || word(28).wrapping_sub(ping.status_sn).cast_signed() > 0
        };
        if let Some(newest) = self.pings.iter().rposition(is_answered) {
            self.answered = self.pings[newest].sent;
            self.pings.drain(..=newest);
        }
    }
}
