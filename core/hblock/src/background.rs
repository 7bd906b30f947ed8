//! [`Background`]: the scheduler of one node's catch-up, rebuild, repair and scrub.
//!
//! What the node does for itself and what it sends to others wait in separate queues, each with the
//! whole cap. In one queue, two nodes that rebuild from each other would time out behind their own
//! work.
//!
//! Invariants: each queue is first come, first served; a new cap takes effect within
//! [`CAP_REFRESH`]; a step covers local work only, never a wait for another node.
//! Does not: decide when a step may run (`throttle` does).

use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::select;
use hedgerow_env::{BoxFuture, Env, Instant};
use tokio::sync::Notify;

use crate::pace::Pace;
use crate::ports::Shards;
use crate::throttle::{Cap, Clients, DutyCycle};

/// How often a waiter reads the operator's cap again.
const CAP_REFRESH: Duration = Duration::from_millis(250);

/// Whom a step works for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Direction {
    /// This node: it stores fetched blobs, or scrubs.
    Local,
    /// Another member, which fetches from here.
    Outgoing,
}

/// The scheduler of a node's background work. Clones share everything.
#[derive(Clone)]
pub struct Background(Arc<Inner>);

struct Inner {
    env: Env,
    shards: Arc<dyn Shards>,
    clients: Mutex<Clients>,
    pace: Mutex<Pace>,
    local: Queue,
    outgoing: Queue,
}

#[derive(Default)]
struct Queue {
    /// Held by the first waiter.
    cap: tokio::sync::Mutex<Cap>,
    /// Held by the first waiter for `cycle`.
    turn: tokio::sync::Mutex<()>,
    cycle: Mutex<DutyCycle>,
    step_ended: Notify,
}

/// A step of background work; it ends when this is dropped.
pub(crate) struct Step<'a> {
    inner: &'a Inner,
    queue: &'a Queue,
    began: Instant,
}

/// A client's request; it ends when this is dropped.
pub(crate) struct ClientRequest<'a> {
    inner: &'a Inner,
    began: Instant,
    bytes: u64,
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no panic under this lock")
}

impl Background {
    pub(crate) fn new(env: Env, shards: Arc<dyn Shards>) -> Self {
        Self(Arc::new(Inner {
            env,
            shards,
            clients: Mutex::default(),
            pace: Mutex::default(),
            local: Queue::default(),
            outgoing: Queue::default(),
        }))
    }

    /// Completes when `bytes` of other background work, such as compaction, fit the operator's cap
    /// beside this node's rebuild, repair and scrub. It does not yield to clients.
    pub fn reserve(&self, bytes: u64) -> BoxFuture<'static, ()> {
        let this = self.clone();
        Box::pin(async move { this.wait_for_cap(&this.0.local, bytes).await })
    }

    /// Background work yields until the result is dropped, and a little longer.
    pub(crate) fn client_request(&self, bytes: u64) -> ClientRequest<'_> {
        locked(&self.0.clients).began();
        ClientRequest {
            inner: &self.0,
            began: self.0.env.now(),
            bytes,
        }
    }

    /// Waits until a step of `bytes` may run. An `urgent` one keeps to the cap, but neither yields
    /// to clients nor holds up other steps.
    pub(crate) async fn step(
        &self,
        direction: Direction,
        bytes: u64,
        urgent: bool,
    ) -> Option<Step<'_>> {
        let queue = match direction {
            Direction::Local => &self.0.local,
            Direction::Outgoing => &self.0.outgoing,
        };
        self.wait_for_cap(queue, bytes).await;
        if urgent {
            return None;
        }
        let env = &self.0.env;
        let _first = queue.turn.lock().await;
        loop {
            let (now, clients) = (env.now(), *locked(&self.0.clients));
            let share = locked(&self.0.pace).share(now);
            let Err(opens_at) = locked(&queue.cycle).admit(now, clients, share) else {
                locked(&self.0.pace).step_began();
                let (inner, began) = (&*self.0, now);
                return Some(Step {
                    inner,
                    queue,
                    began,
                });
            };
            select(pin!(queue.step_ended.notified()), env.sleep_until(opens_at)).await;
        }
    }

    async fn wait_for_cap(&self, queue: &Queue, bytes: u64) {
        let Inner { env, shards, .. } = &*self.0;
        let rate = || {
            shards
                .view()
                .state
                .settings
                .settings
                .background_bytes_per_second
        };
        let mut cap = queue.cap.lock().await;
        while let Err(wait) = cap.admit(env.now(), rate(), bytes) {
            env.sleep(wait.min(CAP_REFRESH)).await;
        }
    }
}

impl Drop for Step<'_> {
    fn drop(&mut self) {
        let (now, mut pace) = (self.inner.env.now(), locked(&self.inner.pace));
        pace.step_ended(now);
        locked(&self.queue.cycle).ended(now, self.began, pace.share(now));
        self.queue.step_ended.notify_one();
    }
}

impl Drop for ClientRequest<'_> {
    fn drop(&mut self) {
        let now = self.inner.env.now();
        locked(&self.inner.clients).ended(now);
        locked(&self.inner.pace).request_ended(now, now.since(self.began), self.bytes);
    }
}
