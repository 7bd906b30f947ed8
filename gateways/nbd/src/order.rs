//! [`DiskOrder`]: the order of requests to one disk, across all NBD connections of a node.
//!
//! A client that loses its connection opens another and carries on, and with multi-conn the server
//! cannot tell that from a second connection. So the order does not depend on who the client is.
//!
//! Invariant: a request starts only after every overlapping write that was received before it has
//! ended, retries included. A write of a dropped connection therefore never lands on top of a later
//! one, and never changes what a later read has seen.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use hedgerow_env::Instant;
use hedgerow_env::mutants::{Mutant, active};

use crate::ending::Ending;
use crate::latch::Latch;

/// A connection that could take no request for this long may have been abandoned by its client.
/// Well below the 30 s after which Linux reconnects, and far above any wait on a working cluster.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);

/// The writes in flight on one disk, and the connections that are waiting to add more.
#[derive(Debug, Default)]
pub(crate) struct DiskOrder(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    next: u64,
    writes: BTreeMap<u64, (Range<u64>, Latch<()>)>,
    stalls: BTreeMap<u64, Stall>,
}

/// A connection that has stopped reading because it has too much in flight.
#[derive(Debug)]
pub(crate) struct Stall {
    pub(crate) client: String,
    pub(crate) since: Instant,
    pub(crate) closed: Latch<Ending>,
}

/// An entry in the order, until it is dropped.
#[derive(Debug)]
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

    /// Records a stall until the ticket is dropped.
    pub(crate) fn stall(self: &Arc<Self>, stall: Stall) -> Ticket {
        self.ticket(|state, number| drop(state.stalls.insert(number, stall)))
    }

    /// `client` has opened another connection. Its long-stalled ones are closed: the writes that wait
    /// unread in their sockets are not in the order yet, and would come after the new connection's.
    pub(crate) fn supersede(&self, client: &str, now: Instant) {
        for stall in self.lock().stalls.values() {
            if stall.client == client && now.since(stall.since) >= STALL_TIMEOUT {
                stall.closed.set(Ending::Superseded);
            }
        }
    }
}

impl Ticket {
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
        state.stalls.remove(&self.number);
        if let Some((_, ended)) = state.writes.remove(&self.number) {
            ended.set(());
        }
    }
}
