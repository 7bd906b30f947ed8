//! [`Holding`]: one bucket at its holder, from its attachment to its release.
//!
//! Invariants: the root knows that the bucket is not settled before anything is written; a request
//! waits for the QoS limits before its time limit starts.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::{Account, Instant};
use hedgerow_namespace::{HeadCaches, HeldBucket};
use hedgerow_net::GroupClient;
use hedgerow_protocol::{
    BucketQuery, DiskEntry, IoKind, IoStage, OBJECT_PIECE_BYTES, ObjectAction, ObjectError,
    ObjectReply,
};
use hedgerow_proxy::{DiskTerms, MeteredRequest, Traffic};

use super::catalog::ask_buckets;
use super::events::{Destinations, EventQueue};
use super::holder::{Miss, look_up};
use super::ledger::RootLedger;
use super::timing::HolderTimes;
use super::{NAMES, Served, Target, unavailable};
use crate::holding::{Held, Life, Names, RELEASE_TIMEOUT};

/// How long a request waits for QoS limits before it is refused as too many.
pub(super) const THROTTLE_TIMEOUT: Duration = Duration::from_secs(20);
/// The same for a step of a transfer that has begun, which its gateway repeats. It is longer, so that
/// new transfers are refused before running ones lose their place in the queue.
pub(super) const TRANSFER_THROTTLE_TIMEOUT: Duration = Duration::from_secs(40);
/// A download does not begin while the limits owe more than this. Its size is known only once it has
/// passed them, so many could begin at once, and each would then get its pieces too seldom.
const DOWNLOAD_DEBT_MAX: Duration = Duration::from_secs(5);
/// How long a request is served. A write that waits for space has given up by then.
pub(super) const SERVE_TIMEOUT: Duration = Duration::from_secs(40);
/// How long a release waits for the requests under way.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
/// The data of a `Release` that is to be answered `Conflict` unless the bucket is quiet. Holders of
/// earlier releases ignore it, and release the bucket.
pub(crate) const IF_QUIET: &[u8] = b"if-quiet";
/// A bucket is quiet this long after its last write. S3 and Swift have no sessions to count instead.
pub(crate) const QUIET_TIME: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Requests {
    running: usize,
    /// Those of the running requests that write, and when the last write ended.
    writes: usize,
    written: Option<Instant>,
}

pub(super) struct Holding {
    pub(super) life: Life<Requests>,
    groups: GroupClient,
    bucket: HeldBucket,
    ledger: RootLedger,
    traffic: Arc<Traffic>,
}

/// Counts a request as under way until it is dropped.
struct Entered<'a> {
    holding: &'a Holding,
    is_write: bool,
}

impl Drop for Entered<'_> {
    fn drop(&mut self) {
        let life = &self.holding.life;
        life.update(|state| {
            let now = life.env.now();
            state.own.running -= 1;
            state.used = state.used.map(|_| now);
            if self.is_write {
                state.own.writes -= 1;
                state.own.written = Some(now);
            }
        });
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
        | A::BeginFor { .. }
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
        life: Life<Requests>,
        traffic: Arc<Traffic>,
        groups: &GroupClient,
        caches: &HeadCaches,
        destinations: &Arc<Destinations>,
    ) -> Result<Self, ObjectError> {
        let (env, disk) = (&life.env, &life.disk);
        // After the attach, when no earlier holder can change the reservation any more.
        let query = BucketQuery::Named(disk.record().name.clone());
        let entry = ask_buckets(groups, query).await?.buckets.pop();
        let entry = entry.filter(|entry| entry.disk.record.disk == disk.id());
        let entry = entry.ok_or(ObjectError::NoSuchBucket)?;
        let ledger = RootLedger::open(env, groups, (disk, &entry), destinations).await?;
        let holding = Self {
            groups: groups.clone(),
            bucket: HeldBucket::start_sharing(
                env.clone(),
                disk.clone(),
                &entry,
                Arc::new(ledger.clone()),
                caches,
            ),
            life,
            ledger,
            traffic,
        };
        holding.follow(&entry.disk);
        Ok(holding)
    }

    fn target(&self) -> Target {
        let (disk, name) = (self.life.disk.id(), self.life.disk.record().name.clone());
        Target { disk, name }
    }

    pub(super) fn event_queue(&self) -> EventQueue {
        EventQueue {
            disk: self.life.disk.id(),
            bucket: self.life.disk.record().name.clone(),
            status: self.bucket.event_queue(),
        }
    }

    fn enter(&self, action: &ObjectAction) -> Result<Entered<'_>, ObjectError> {
        let mut state = self.life.state();
        if state.is_closed() {
            return Err(unavailable("the bucket is being released"));
        }
        if !self.life.disk.is_exclusive() {
            return Err(unavailable("the lease of the bucket's holder has run out"));
        }
        state.own.running += 1;
        if *action != ObjectAction::Maintain {
            state.used = Some(self.life.env.now());
        }
        let is_write = is_write(action);
        state.own.writes += usize::from(is_write);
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
            let begins = matches!(
                action,
                ObjectAction::Begin { .. } | ObjectAction::BeginFor { .. }
            );
            if begins && self.traffic.is_limited() {
                let deadline = self.life.env.now() + THROTTLE_TIMEOUT;
                let first_piece = self.traffic.prepay(OBJECT_PIECE_BYTES as u64);
                Box::pin(self.throttled(deadline, first_piece, times)).await?;
            }
            return self.serve_in_time(action, data, None).await;
        };
        let request = self.traffic.begin(kind, bytes);
        let payer = payer.filter(|_| kind == IoKind::Read);
        let is_prepaid = matches!(
            action,
            ObjectAction::Write { piece: 0, .. } | ObjectAction::Lend { piece: 0, .. }
        );
        let served = match request.is_limited() && !is_prepaid {
            true => {
                let limited =
                    self.serve_limited((&request, operations), (action, data), payer, times);
                Box::pin(limited).await
            }
            false => self.serve_in_time(action, data, payer).await,
        };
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

    async fn throttled(
        &self,
        deadline: Instant,
        turn: impl Future<Output = ()>,
        times: &mut HolderTimes<'_>,
    ) -> Result<(), ObjectError> {
        let admitted = self.life.env.deadline(deadline, turn).await;
        times.note(IoStage::Throttle);
        admitted.map_err(|_| ObjectError::Busy)
    }

    /// Serves a request once the bucket's limits allow it.
    async fn serve_limited(
        &self,
        (request, mut operations): (&MeteredRequest<'_>, u64),
        (action, data): (ObjectAction, Bytes),
        payer: Option<&Account>,
        times: &mut HolderTimes<'_>,
    ) -> Served {
        let has_begun = action.continues_transfer()
            || matches!(action, ObjectAction::Open { .. }) && data == ObjectAction::CONTINUES;
        let patience = match has_begun {
            true => TRANSFER_THROTTLE_TIMEOUT,
            false => THROTTLE_TIMEOUT,
        };
        let deadline = self.life.env.now() + patience;
        loop {
            let turn = request.admitted(std::mem::take(&mut operations));
            self.throttled(deadline, turn, times).await?;
            let served = self.serve_in_time(action.clone(), data.clone(), payer);
            match served.await? {
                (
                    ObjectReply::Opened {
                        reader: Some(reader),
                        ..
                    },
                    _,
                ) if !has_begun && self.traffic.debt() > DOWNLOAD_DEBT_MAX => {
                    (self.bucket.serve(ObjectAction::Close(reader), Bytes::new())).await?;
                }
                served => return Ok(served),
            }
        }
    }

    /// Refuses object lock in a mirrored bucket, which a failover must be able to revert.
    async fn check_lockable(&self) -> Result<(), ObjectError> {
        let (entry, _) = look_up(&self.groups, &self.target()).await?;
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
        let served = self.life.env.timeout(SERVE_TIMEOUT, serving).await;
        served.unwrap_or_else(|_| {
            let seconds = SERVE_TIMEOUT.as_secs();
            let text = format!("not served within {seconds} s; see `hedgerow status`");
            Err(ObjectError::Unknown(text))
        })
    }

    /// When it was last used, if it has nothing to do.
    fn idle_since(&self) -> Option<Instant> {
        let state = self.life.state();
        let is_idle = state.own.running == 0 && !state.is_closed() && self.bucket.is_idle();
        is_idle.then(|| state.used.unwrap_or_default())
    }

    /// Whether no client has written for [`QUIET_TIME`].
    pub(super) fn is_quiet(&self) -> bool {
        let (state, now) = (self.life.state(), self.life.env.now());
        state.own.writes == 0 && (state.own.written).is_none_or(|at| now.since(at) >= QUIET_TIME)
    }

    fn follow(&self, entry: &DiskEntry) {
        self.ledger.set_owner(entry.record.tenant);
        self.traffic.follow(&DiskTerms::of(entry));
    }
}

impl Held for Holding {
    const NAMES: Names = NAMES;
    type State = Requests;
    type Error = ObjectError;
    type Miss = Miss;

    fn life(&self) -> &Life<Requests> {
        &self.life
    }

    /// Closes the idle bucket that was used longest ago.
    fn make_room(held: Vec<Arc<Self>>) -> Result<(), Miss> {
        let idle = held.iter().filter_map(|one| Some((one.idle_since()?, one)));
        let Some((_, oldest)) = idle.min_by_key(|(since, _)| *since) else {
            return Err(ObjectError::Busy.into());
        };
        oldest.life.close();
        Ok(())
    }

    /// Reports totals, and notices changes of owner and limits.
    async fn tend(&self) {
        let (target, mut followed) = (self.target(), self.life.env.now());
        loop {
            let is_unused = self.life.tick().await;
            let (now, used) = (self.life.env.now(), self.life.used());
            // A bucket with events is released only to make room, and is then visited again.
            if is_unused && self.idle_since().is_some() && self.bucket.event_queue().queued == 0 {
                return;
            }
            // Only requests depend on what this learns.
            if used.is_some_and(|used| used >= followed) || self.life.state().own.running > 0 {
                match look_up(&self.groups, &target).await {
                    Ok((entry, proxies)) => {
                        followed = now;
                        self.follow(&entry);
                        if !proxies.serves(self.life.proxy.session().node, entry.record.tenant) {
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

    async fn settle(&self) -> Result<(), ObjectError> {
        let drained = (self.life).wait_for(|state| (state.own.running == 0).then_some(()));
        let _drained_or_cut_short = self.life.env.timeout(DRAIN_TIMEOUT, drained).await;
        let settled = self.life.env.timeout(RELEASE_TIMEOUT, self.bucket.settle());
        let due = settled.await.map_err(unavailable)??;
        self.ledger.report_settled(self.bucket.usage(), due).await
    }

    fn has_figures(&self) -> bool {
        self.life.used().is_some() && !self.ledger.is_deleted()
    }
}
