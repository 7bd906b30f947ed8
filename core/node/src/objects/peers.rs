//! [`Peers`]: sends one request to the node that is taken to hold a bucket.
//!
//! A holder needs the same connections for its writes and commits. If passed-on requests could fill
//! them, two holders would wait for each other.
//! Invariants: these requests take at most three quarters of a connection, and those of buckets with
//! QoS limits, which wait long, a quarter; whatever may have been executed is `Unknown`.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::{Env, NodeId};
use hedgerow_net::{CallError, CallOptions, Directory, Message, Peer, Rpc, ServiceId};
use hedgerow_protocol::{
    LEVEL_OBJECTS, ObjectAction, ObjectError, ObjectRequest, ObjectResponse, SERVICE_OBJECTS,
    decode, encode, protocol_version_of,
};
use tokio::sync::Semaphore;

use super::holding::{SERVE_TIMEOUT, THROTTLE_TIMEOUT};
use super::{Outcome, Parts, ROOT_TIMEOUT, Target, nonces, unavailable};

/// Longer than a holder takes. A dead one is noticed sooner, by its connection's keep-alive.
const CALL_TIMEOUT: Duration = SERVE_TIMEOUT
    .saturating_add(THROTTLE_TIMEOUT)
    .saturating_add(ROOT_TIMEOUT);

pub(super) struct Peers {
    env: Env,
    rpc: Rpc,
    directory: Arc<Directory>,
    next_nonce: AtomicU64,
    /// The requests that a connection carries at once, and the bytes for each of them.
    slots: u32,
    slot_bytes: u32,
    /// By node, and by whether the bucket has QoS limits.
    shares: Mutex<BTreeMap<(NodeId, bool), Arc<Semaphore>>>,
}

impl Peers {
    pub(super) fn new(parts: &Parts<'_>) -> Self {
        let limits = parts.limits;
        let slots = limits.served_requests.min(limits.outstanding_requests);
        Self {
            env: parts.env.clone(),
            rpc: parts.rpc.clone(),
            directory: Arc::clone(parts.groups.directory()),
            next_nonce: AtomicU64::new(nonces::first_of(parts.start)),
            slots,
            slot_bytes: (limits.served_bytes / slots).max(1),
            shares: Mutex::default(),
        }
    }

    /// The slots that a request waits for, and how many of them it takes.
    fn share(&self, node: NodeId, is_limited: bool, bytes: usize) -> (Arc<Semaphore>, u32) {
        let slots = (self.slots / if is_limited { 4 } else { 2 }).max(1);
        let mut shares = self.shares.lock().expect("no panic under this lock");
        let new = || Arc::new(Semaphore::new(slots as usize));
        let share = shares.entry((node, is_limited)).or_insert_with(new);
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        let taken = bytes.div_ceil(self.slot_bytes).clamp(1, slots);
        (Arc::clone(share), taken)
    }

    pub(super) async fn ask(
        &self,
        node: NodeId,
        (target, is_limited): (&Target, bool),
        action: ObjectAction,
        data: Bytes,
    ) -> Outcome {
        let Some(address) = self.directory.address_of(node) else {
            return unavailable(format!("the bucket's holder, {node}, is not known")).into();
        };
        let (share, taken) = self.share(node, is_limited, data.len());
        let turn = self
            .env
            .timeout(THROTTLE_TIMEOUT, share.acquire_many(taken));
        let Ok(Ok(_slots)) = turn.await else {
            return ObjectError::Busy.into();
        };
        let request = ObjectRequest {
            disk: target.disk,
            name: target.name.clone(),
            nonce: self.next_nonce.fetch_add(1, Ordering::Relaxed),
            action,
        };
        let options = CallOptions {
            least_version: protocol_version_of(LEVEL_OBJECTS),
            ..CallOptions::within(CALL_TIMEOUT)
        };
        let (peer, service) = (Peer::new(address, node), ServiceId(SERVICE_OBJECTS));
        let message = Message::new(encode(&request), data);
        outcome_of(self.rpc.call_with(&peer, service, message, options).await)
    }
}

fn outcome_of(result: Result<Message, CallError>) -> Outcome {
    let reason = |error: &dyn std::fmt::Display| format!("the bucket's holder: {error}");
    match result {
        Ok(message) => match decode(&message.head) {
            Ok(ObjectResponse::Served(reply)) => {
                Outcome::Served(reply.map(|reply| (reply, message.payload)))
            }
            Ok(ObjectResponse::HeldBy(node)) => Outcome::HeldBy(node),
            Err(error) => ObjectError::Unknown(reason(&error)).into(),
        },
        Err(
            error @ (CallError::Unreachable { .. }
            | CallError::Older { .. }
            | CallError::Foreign { .. }),
        ) => unavailable(reason(&error)).into(),
        // A refusal too: it may be that of a copy, and what is too large may be the response.
        Err(error) => ObjectError::Unknown(reason(&error)).into(),
    }
}
