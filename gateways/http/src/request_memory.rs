//! [`RequestMemory`]: what one request holds of the node, from its head to the end of its response.
//!
//! A request for a bucket with a speed limit may wait long. It trades its memory for as much of the
//! share that all limits have together, so that it keeps nothing from other buckets.
//!
//! Invariant: it gives up what it holds before it waits, and does not wait once it has read a body.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};

use futures_util::FutureExt as _;
use hedgerow_env::{BoxFuture, VirtualDiskId};
use hedgerow_protocol::{IoStage, RequestHost, RequestTrace};
use tokio::sync::OnceCell;

use crate::budget::{Accounts, LimitedTurn, Need, Reservation};
use crate::limits::{LIMITED_TIMEOUT, MEMORY_TIMEOUT};
use crate::request_body::Received;
use crate::server::Shared;

pub(crate) struct RequestMemory {
    server: Arc<Shared>,
    accounts: Arc<Accounts>,
    trace: RequestTrace,
    received: Arc<Received>,
    /// The most that the request will need.
    bytes_max: u64,
    reservation: Mutex<Option<Reservation>>,
    /// Set once it has met a speed limit; to `None` if it was refused.
    turn: OnceCell<Option<LimitedTurn>>,
    has_responded: AtomicBool,
    /// It has met a speed limit after its transfer had begun.
    is_slowed: AtomicBool,
}

impl RequestMemory {
    pub(crate) fn new(
        (server, accounts): (&Arc<Shared>, &Arc<Accounts>),
        (trace, received): (&RequestTrace, &Arc<Received>),
        bytes_max: u64,
    ) -> Arc<Self> {
        Arc::new(Self {
            server: Arc::clone(server),
            accounts: Arc::clone(accounts),
            trace: trace.clone(),
            received: Arc::clone(received),
            bytes_max,
            reservation: Mutex::default(),
            turn: OnceCell::new(),
            has_responded: AtomicBool::new(false),
            is_slowed: AtomicBool::new(false),
        })
    }

    fn reservation(&self) -> MutexGuard<'_, Option<Reservation>> {
        self.reservation.lock().expect("no panic under this lock")
    }

    /// Replaces what it holds by `need`, if that takes no waiting.
    pub(crate) fn try_reserve(&self, need: Need) -> bool {
        let reserved = self.accounts.reserve(need).now_or_never();
        reserved.map(|it| self.reservation().replace(it)).is_some()
    }

    /// Replaces what it holds by `need`. False if the wait took too long.
    pub(crate) async fn reserve(&self, need: Need) -> bool {
        drop(self.reservation().take());
        let mut reserving = std::pin::pin!(self.accounts.reserve(need));
        let reserved = match reserving.as_mut().now_or_never() {
            Some(reserved) => Ok(reserved),
            None => {
                let _wait = self.trace.wait(IoStage::Memory, None);
                self.server.env.timeout(MEMORY_TIMEOUT, reserving).await
            }
        };
        let reserved = reserved.inspect_err(|_| self.server.metrics.limited("memory"));
        reserved.map(|it| self.reservation().replace(it)).is_ok()
    }

    pub(crate) fn shrink_to(&self, bytes: u64) {
        if let Some(reservation) = &mut *self.reservation() {
            reservation.grant.shrink_to(bytes);
        }
    }

    /// Whether it is in the share of the speed limits, where it holds the most that it will need.
    pub(crate) fn is_limited(&self) -> bool {
        self.turn.get().is_some_and(Option::is_some)
    }

    pub(crate) fn note_response(&self) {
        self.has_responded.store(true, Relaxed);
    }

    async fn trade(&self, bucket: VirtualDiskId) -> Option<LimitedTurn> {
        let turn = self.server.budget.limited_turn(bucket)?;
        let reserving =
            (self.server.budget).reserve_limited(&self.accounts, bucket, self.bytes_max);
        let reserved = match self.received.bytes.load(Relaxed) {
            0 => {
                drop(self.reservation().take());
                let _wait = self.trace.wait(IoStage::Throttle, None);
                (self.server.env.timeout(LIMITED_TIMEOUT, reserving).await).ok()
            }
            _ => reserving.now_or_never(),
        };
        *self.reservation() = Some(reserved?);
        Some(turn)
    }
}

impl RequestHost for RequestMemory {
    fn has_responded(&self) -> bool {
        self.has_responded.load(Relaxed)
    }

    fn note_limit(&self) {
        if !self.is_limited()
            && !self.is_slowed.swap(true, Relaxed)
            && let Some(reservation) = &mut *self.reservation()
        {
            reservation.become_limited(&self.accounts);
        }
    }

    fn is_slowed(&self) -> bool {
        self.is_slowed.load(Relaxed)
    }

    fn enter_limited(self: Arc<Self>, bucket: VirtualDiskId) -> BoxFuture<'static, bool> {
        Box::pin(async move {
            let trade = || async {
                let turn = self.trade(bucket).await;
                if turn.is_none() {
                    self.server.metrics.limited("speed_limit");
                }
                turn
            };
            self.turn.get_or_init(trade).await.is_some()
        })
    }
}
