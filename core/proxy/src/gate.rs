//! [`Gate`]: lets clients' work through only while this proxy is the active one of its pair.
//!
//! A *tenure* lasts from the opening of the gate to its closing. A process that was stopped finds
//! its lease lapsed when it wakes, before it can know whether its tenure is over.
//! Invariants: work under a [`Ticket`] makes no progress while the lease has lapsed, and none ever
//! again once the ticket's tenure has ended.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, Waker, ready};

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{Env, Instant};

/// The client has to ask the other proxy of the pair.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("this proxy is not the active one of its pair")]
pub struct NotActive;

#[derive(Default)]
struct GateState {
    /// The end of the lease; `None` between tenures.
    until: Option<Instant>,
    /// The tickets of this tenure, each with the task that polled it last.
    tickets: BTreeMap<u64, Option<Waker>>,
    issued: u64,
    ended_tenures: u64,
}

/// Closed at first. Clones share it.
#[derive(Clone)]
pub struct Gate {
    env: Env,
    state: Arc<Mutex<GateState>>,
}

/// Ties a connection or a request to the tenure in which it began.
pub struct Ticket {
    gate: Gate,
    number: u64,
}

impl Gate {
    /// A closed gate.
    #[must_use]
    pub fn new(env: Env) -> Self {
        let state = Arc::default();
        Self { env, state }
    }

    fn state(&self) -> MutexGuard<'_, GateState> {
        self.state.lock().expect("no panic under this lock")
    }

    fn holds(&self, state: &GateState) -> bool {
        state.until.is_some_and(|until| self.env.now() < until)
    }

    /// Whether work goes through now.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.holds(&self.state())
    }

    /// Begins a tenure, or extends its lease.
    pub fn open_until(&self, until: Instant) {
        let mut state = self.state();
        let had_lapsed = !self.holds(&state);
        state.until = Some(until);
        if had_lapsed {
            let parked: Vec<_> = state.tickets.values_mut().flat_map(Option::take).collect();
            drop(state);
            parked.into_iter().for_each(Waker::wake);
        }
    }

    /// How many tenures have ended.
    #[must_use]
    pub fn tenure(&self) -> u64 {
        self.state().ended_tenures
    }

    /// Ends the tenure.
    pub fn close(&self) {
        let mut state = self.state();
        state.ended_tenures += u64::from(state.until.take().is_some());
        let ended = std::mem::take(&mut state.tickets);
        drop(state);
        ended.into_values().flatten().for_each(Waker::wake);
    }

    /// A ticket of the present tenure.
    ///
    /// # Errors
    /// [`NotActive`] between tenures.
    pub fn ticket(&self) -> Result<Ticket, NotActive> {
        let mut state = self.state();
        state.until.ok_or(NotActive)?;
        state.issued += 1;
        let (gate, number) = (self.clone(), state.issued);
        state.tickets.insert(number, None);
        Ok(Ticket { gate, number })
    }

    /// Runs `work` under a ticket of its own; without a gate, just runs it.
    ///
    /// # Errors
    /// [`NotActive`]: `work` was dropped, perhaps half-way.
    pub async fn guard<F: Future>(gate: Option<&Self>, work: F) -> Result<F::Output, NotActive> {
        match gate {
            Some(gate) => gate.ticket()?.guard(work).await,
            None => Ok(work.await),
        }
    }
}

impl Ticket {
    /// Pending while the lease has lapsed. The task is also woken when the tenure ends.
    pub fn poll_pass(&self, context: &Context<'_>) -> Poll<Result<(), NotActive>> {
        let mut state = self.gate.state();
        let waker = state.tickets.get_mut(&self.number).ok_or(NotActive)?;
        if !(waker.as_ref()).is_some_and(|waker| waker.will_wake(context.waker())) {
            *waker = Some(context.waker().clone());
        }
        if self.gate.holds(&state) || active(Mutant::LapsedProxyServes) {
            return Poll::Ready(Ok(()));
        }
        Poll::Pending
    }

    /// Polls `work` whenever [`Ticket::poll_pass`] allows it.
    ///
    /// # Errors
    /// [`NotActive`]: `work` was dropped, perhaps half-way.
    pub async fn guard<F: Future>(&self, work: F) -> Result<F::Output, NotActive> {
        let mut work = pin!(work);
        let step = |context: &mut Context<'_>| {
            ready!(self.poll_pass(context))?;
            work.as_mut().poll(context).map(Ok)
        };
        std::future::poll_fn(step).await
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        // Dropped outside the lock: a waker may own a task that owns another ticket.
        let _waker = self.gate.state().tickets.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures_util::future::join;
    use hedgerow_net::testing::MemoryNetwork;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn work_stands_still_in_a_lapse_and_never_outlives_its_tenure() {
        let env = MemoryNetwork::new(1).env();
        let gate = Gate::new(env.clone());
        let slow_work = || async {
            env.sleep(SECOND * 2).await;
            env.now()
        };
        assert_eq!(Gate::guard(Some(&gate), slow_work()).await, Err(NotActive));

        let began = env.now();
        gate.open_until(began + SECOND);
        let renewal = async {
            env.sleep(SECOND * 5).await;
            assert!(!gate.is_open());
            gate.open_until(env.now() + SECOND);
        };
        let (ended, ()) = join(Gate::guard(Some(&gate), slow_work()), renewal).await;
        assert!(ended.unwrap() >= began + SECOND * 5);

        let next_tenure = async {
            env.sleep(SECOND * 5).await;
            gate.close();
            gate.open_until(env.now() + SECOND);
        };
        let (ended, ()) = join(Gate::guard(Some(&gate), slow_work()), next_tenure).await;
        assert_eq!(ended, Err(NotActive));
    }
}
