//! [`Holder`]: the buckets that this node holds, and where the others are.
//!
//! Invariants: a bucket is attached only by a proxy that may serve its tenant; a bucket is evicted
//! only if no such proxy has room; requests that arrive
//! together share one question to the root.

use std::sync::Arc;

use bytes::Bytes;
use hedgerow_env::{Account, Env, NodeId, TenantId};
use hedgerow_namespace::HeadCaches;
use hedgerow_net::GroupClient;
use hedgerow_protocol::{
    ConditionCause, DedicatedProxies, DiskEntry, DiskRecord, HeldKind, IoStage, ObjectAction,
    ObjectError, ObjectReply, StageTime,
};
use hedgerow_proxy::Proxy;

use super::events::{Destinations, EventQueue};
use super::holding::{Holding, IF_QUIET};
use super::timing::HolderTimes;
use super::{Outcome, Parts, Target, unavailable};
use crate::holding::{
    Holdings, ROOT_TIMEOUT, TurnGuard, Unattached, Vacancies, any_proxy, find_entry,
};
use crate::roles::Running;

/// Why a request is not served here.
#[derive(Clone)]
pub(super) enum Miss {
    HeldBy(NodeId),
    Failed(ObjectError),
}

impl From<ObjectError> for Miss {
    fn from(error: ObjectError) -> Self {
        Self::Failed(error)
    }
}

impl From<Unattached> for Miss {
    fn from(unattached: Unattached) -> Self {
        match unattached {
            Unattached::HeldBy(node) => Self::HeldBy(node),
            Unattached::Gone => Self::Failed(ObjectError::NoSuchBucket),
            Unattached::Key { error, .. } => Self::Failed(ObjectError::Key(error)),
            Unattached::NotYet(text) => Self::Failed(unavailable(text)),
        }
    }
}

pub(super) struct Holder {
    env: Env,
    groups: GroupClient,
    running: Arc<Running>,
    own: NodeId,
    caches: HeadCaches,
    destinations: Arc<Destinations>,
    vacancies: Vacancies,
    pub(super) held: Arc<Holdings<Holding>>,
}

/// The bucket as the root has it now, and who may hold it.
pub(super) async fn look_up(
    groups: &GroupClient,
    target: &Target,
) -> Result<(DiskEntry, DedicatedProxies), ObjectError> {
    let is_it = |entry: &DiskEntry| entry.record.disk == target.disk && entry.options.is_bucket();
    let found = find_entry(groups, Some(&target.name), is_it).await;
    found.map_err(unavailable)?.ok_or(ObjectError::NoSuchBucket)
}

/// The answer of a bucket that nobody holds, for an action that is no reason to attach it.
fn without_holder(action: &ObjectAction) -> Option<Outcome> {
    match action {
        ObjectAction::Release | ObjectAction::Close(_) => Some(done()),
        ObjectAction::Write { .. }
        | ObjectAction::Lend { .. }
        | ObjectAction::Stored { .. }
        | ObjectAction::Read { .. } => Some(ObjectError::Interrupted.into()),
        _ => None,
    }
}

fn done() -> Outcome {
    Outcome::Served(Ok((ObjectReply::Done, Bytes::new())))
}

impl Holder {
    pub(super) fn new(parts: &Parts<'_>, destinations: Destinations) -> Arc<Self> {
        Arc::new(Self {
            env: parts.env.clone(),
            groups: parts.groups.clone(),
            running: Arc::clone(parts.running),
            own: parts.node,
            caches: HeadCaches::new(parts.env),
            destinations: Arc::new(destinations),
            vacancies: Vacancies::new(parts.env, HeldKind::Buckets),
            held: Holdings::new(parts.env),
        })
    }

    /// Those of the held buckets that have undelivered events.
    pub(super) fn event_queues(&self) -> Vec<EventQueue> {
        let held = self.held.all();
        let queues = held.iter().map(|holding| holding.event_queue());
        queues.filter(|queue| queue.status.queued > 0).collect()
    }

    /// Serves a request if the bucket is held here or can be attached. The future may be dropped.
    pub(super) async fn serve(
        self: &Arc<Self>,
        target: &Target,
        action: ObjectAction,
        data: Bytes,
        payer: Option<&Account>,
    ) -> (Outcome, Vec<StageTime>) {
        let mut times = HolderTimes::begin(&self.env, self.own);
        let outcome = self.answer(target, action, data, payer, &mut times).await;
        (outcome, times.end())
    }

    async fn answer(
        self: &Arc<Self>,
        target: &Target,
        action: ObjectAction,
        data: Bytes,
        payer: Option<&Account>,
        times: &mut HolderTimes<'_>,
    ) -> Outcome {
        let holding = match self.held.get(target.disk) {
            Some(holding) => holding,
            None => {
                let otherwise = without_holder(&action);
                let acquired = Box::pin(self.acquire(target, otherwise.is_none())).await;
                times.note(IoStage::Attach);
                match acquired {
                    Ok(Some(holding)) => holding,
                    Ok(None) => return otherwise.expect("it would have been attached"),
                    Err(Miss::HeldBy(node)) => return Outcome::HeldBy(node),
                    Err(Miss::Failed(error)) => return error.into(),
                }
            }
        };
        if action != ObjectAction::Release {
            return Outcome::Served(holding.serve(action, data, payer, times).await);
        }
        if data == IF_QUIET && !holding.is_quiet() {
            return ObjectError::Conflict.into();
        }
        holding.life.close();
        match self.env.timeout(ROOT_TIMEOUT, holding.life.ended()).await {
            Ok(true) => done(),
            _ => unavailable("the bucket is still being released").into(),
        }
    }

    /// The bucket's holding here. `None` if it is detached and the request never `attaches`.
    async fn acquire(
        self: &Arc<Self>,
        target: &Target,
        attaches: bool,
    ) -> Result<Option<Arc<Holding>>, Miss> {
        let began = self.env.now();
        let turn = (self.env).timeout(ROOT_TIMEOUT, self.held.turn(target.disk).lock_owned());
        let waited = |_| unavailable("the root is slow to say who holds the bucket");
        let turn = turn.await.map_err(waited)?;
        if let Some(holding) = self.held.get(target.disk) {
            return Ok(Some(holding));
        }
        if let Some((_, miss)) = turn.as_ref().filter(|(asked, _)| *asked > began) {
            return Err(miss.clone());
        }
        let attempt = Arc::clone(self).take_turn(turn, target.clone(), attaches);
        self.env.to_the_end("bucket-attach", attempt).await
    }

    async fn take_turn(
        self: Arc<Self>,
        mut turn: TurnGuard<Miss>,
        target: Target,
        attaches: bool,
    ) -> Result<Option<Arc<Holding>>, Miss> {
        let asked = self.env.now();
        let found = self.find_or_attach(&target, attaches).await;
        *turn = found.as_ref().err().map(|miss| (asked, miss.clone()));
        if attaches {
            self.note_attempt(&target, found.as_ref().err());
        }
        found
    }

    fn note_attempt(&self, target: &Target, miss: Option<&Miss>) {
        let Some(proxy) = self.running.proxy() else {
            return;
        };
        let (cause, detail) = match miss {
            Some(Miss::Failed(ObjectError::Key(error))) => (ConditionCause::KEY, error.to_string()),
            Some(Miss::Failed(ObjectError::Unavailable(text))) => {
                (ConditionCause::ATTACH, text.clone())
            }
            // Requests are passed on to another holder.
            _ => return proxy.note_attached(target.disk),
        };
        proxy.note_unattached((target.disk, &target.name), cause, detail);
    }

    async fn find_or_attach(
        &self,
        target: &Target,
        attaches: bool,
    ) -> Result<Option<Arc<Holding>>, Miss> {
        let (entry, proxies) = look_up(&self.groups, target).await?;
        let record = entry.record;
        // A round may have a standby attached, but it has no holder.
        match entry.options.standby() {
            Some(_) if !attaches => return Ok(None),
            Some(standby) => return Err(ObjectError::Denied(standby.refusal(&record.name)).into()),
            None => {}
        }
        let proxy = self.running.proxy();
        let proxy = proxy.filter(|_| !self.held.is_stopping());
        let proxy = proxy.filter(|_| proxies.serves(self.own, record.tenant));
        let session = record.attachments.first().map(|held| held.session);
        match (session, proxy) {
            (Some(session), _) if session.node != self.own => Err(Miss::HeldBy(session.node)),
            // For a snapshot, say, or by an attachment that was lost.
            (Some(session), Some(proxy)) if attaches && session == proxy.session() => {
                self.attach(&proxy, &record).await.map(Some)
            }
            (Some(_), _) => Err(unavailable("an earlier attachment has not ended yet").into()),
            (None, _) if !attaches => Ok(None),
            (None, Some(proxy)) => {
                let may_hold = |node| node != self.own && proxies.serves(node, record.tenant);
                if self.held.is_full()
                    && let Some(other) = self
                        .vacancies
                        .take(&self.groups, record.disk, may_hold)
                        .await
                {
                    return Err(Miss::HeldBy(other));
                }
                self.attach(&proxy, &record).await.map(Some)
            }
            (None, None) => Err(self.another_proxy(&proxies, record.tenant)),
        }
    }

    fn another_proxy(&self, proxies: &DedicatedProxies, tenant: TenantId) -> Miss {
        let serves = |node| node != self.own && proxies.serves(node, tenant);
        match any_proxy(&self.env, &self.groups, serves) {
            Some(node) => Miss::HeldBy(node),
            None => unavailable("no proxy that may serve the bucket's tenant is up").into(),
        }
    }

    async fn attach(&self, proxy: &Proxy, record: &DiskRecord) -> Result<Arc<Holding>, Miss> {
        let attaching = self.held.attach(proxy, record, |life, traffic| {
            Holding::start(
                life,
                traffic,
                &self.groups,
                &self.caches,
                &self.destinations,
            )
        });
        attaching.await
    }
}
