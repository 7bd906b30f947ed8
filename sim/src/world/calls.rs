//! The RPC calls of a run as their callers and servers saw them, calls to the own node included.
//!
//! Invariant: keeping them changes nothing in the run or its trace.
//! Does not: decode them, or see any unless nodes log at debug level.

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use hedgerow_net::observed::{CallBegan, CallEnded};
use hedgerow_net::{Message, ServiceId};

use super::World;
use super::topology::NodeIndex;

/// Calls that are kept at most, the first ones: several times those of a busy seed.
const CALLS_MAX: usize = 4_000_000;
/// Bytes of payloads that are kept at most. Later calls are kept without theirs.
const PAYLOAD_BYTES_MAX: usize = 512 << 20;

/// One call, seen from one side.
#[derive(Debug, Clone)]
pub(crate) struct Call {
    pub(crate) began_ns: u64,
    /// Where it was seen.
    pub(crate) node: NodeIndex,
    /// Whether `node` served it; otherwise `node` made it, and payloads are left out.
    pub(crate) is_served: bool,
    /// The address of the other side.
    pub(crate) peer: String,
    pub(crate) service: ServiceId,
    pub(crate) request: Message,
    /// When and how it ended, unless it was cancelled or its node stopped.
    pub(crate) end: Option<(u64, Result<Message, String>)>,
}

/// The calls to some services. Whoever starts the run keeps a handle.
#[derive(Debug, Clone)]
pub(crate) struct CallLog(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    services: Vec<ServiceId>,
    calls: Vec<Call>,
    /// The place of each call that has not ended, by the address of its report. Holding the report
    /// keeps that address unique.
    open: BTreeMap<usize, (usize, Arc<CallBegan>)>,
    payload_bytes: usize,
}

impl CallLog {
    pub(crate) fn of(services: &[u16]) -> Self {
        Self(Arc::new(Mutex::new(State {
            services: services.iter().copied().map(ServiceId).collect(),
            ..State::default()
        })))
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // A panic elsewhere in the run leaves the list whole.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Hands over the calls, in the order in which they began.
    pub(crate) fn take(&self) -> Vec<Call> {
        std::mem::take(&mut *self.lock()).calls
    }

    /// Takes in the start or the end of a call.
    pub(super) fn note(&self, at_ns: u64, node: NodeIndex, report: Arc<dyn Any + Send + Sync>) {
        let mut state = self.lock();
        if let Some(ended) = report.downcast_ref::<CallEnded>() {
            state.end(at_ns, ended);
        } else if let Ok(began) = report.downcast() {
            state.begin(at_ns, node, began);
        }
    }
}

impl World {
    /// Keeps the calls of this run in `calls`.
    pub(crate) fn keep_calls(&self, calls: CallLog) {
        self.trace().keep_calls(calls);
    }
}

/// Whether a node has left the start or the end of a call.
pub(super) fn is_call(report: &dyn Any) -> bool {
    report.is::<CallBegan>() || report.is::<CallEnded>()
}

impl State {
    fn begin(&mut self, began_ns: u64, node: NodeIndex, began: Arc<CallBegan>) {
        if !self.services.contains(&began.service) || self.calls.len() >= CALLS_MAX {
            return;
        }
        let call = Call {
            began_ns,
            node,
            is_served: began.is_served,
            peer: began.peer.clone(),
            service: began.service,
            request: self.kept(&began.request, began.is_served),
            end: None,
        };
        let address = Arc::as_ptr(&began).addr();
        self.open.insert(address, (self.calls.len(), began));
        self.calls.push(call);
    }

    fn end(&mut self, at_ns: u64, ended: &CallEnded) {
        if let Some((place, began)) = self.open.remove(&Arc::as_ptr(&ended.call).addr()) {
            let outcome = ended.outcome.clone();
            let outcome = outcome.map(|reply| self.kept(&reply, began.is_served));
            self.calls[place].end = Some((at_ns, outcome));
        }
    }

    fn kept(&mut self, message: &Message, is_served: bool) -> Message {
        if !is_served || self.payload_bytes >= PAYLOAD_BYTES_MAX {
            return Message::new(message.head.clone(), Vec::new());
        }
        self.payload_bytes += message.payload.len();
        message.clone()
    }
}
