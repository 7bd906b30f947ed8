//! Tells the simulator of each call and its outcome, so that a failure report can follow a write.
//! The simulated network cannot do that: a call to the own node never reaches it.
//!
//! Invariant: calls are observed only where the process is judged and logs at debug level. The bytes
//! are copied, so an observed call holds no buffer for longer than any other call does.

use std::fmt::Display;
use std::sync::Arc;

use bytes::Bytes;
use hedgerow_env::{BoxFuture, Env, Instant, Level};

use crate::{Caller, Message, Origin, Refusal, Service, ServiceId};

/// A call has begun. If it is cancelled, or its node stops, no [`CallEnded`] follows.
#[derive(Debug)]
#[non_exhaustive]
pub struct CallBegan {
    /// Whether this node serves the call; otherwise it makes it.
    pub is_served: bool,
    /// The advertised address of the other side.
    pub peer: String,
    /// The service that is called.
    pub service: ServiceId,
    /// The request.
    pub request: Message,
}

/// A call has ended.
#[derive(Debug)]
#[non_exhaustive]
pub struct CallEnded {
    /// Which call.
    pub call: Arc<CallBegan>,
    /// The response, or the error in words.
    pub outcome: Result<Message, String>,
}

fn is_on(env: &Env) -> bool {
    env.events().is_judged() && env.events().enabled(Level::Debug)
}

fn copy(message: &Message) -> Message {
    let [head, payload] = [&message.head, &message.payload].map(|b| Bytes::copy_from_slice(b));
    Message::new(head, payload)
}

/// Reports the start of a call, if calls are observed.
pub(crate) fn begin(
    env: &Env,
    is_served: bool,
    peer: &str,
    service: ServiceId,
    request: &Message,
) -> Option<Arc<CallBegan>> {
    is_on(env).then(|| {
        let call = Arc::new(CallBegan {
            is_served,
            peer: peer.to_owned(),
            service,
            request: copy(request),
        });
        env.events().leave(call.clone());
        call
    })
}

/// Reports the end of a call that [`begin`] has reported.
pub(crate) fn end(
    env: &Env,
    call: Option<Arc<CallBegan>>,
    outcome: &Result<Message, impl Display>,
) {
    if let Some(call) = call {
        let outcome = outcome.as_ref().map(copy).map_err(ToString::to_string);
        env.events().leave(Arc::new(CallEnded { call, outcome }));
    }
}

/// `service`, made to report its calls if calls are observed.
pub(crate) fn service(env: &Env, id: ServiceId, service: Arc<dyn Service>) -> Arc<dyn Service> {
    if !is_on(env) {
        return service;
    }
    let env = env.clone();
    Arc::new(Observed { env, id, service })
}

struct Observed {
    env: Env,
    id: ServiceId,
    service: Arc<dyn Service>,
}

type Answer = BoxFuture<'static, Result<Message, Refusal>>;

impl Observed {
    fn until_end(&self, call: Option<Arc<CallBegan>>, answer: Answer) -> Answer {
        let env = self.env.clone();
        Box::pin(async move {
            let outcome = answer.await;
            end(&env, call, &outcome);
            outcome
        })
    }
}

impl Service for Observed {
    fn call(&self, caller: Caller, request: Message, deadline: Instant) -> Answer {
        let call = begin(&self.env, true, &caller.address, self.id, &request);
        self.until_end(call, self.service.call(caller, request, deadline))
    }

    fn call_from(
        &self,
        origin: &Origin,
        caller: Caller,
        request: Message,
        deadline: Instant,
    ) -> Answer {
        let call = begin(&self.env, true, &caller.address, self.id, &request);
        let answer = self.service.call_from(origin, caller, request, deadline);
        self.until_end(call, answer)
    }

    fn open_to_clients(&self) -> bool {
        self.service.open_to_clients()
    }

    fn open_to_blank(&self) -> bool {
        self.service.open_to_blank()
    }

    fn authenticates_callers(&self) -> bool {
        self.service.authenticates_callers()
    }
}
