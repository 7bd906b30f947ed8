//! [`Peers`]: sends one request to the node that is taken to hold a bucket.
//!
//! Invariant: whatever may have been executed is `Unknown`.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::{Env, NodeId};
use hedgerow_net::{CallError, CallOptions, Directory, Message, Peer, ServiceId};
use hedgerow_protocol::{
    IoStage, ObjectAction, ObjectError, ObjectRequest, ObjectResponse, RequestTrace,
    SERVICE_OBJECTS, StageTime, decode, encode,
};

use super::holding::{SERVE_TIMEOUT, THROTTLE_TIMEOUT, TRANSFER_THROTTLE_TIMEOUT};
use super::timing::with_network;
use super::{Outcome, Parts, ROOT_TIMEOUT, Target, unavailable};
use crate::forwarding::Forwarding;

/// Longer than a holder takes. A dead one is noticed sooner, by its connection's keep-alive.
const CALL_TIMEOUT: Duration = SERVE_TIMEOUT
    .saturating_add(TRANSFER_THROTTLE_TIMEOUT)
    .saturating_add(ROOT_TIMEOUT);

pub(super) struct Peers {
    env: Env,
    directory: Arc<Directory>,
    forwarding: Arc<Forwarding>,
}

impl Peers {
    pub(super) fn new(parts: &Parts<'_>) -> Self {
        Self {
            env: parts.env.clone(),
            directory: Arc::clone(parts.groups.directory()),
            forwarding: Arc::clone(parts.running.forwarding()),
        }
    }

    pub(super) async fn ask(
        &self,
        node: NodeId,
        (target, is_limited, trace): (&Target, bool, &RequestTrace),
        action: ObjectAction,
        data: Bytes,
    ) -> Outcome {
        let Some(address) = self.directory.address_of(node) else {
            return unavailable(format!("the bucket's holder, {node}, is not known")).into();
        };
        let (share, taken) = self.forwarding.pool(node, is_limited, data.len());
        let queued = match is_limited {
            true => trace.wait(IoStage::Throttle, Some(node)),
            false => trace.wait(IoStage::Queue, None),
        };
        let turn = self
            .env
            .timeout(THROTTLE_TIMEOUT, share.acquire_many(taken));
        let Ok(Ok(_slots)) = turn.await else {
            return ObjectError::Busy.into();
        };
        drop(queued);
        let request = ObjectRequest {
            disk: target.disk,
            name: target.name.clone(),
            nonce: self.forwarding.nonce(),
            action,
        };
        let options = CallOptions::within(CALL_TIMEOUT);
        let (peer, service) = (Peer::new(address, node), ServiceId(SERVICE_OBJECTS));
        let message = Message::new(encode(&request), data);
        let rpc = &self.forwarding.rpc;
        let (wait, sent) = (trace.wait(IoStage::Holder, Some(node)), self.env.now());
        let (outcome, stages) = outcome_of(rpc.call_with(&peer, service, message, options).await);
        if let Some(stages) = stages {
            wait.end_as(with_network(&self.env, sent, stages));
        }
        outcome
    }
}

/// With the times of the holder, if it has sent them.
fn outcome_of(result: Result<Message, CallError>) -> (Outcome, Option<Vec<StageTime>>) {
    let reason = |error: &dyn std::fmt::Display| format!("the bucket's holder: {error}");
    let outcome = match result {
        Ok(message) => match decode(&message.head) {
            Ok(ObjectResponse::Served(reply)) => {
                Outcome::Served(reply.map(|reply| (reply, message.payload)))
            }
            Ok(ObjectResponse::Timed(reply, stages)) => {
                let served = reply.map(|reply| (reply, message.payload));
                return (Outcome::Served(served), Some(stages));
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
    };
    (outcome, None)
}
