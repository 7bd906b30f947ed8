//! [`Session`]: its limits, and its slots with their cached replies (RFC 8881 2.10.6).
//!
//! Invariant: a slot runs one request at a time, and each sequence number once.
//! Does not: track connections. Without state protection, any connection may use any session.

use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use hedgerow_namespace::files::RequestId;

use super::budget::{Budget, Charge};
use super::fences::Tokens;
use super::lease::Lease;
use super::request::{OPERATIONS_MAX, Sequence};
use super::wire::{Channel, Outcome, SessionId, Status};
use crate::rpc::RECORD_BYTES_MAX;

/// The default of Linux.
const SLOTS_MAX: usize = 64;
/// What a session gets once half of the memory for sessions is in use.
const SCARCE_SLOTS_MAX: usize = 8;
/// Holds the reply to an OPEN with all attributes, or a denied LOCK with the longest owner.
pub(super) const CACHED_BYTES_MAX: usize = 2048;
/// A smaller request or reply has no room for anything after the headers and SEQUENCE.
const MESSAGE_BYTES_MIN: usize = 128;

/// A session.
#[derive(Debug)]
pub(super) struct Session {
    pub(super) id: SessionId,
    pub(super) lease: Arc<Lease>,
    pub(super) limits: Channel,
    /// Shares the slots among the client's mounts.
    pub(super) admission: Arc<crate::admission::Admission>,
    pub(super) tokens: Tokens,
    slots: Mutex<Vec<Slot>>,
    _charge: Charge,
}

#[derive(Debug, Clone, Default)]
struct Slot {
    sequence: u32,
    /// A hash of the last request; `None` before the first.
    request: Option<RequestId>,
    is_running: bool,
    reply: Option<CachedReply>,
}

/// A reply without its tag.
#[derive(Debug, Clone)]
pub(super) struct CachedReply {
    pub(super) status: Status,
    /// The array of results.
    pub(super) results: Bytes,
}

/// What to do with a request.
#[derive(Debug)]
pub(super) enum Admission {
    /// Run it, and then call [`Session::finish`].
    Run,
    /// It has run, and had this reply.
    Replay(CachedReply),
    /// It has run, and its reply was too large to keep.
    Uncached,
}

impl Session {
    /// A session with as much of `wanted` as the limits and `budget` allow.
    pub(super) fn new(
        id: SessionId,
        lease: Arc<Lease>,
        wanted: Channel,
        budget: &Arc<Budget>,
    ) -> Outcome<Self> {
        Self::check_channel(wanted)?;
        if wanted.operations == 0 || wanted.slots == 0 {
            return Err(Status::TOOSMALL);
        }
        let slots_max = match budget.is_half_used() {
            true => SCARCE_SLOTS_MAX,
            false => SLOTS_MAX,
        };
        let limits = Channel {
            request_bytes: wanted.request_bytes.min(RECORD_BYTES_MAX),
            reply_bytes: wanted.reply_bytes.min(RECORD_BYTES_MAX),
            cached_bytes: (wanted.cached_bytes.min(wanted.reply_bytes)).min(CACHED_BYTES_MAX),
            operations: wanted.operations.min(OPERATIONS_MAX),
            slots: wanted.slots.min(slots_max),
        };
        let bytes = size_of::<Self>() + limits.slots * (size_of::<Slot>() + limits.cached_bytes);
        Ok(Self {
            _charge: budget.charge(bytes).ok_or(Status::NOSPC)?,
            slots: Mutex::new(vec![Slot::default(); limits.slots]),
            admission: Arc::default(),
            tokens: Tokens::default(),
            id,
            lease,
            limits,
        })
    }

    /// Refuses a channel that could carry nothing (RFC 8881 18.36.3).
    pub(super) fn check_channel(channel: Channel) -> Outcome {
        match channel.request_bytes.min(channel.reply_bytes) {
            ..MESSAGE_BYTES_MIN => Err(Status::TOOSMALL),
            _ => Ok(()),
        }
    }

    /// Takes the slot for the request with the hash `request`. An error changes nothing.
    pub(super) fn begin(&self, sequence: &Sequence, request: RequestId) -> Outcome<Admission> {
        let mut slots = self.slots();
        let slot = slots.get_mut(sequence.slot).ok_or(Status::BADSLOT)?;
        let is_retry = sequence.number == slot.sequence && slot.request.is_some();
        if !is_retry && sequence.number != slot.sequence.wrapping_add(1) {
            return Err(Status::SEQ_MISORDERED);
        }
        if slot.is_running {
            return Err(Status::DELAY);
        }
        if is_retry {
            return match slot.request == Some(request) {
                true => Ok((slot.reply.clone()).map_or(Admission::Uncached, Admission::Replay)),
                false => Err(Status::SEQ_FALSE_RETRY),
            };
        }
        *slot = Slot {
            sequence: sequence.number,
            request: Some(request),
            is_running: true,
            reply: None,
        };
        Ok(Admission::Run)
    }

    /// Frees the slot.
    pub(super) fn finish(&self, slot: usize, reply: Option<CachedReply>) {
        let slot = &mut self.slots()[slot];
        assert!(slot.is_running, "only a running request finishes");
        (slot.is_running, slot.reply) = (false, reply);
    }

    fn slots(&self) -> MutexGuard<'_, Vec<Slot>> {
        self.slots.lock().expect("no panic under this lock")
    }
}
