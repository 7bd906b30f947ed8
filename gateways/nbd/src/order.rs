//! [`DiskOrder`]: the order of requests to one disk, across all NBD connections of a node.
//!
//! A client that loses its connection opens another and carries on, and with multi-conn the server
//! cannot tell that from a second connection. So the order does not depend on who the client is.
//!
//! Invariant: a request starts only after every overlapping write that was received before it has
//! ended, retries included. A write of a dropped connection therefore never lands on top of a later
//! one, and never changes what a later read has seen. Requests that wait unread in a socket
//! are not in the order yet, so a client's new connection first waits for the *backlogs* of its others.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{Env, Instant, Latch};
use hedgerow_ports::BlockDevice;

use crate::ending::Ending;

/// A connection that could take no request for this long may have been abandoned by its client.
/// Well below the 30 s after which Linux reconnects, and far above any wait on a working cluster.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);
/// A backlog is taken to be no longer than this, which exceeds any socket buffer. Without a limit a
/// client that keeps one connection saturated could never use another.
const BACKLOG_BYTES_MAX: u64 = 64 << 20;
/// What a small request counts for, so that a backlog has at most 4096: clients queue far fewer.
const REQUEST_BYTES_MIN: u32 = 16 << 10;
/// How often a new connection checks on the backlogs that it waits for.
const BACKLOG_POLL_PERIOD: Duration = Duration::from_millis(10);

/// The writes in flight on one disk, and the connections that are waiting to add more.
#[derive(Default)]
pub(crate) struct DiskOrder(Mutex<State>);

#[derive(Default)]
struct State {
    next: u64,
    writes: BTreeMap<u64, (Range<u64>, Latch<()>)>,
    backlogs: BTreeMap<u64, Backlog>,
}

/// A connection that reached its in-flight limit and has not emptied its socket since.
struct Backlog {
    client: String,
    /// When it last took a request.
    since: Instant,
    taken_bytes: u64,
    closed: Latch<Ending>,
    device: Arc<dyn BlockDevice>,
}

/// An entry in the order, until it is dropped.
pub(crate) struct Ticket {
    order: Arc<DiskOrder>,
    number: u64,
}

impl DiskOrder {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("no panic under this lock")
    }

    fn ticket(self: &Arc<Self>, record: impl FnOnce(&mut State, u64)) -> Ticket {
        let mut state = self.lock();
        let number = state.next;
        state.next += 1;
        record(&mut state, number);
        let order = Arc::clone(self);
        Ticket { order, number }
    }

    /// Places a request behind all writes received so far. `written` is its range if it is a write.
    pub(crate) fn enter(self: &Arc<Self>, written: Option<Range<u64>>) -> Ticket {
        self.ticket(|state, number| {
            if let Some(range) = written {
                state.writes.insert(number, (range, Latch::new()));
            }
        })
    }

    /// Records that a connection has a backlog, until the ticket is dropped.
    pub(crate) fn backlog(
        self: &Arc<Self>,
        client: &str,
        now: Instant,
        closed: Latch<Ending>,
        device: Arc<dyn BlockDevice>,
    ) -> Ticket {
        let backlog = Backlog {
            client: client.to_owned(),
            since: now,
            taken_bytes: 0,
            closed,
            device,
        };
        self.ticket(|state, number| drop(state.backlogs.insert(number, backlog)))
    }

    /// Returns when the requests that now wait in the sockets of `client` have entered the order. A
    /// connection that takes none of them for [`STALL_TIMEOUT`] is closed, which discards them.
    pub(crate) async fn await_backlogs(&self, env: &Env, client: &str) {
        let mut awaited = Vec::new();
        for (number, backlog) in &self.lock().backlogs {
            if backlog.client == client {
                awaited.push((*number, backlog.taken_bytes + BACKLOG_BYTES_MAX));
            }
        }
        loop {
            awaited.retain(|(number, end)| {
                let mut state = self.lock();
                let backlog = state.backlogs.get_mut(number);
                let Some(backlog) = backlog.filter(|backlog| backlog.taken_bytes < *end) else {
                    return false;
                };
                // Waiting for the disk's QoS limit is not a stall.
                if backlog.device.is_throttled() {
                    backlog.since = env.now();
                }
                if env.now().since(backlog.since) >= STALL_TIMEOUT {
                    backlog.closed.set(Ending::Superseded);
                }
                true
            });
            if awaited.is_empty() {
                return;
            }
            env.sleep(BACKLOG_POLL_PERIOD).await;
        }
    }
}

impl Ticket {
    /// Notes that the connection of this backlog has taken another request.
    pub(crate) fn took(&self, payload_bytes: u32, now: Instant) {
        if let Some(backlog) = self.order.lock().backlogs.get_mut(&self.number) {
            backlog.taken_bytes += u64::from(payload_bytes.max(REQUEST_BYTES_MIN));
            backlog.since = now;
        }
    }

    /// Notes that the connection of this backlog is held up by others only, which is not a stall.
    pub(crate) fn excuse(&self, now: Instant) {
        if let Some(backlog) = self.order.lock().backlogs.get_mut(&self.number) {
            backlog.since = now;
        }
    }

    /// Returns when no earlier write overlaps `range`.
    pub(crate) async fn turn(&self, range: &Range<u64>) {
        while let Some(ended) = self.blocker(range) {
            if active(Mutant::NbdRequestOvertakesWrite) {
                return;
            }
            ended.wait().await;
        }
    }

    /// The latest earlier write that overlaps: usually the last to end.
    fn blocker(&self, range: &Range<u64>) -> Option<Latch<()>> {
        let state = self.order.lock();
        let mut earlier = state.writes.range(..self.number).rev();
        let (_, (_, ended)) =
            earlier.find(|(_, (write, _))| write.start < range.end && range.start < write.end)?;
        Some(ended.clone())
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let mut state = self.order.lock();
        state.backlogs.remove(&self.number);
        if let Some((_, ended)) = state.writes.remove(&self.number) {
            ended.set(());
        }
    }
}
