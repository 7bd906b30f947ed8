//! [`Holding`]: one bucket at its holder, from its attachment to its release.
//!
//! Invariants: the root knows that the bucket is not settled before anything is written; a request
//! waits for the QoS limits before its time limit starts; once the holding closes it admits nothing,
//! and its attachment is never used by another.

use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::select;
use hedgerow_env::{Account, Env, Instant, event};
use hedgerow_namespace::{HeadCaches, HeldBucket};
use hedgerow_net::GroupClient;
use hedgerow_protocol::{
    BucketQuery, DiskEntry, IoKind, IoStage, OBJECT_PIECE_BYTES, ObjectAction, ObjectError,
};
use hedgerow_proxy::{Proxy, Traffic, VirtualDisk};
use tokio::sync::Notify;

use super::catalog::ask_buckets;
use super::events::{Destinations, EventQueue};
use super::holder::look_up;
use super::ledger::RootLedger;
use super::timing::HolderTimes;
use super::{Served, Target, unavailable};

/// How long a request waits for QoS limits before it is refused as too many.
pub(super) const THROTTLE_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a request is served. A write that waits for space has given up by then.
pub(super) const SERVE_TIMEOUT: Duration = Duration::from_secs(40);
/// Totals are reported, and changes of owner and limits noticed, this often.
const TICK: Duration = Duration::from_secs(2);
/// A bucket stays attached this long after its last request, since an attach fences every partition.
const IDLE_TIME: Duration = Duration::from_secs(30);
/// How long a release waits for the requests under way.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
/// How long settling, and then detaching, may take. A later visit does what is left.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(8);
/// The data of a `Release` that is to be answered `Conflict` unless the bucket is quiet. Holders of
/// earlier releases ignore it, and release the bucket.
pub(crate) const IF_QUIET: &[u8] = b"if-quiet";
/// A bucket is quiet this long after its last write. S3 and Swift have no sessions to count instead.
pub(crate) const QUIET_TIME: Duration = Duration::from_secs(5);

#[derive(Default)]
struct State {
    requests: usize,
    /// Those of the requests that write, and when the last of them ended.
    writes: usize,
    written: Option<Instant>,
    /// When a request last began or ended. `None` if there were only visits.
    used: Option<Instant>,
    is_closed: bool,
    /// Once it has ended: whether the root has confirmed the release.
    ended: Option<bool>,
}

pub(super) struct Holding {
    env: Env,
    groups: GroupClient,
    disk: VirtualDisk,
    bucket: HeldBucket,
    ledger: RootLedger,
    traffic: Arc<Traffic>,
    state: Mutex<State>,
    /// Rung by every change of the state from the closing on.
    changed: Notify,
}

/// Counts a request as under way until it is dropped.
struct Entered<'a> {
    holding: &'a Holding,
    is_write: bool,
}

impl Drop for Entered<'_> {
    fn drop(&mut self) {
        let (mut state, now) = (self.holding.state(), self.holding.env.now());
        state.requests -= 1;
        state.used = state.used.map(|_| now);
        if self.is_write {
            (state.writes, state.written) = (state.writes - 1, Some(now));
        }
        if state.is_closed {
            self.holding.changed.notify_waiters();
        }
    }
}

/// Whether the action is a change, or a step of the upload before one.
const fn is_write(action: &ObjectAction) -> bool {
    use ObjectAction as A;
    let is_upload = matches!(
        action,
        A::Begin { .. } | A::BeginFor { .. } | A::Write { .. } | A::Lend { .. } | A::Stored { .. }
    );
    is_upload || action.is_change()
}

/// How a request counts in metrics and against limits: its kind, operations and known bytes.
fn cost(action: &ObjectAction, data: &Bytes) -> Option<(IoKind, u64, u64)> {
    use ObjectAction as A;
    let bytes = data.len() as u64;
    Some(match action {
        A::Describe { .. }
        | A::Begin { .. }
        | A::Stored { .. }
        | A::Close(_)
        | A::Locks { .. }
        | A::EventQueue
        | A::Maintain
        | A::Release => {
            return None;
        }
        A::Write { .. } => (IoKind::Write, 0, bytes),
        A::Lend { length, .. } => (IoKind::Write, 0, (*length).into()),
        A::Read { length, .. } => (IoKind::Read, 0, (*length).into()),
        A::Open { .. } => (IoKind::Read, 1, 0),
        _ if bytes > 0 => (IoKind::Write, 1, bytes),
        _ => (IoKind::Other, 1, 0),
    })
}

/// Whether the cluster failed the request, as opposed to answering it with a no.
fn is_failure(error: &ObjectError) -> bool {
    use ObjectError as E;
    let is_lasting = matches!(error, E::NoSpace | E::Damaged(_) | E::EventQueueFull(_));
    is_lasting
        || matches!(
            error,
            E::Busy | E::Interrupted | E::Unavailable(_) | E::Unknown(_)
        )
}

impl Holding {
    /// Begins to serve a bucket that has just been attached.
    pub(super) async fn start(
        env: &Env,
        groups: &GroupClient,
        disk: &VirtualDisk,
        traffic: Arc<Traffic>,
        (caches, destinations): (&HeadCaches, &Arc<Destinations>),
    ) -> Result<Arc<Self>, ObjectError> {
        // After the attach, when no earlier holder can change the reservation any more.
        let query = BucketQuery::Named(disk.record().name.clone());
        let entry = ask_buckets(groups, query).await?.buckets.pop();
        let entry = entry.filter(|entry| entry.disk.record.disk == disk.id());
        let entry = entry.ok_or(ObjectError::NoSuchBucket)?;
        let ledger = RootLedger::open(env, groups, (disk, &entry), destinations).await?;
        let holding = Arc::new(Self {
            env: env.clone(),
            groups: groups.clone(),
            disk: disk.clone(),
            bucket: HeldBucket::start_sharing(
                env.clone(),
                disk.clone(),
                &entry,
                Arc::new(ledger.clone()),
                caches,
            ),
            ledger,
            traffic,
            state: Mutex::default(),
            changed: Notify::new(),
        });
        holding.follow(&entry.disk);
        Ok(holding)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic under this lock")
    }

    async fn wait_for<T>(&self, look: impl Fn(&State) -> Option<T>) -> T {
        loop {
            let changed = self.changed.notified();
            if let Some(found) = look(&self.state()) {
                return found;
            }
            changed.await;
        }
    }

    pub(super) fn disk(&self) -> &VirtualDisk {
        &self.disk
    }

    pub(super) fn event_queue(&self) -> EventQueue {
        EventQueue {
            disk: self.disk.id(),
            bucket: self.disk.record().name.clone(),
            status: self.bucket.event_queue(),
        }
    }

    fn enter(&self, action: &ObjectAction) -> Result<Entered<'_>, ObjectError> {
        let mut state = self.state();
        if state.is_closed {
            return Err(unavailable("the bucket is being released"));
        }
        if !self.disk.is_exclusive() {
            return Err(unavailable("the lease of the bucket's holder has run out"));
        }
        state.requests += 1;
        if *action != ObjectAction::Maintain {
            state.used = Some(self.env.now());
        }
        let is_write = is_write(action);
        state.writes += usize::from(is_write);
        Ok(Entered {
            holding: self,
            is_write,
        })
    }

    /// `payer` pays for the bytes that are read, unless the caller has.
    pub(super) async fn serve(
        &self,
        action: ObjectAction,
        data: Bytes,
        payer: Option<&Account>,
        times: &mut HolderTimes<'_>,
    ) -> Served {
        let _entered = self.enter(&action)?;
        if matches!(&action, ObjectAction::Configure(config) if config.has_object_lock()) {
            Box::pin(self.check_lockable()).await?;
        }
        let Some((kind, operations, bytes)) = cost(&action, &data) else {
            return self.serve_in_time(action, data, None).await;
        };
        let request = self.traffic.begin(kind, bytes);
        if request.is_limited() {
            let admitted = (self.env).timeout(THROTTLE_TIMEOUT, request.admitted(operations));
            let admitted = admitted.await;
            times.note(IoStage::Throttle);
            admitted.map_err(|_| ObjectError::Busy)?;
        }
        let payer = payer.filter(|_| kind == IoKind::Read);
        let served = self.serve_in_time(action, data, payer).await;
        match &served {
            Ok((_, data)) => request.succeed(bytes.max(data.len() as u64)),
            Err(ObjectError::Damaged(_)) => {
                request.blame_corruption();
                times.note(IoStage::Corruption);
            }
            Err(error) if is_failure(error) => {}
            Err(_) => request.succeed(0),
        }
        served
    }

    /// Refuses object lock in a mirrored bucket, which a failover must be able to revert.
    async fn check_lockable(&self) -> Result<(), ObjectError> {
        let (disk, name) = (self.disk.id(), self.disk.record().name.clone());
        let (entry, _) = look_up(&self.groups, &Target { disk, name }).await?;
        entry.options.mirrored().map_or(Ok(()), |mirror| {
            Err(ObjectError::Invalid(format!(
                "bucket {} is in mirror {}, and a mirrored bucket cannot have object lock",
                entry.record.name, mirror.name
            )))
        })
    }

    async fn serve_in_time(
        &self,
        action: ObjectAction,
        data: Bytes,
        payer: Option<&Account>,
    ) -> Served {
        let serving = Box::pin(async {
            let grant = match payer {
                Some(payer) => Some(payer.take(OBJECT_PIECE_BYTES as u64).await),
                None => None,
            };
            let (reply, data) = self.bucket.serve(action, data).await?;
            Ok(match grant {
                Some(grant) => (reply, grant.attach(data)),
                None => (reply, data),
            })
        });
        let served = self.env.timeout(SERVE_TIMEOUT, serving).await;
        served.unwrap_or_else(|_| {
            let seconds = SERVE_TIMEOUT.as_secs();
            let text = format!("not served within {seconds} s; see `hedgerow status`");
            Err(ObjectError::Unknown(text))
        })
    }

    /// When it was last used, if it has nothing to do.
    pub(super) fn idle_since(&self) -> Option<Instant> {
        let state = self.state();
        let is_idle = state.requests == 0 && !state.is_closed && self.bucket.is_idle();
        is_idle.then(|| state.used.unwrap_or_default())
    }

    /// Whether no client has written for [`QUIET_TIME`].
    pub(super) fn is_quiet(&self) -> bool {
        let (state, now) = (self.state(), self.env.now());
        state.writes == 0 && state.written.is_none_or(|at| now.since(at) >= QUIET_TIME)
    }

    /// Whether clients have used it, and it may still exist.
    pub(super) fn has_figures(&self) -> bool {
        self.state().used.is_some() && !self.ledger.is_deleted()
    }

    /// Admits no more requests, and has the bucket released.
    pub(super) fn close(&self) {
        self.state().is_closed = true;
        self.changed.notify_waiters();
    }

    pub(super) fn end(&self, is_released: bool) {
        self.state().ended = Some(is_released);
        self.changed.notify_waiters();
    }

    /// Waits for its end, and returns whether the root has confirmed the release.
    pub(super) async fn ended(&self) -> bool {
        self.wait_for(|state| state.ended).await
    }

    /// Keeps the bucket until it is idle, closed or lost. The attachment has ended when this returns;
    /// the result is whether the root has confirmed that.
    pub(super) async fn run(&self, proxy: &Proxy) -> bool {
        {
            let closed = pin!(self.wait_for(|state| state.is_closed.then_some(())));
            let (lost, tending) = (pin!(self.disk.lost()), pin!(self.tend(proxy)));
            select(select(lost, closed), tending).await;
        }
        self.close();
        if self.disk.is_lost() {
            return false;
        }
        let drained = self.wait_for(|state| (state.requests == 0).then_some(()));
        let _drained_or_cut_short = self.env.timeout(DRAIN_TIMEOUT, drained).await;
        if let Err(error) = self.settle().await {
            let name = &self.disk.record().name;
            event!(self.env, Info, "objects", "{name}: not settled: {error}");
        }
        let detached = self.env.timeout(RELEASE_TIMEOUT, proxy.detach(&self.disk));
        let is_released = matches!(detached.await, Ok(Ok(())));
        self.disk.lose("it was not released in time");
        is_released
    }

    async fn settle(&self) -> Result<(), ObjectError> {
        let settled = self.env.timeout(RELEASE_TIMEOUT, self.bucket.settle());
        let due = settled.await.map_err(unavailable)??;
        self.ledger.report_settled(self.bucket.usage(), due).await
    }

    /// Reports totals and follows the root. Returns when the bucket is to be released.
    async fn tend(&self, proxy: &Proxy) {
        let (disk, name) = (self.disk.id(), self.disk.record().name.clone());
        let (target, mut followed) = (Target { disk, name }, self.env.now());
        loop {
            self.env.sleep(TICK).await;
            let (now, used) = (self.env.now(), self.state().used);
            let is_unused = used.is_none_or(|used| now.since(used) >= IDLE_TIME);
            // A bucket with events is released only to make room, and is then visited again.
            if is_unused && self.idle_since().is_some() && self.bucket.event_queue().queued == 0 {
                return;
            }
            // Only requests depend on what this learns.
            if used.is_some_and(|used| used >= followed) || self.state().requests > 0 {
                match look_up(&self.groups, &target).await {
                    Ok((entry, proxies)) => {
                        followed = now;
                        self.follow(&entry);
                        if !proxies.serves(proxy.session().node, entry.record.tenant) {
                            return;
                        }
                    }
                    Err(ObjectError::NoSuchBucket) => return self.ledger.note_deleted(),
                    Err(_) => {}
                }
            }
            self.ledger.report_changes(&self.bucket).await;
        }
    }

    fn follow(&self, entry: &DiskEntry) {
        self.ledger.set_owner(entry.record.tenant);
        if let Ok(rules) = entry.access_rules() {
            self.traffic.set_limits(rules.qos);
        }
    }
}
