//! [`Life`]: one attachment of a held disk, which is open, then closed, and then ended.
//!
//! Invariants: a closed holding admits nothing and never opens again; a lost attachment is not
//! settled; an attachment is never used by another holding.

use std::pin::pin;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::select;
use hedgerow_env::{Env, Instant, event};
use hedgerow_proxy::{Proxy, VirtualDisk};
use tokio::sync::Notify;

use super::Held;

/// A holding reports to the root, and checks whether it is idle, this often.
const TICK: Duration = Duration::from_secs(2);
/// A disk stays attached this long after its last request, since an attach fences every partition
/// and starts with empty caches.
const IDLE_TIME: Duration = Duration::from_secs(30);
/// How long settling, and then detaching, may take. A later visit does what is left.
pub(crate) const RELEASE_TIMEOUT: Duration = Duration::from_secs(8);

#[derive(Default)]
pub(crate) struct State<S> {
    /// When it last served a request. `None` if there were only visits.
    pub(crate) used: Option<Instant>,
    /// See [`Held::State`].
    pub(crate) own: S,
    is_closed: bool,
    /// Once it has ended: whether the root has confirmed the release.
    ended: Option<bool>,
}

impl<S> State<S> {
    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed
    }
}

pub(crate) struct Life<S> {
    pub(crate) env: Env,
    pub(crate) proxy: Proxy,
    pub(crate) disk: VirtualDisk,
    state: Mutex<State<S>>,
    /// Notified by every change of the state from the closing on.
    changed: Notify,
}

impl<S: Default> Life<S> {
    pub(super) fn new(env: Env, proxy: Proxy, disk: VirtualDisk) -> Self {
        Self {
            env,
            proxy,
            disk,
            state: Mutex::default(),
            changed: Notify::new(),
        }
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State<S>> {
        self.state.lock().expect("no panic under this lock")
    }

    /// Makes a change that [`Life::wait_for`] may be waiting for.
    pub(crate) fn update(&self, change: impl FnOnce(&mut State<S>)) {
        let mut state = self.state();
        change(&mut state);
        if state.is_closed {
            self.changed.notify_waiters();
        }
    }

    /// Waits until `look` finds something. Changes before the closing do not wake it.
    pub(crate) async fn wait_for<T>(&self, look: impl Fn(&State<S>) -> Option<T>) -> T {
        loop {
            let changed = self.changed.notified();
            if let Some(found) = look(&self.state()) {
                return found;
            }
            changed.await;
        }
    }

    pub(crate) fn used(&self) -> Option<Instant> {
        self.state().used
    }

    /// Waits for the next tick. Returns whether there has been no request for [`IDLE_TIME`].
    pub(crate) async fn tick(&self) -> bool {
        self.env.sleep(TICK).await;
        (self.used()).is_none_or(|used| self.env.now().since(used) >= IDLE_TIME)
    }

    /// Admits no more requests, and has the disk released.
    pub(crate) fn close(&self) {
        self.update(|state| state.is_closed = true);
    }

    /// Closes it if `is_unused`, before another request can enter. Returns whether it is closed.
    pub(crate) fn close_if(&self, is_unused: impl FnOnce(&State<S>) -> bool) -> bool {
        let mut state = self.state();
        if is_unused(&state) {
            state.is_closed = true;
            self.changed.notify_waiters();
        }
        state.is_closed
    }

    pub(super) fn end(&self, is_released: bool) {
        self.update(|state| state.ended = Some(is_released));
    }

    /// Waits for its end, and returns whether the root has confirmed the release.
    pub(crate) async fn ended(&self) -> bool {
        self.wait_for(|state| state.ended).await
    }
}

/// Keeps the disk until it is idle, closed or lost. The attachment has ended when this returns;
/// the result is whether the root has confirmed that.
pub(super) async fn run<H: Held>(holding: &H) -> bool {
    let life = holding.life();
    let (env, disk) = (&life.env, &life.disk);
    {
        let closed = pin!(life.wait_for(|state| state.is_closed.then_some(())));
        let (lost, tending) = (pin!(disk.lost()), pin!(holding.tend()));
        select(select(lost, closed), tending).await;
    }
    life.close();
    if disk.is_lost() {
        return false;
    }
    if let Err(error) = holding.settle().await {
        let (component, name) = (H::NAMES.component, &disk.record().name);
        event!(env, Info, component, "{name}: not settled: {error}");
    }
    let detached = env.timeout(RELEASE_TIMEOUT, life.proxy.detach(disk)).await;
    disk.lose("it was not released in time");
    matches!(detached, Ok(Ok(())))
}
