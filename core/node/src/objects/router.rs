//! [`Router`]: gets a request to its bucket's holder, and waits while the holder changes.
//!
//! Invariants: a change is repeated only if it certainly was not executed; a remembered holder is
//! only a hint. The pieces of a large body bypass a holder on another node.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::metrics::Counter;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{Backoff, Env, NodeId, VirtualDiskId};
use hedgerow_protocol::{
    BucketEntry, IoStage, ObjectAction, ObjectError, ObjectReply, RequestTrace, TransferId,
};

use super::holder::Holder;
use super::peers::Peers;
use super::{Outcome, Parts, RETRY_TIMEOUT, Served, Target};
use crate::roles::Running;

/// Pause before a request is repeated: about as long as a release takes.
const PAUSE_FIRST: Duration = Duration::from_millis(10);
/// The pause doubles up to this, which adds little to the end of a lease.
const PAUSE_MAX: Duration = Duration::from_millis(320);
/// Redirects followed without a pause: from a former holder, by way of a free proxy, to the holder.
const REDIRECTS_MAX: usize = 3;
/// Holders that are remembered: one for each bucket that a cluster can have.
const HINTS_MAX: usize = 16_384;

pub(super) struct Router {
    env: Env,
    own: NodeId,
    holder: Arc<Holder>,
    peers: Peers,
    hints: Mutex<BTreeMap<VirtualDiskId, NodeId>>,
    running: Arc<Running>,
    direct_bytes: Counter,
}

impl Router {
    pub(super) fn new(parts: &Parts<'_>, holder: Arc<Holder>, peers: Peers) -> Self {
        Self {
            env: parts.env.clone(),
            own: parts.node,
            holder,
            peers,
            hints: Mutex::default(),
            running: Arc::clone(parts.running),
            direct_bytes: parts.env.metrics().counter(
                "hedgerow_object_direct_bytes_total",
                "Bytes of objects that this proxy stored itself, for buckets that another holds.",
                &[],
            ),
        }
    }

    fn hints(&self) -> MutexGuard<'_, BTreeMap<VirtualDiskId, NodeId>> {
        self.hints.lock().expect("no panic under this lock")
    }

    /// Notes the node to ask from now on.
    fn point(&self, disk: VirtualDiskId, node: NodeId) -> NodeId {
        let mut hints = self.hints();
        if node == self.own {
            hints.remove(&disk);
        } else {
            if hints.len() >= HINTS_MAX {
                hints.pop_first();
            }
            hints.insert(disk, node);
        }
        node
    }

    /// Has the holder serve `action`. If there is none, `first` is asked to attach the bucket, or
    /// else the last known holder, or this node.
    pub(super) fn call(
        self: &Arc<Self>,
        bucket: &BucketEntry,
        first: Option<NodeId>,
        action: ObjectAction,
        data: Bytes,
        trace: RequestTrace,
    ) -> impl Future<Output = Served> + Send + use<> {
        let (this, record) = (Arc::clone(self), &bucket.disk.record);
        let (disk, name) = (record.disk, record.name.clone());
        let is_limited = bucket.disk.speed_limits().is_some();
        let deduplicates = record.policy.deduplication;
        async move {
            let node = first.or_else(|| this.hints().get(&disk).copied());
            let (node, target) = (node.unwrap_or(this.own), Target { disk, name });
            let to = (&target, is_limited, &trace);
            if let ObjectAction::Write { stage, piece } = action
                && node != this.own
                && !deduplicates
                && Box::pin(this.write_directly(node, to, (stage, piece), &data)).await?
            {
                return Ok((ObjectReply::Done, Bytes::new()));
            }
            this.route(node, to, action, data).await
        }
    }

    /// Stores a piece from this node's proxy, under a name that the holder lends and then commits.
    /// False: the piece is still to be sent to the holder.
    async fn write_directly(
        &self,
        holder: NodeId,
        to: (&Target, bool, &RequestTrace),
        (stage, piece): (TransferId, u32),
        data: &Bytes,
    ) -> Result<bool, ObjectError> {
        let (Some(proxy), Ok(length)) = (self.running.proxy(), u32::try_from(data.len())) else {
            return Ok(false);
        };
        let lend = ObjectAction::Lend {
            stage,
            piece,
            length,
        };
        let (ObjectReply::Loan(loan), _) = self.route(holder, to, lend, Bytes::new()).await? else {
            return Ok(false);
        };
        let storing = to.2.wait(IoStage::Store, None);
        let Some(receipt) = proxy.store_lent(*loan, data.clone()).await.map(Box::new) else {
            return Ok(false);
        };
        drop(storing);
        let stored = ObjectAction::Stored {
            stage,
            piece,
            receipt,
        };
        let is_done = self.route(holder, to, stored, Bytes::new()).await?.0 == ObjectReply::Done;
        if is_done {
            self.direct_bytes.add(length.into());
        }
        Ok(is_done)
    }

    async fn route(
        &self,
        mut node: NodeId,
        (target, is_limited, trace): (&Target, bool, &RequestTrace),
        action: ObjectAction,
        data: Bytes,
    ) -> Served {
        let give_up = self.env.now() + RETRY_TIMEOUT;
        let (mut backoff, mut redirects) = (Backoff::new(PAUSE_FIRST, PAUSE_MAX), 0);
        let mut has_met_key = false;
        loop {
            let (asked, data) = (action.clone(), data.clone());
            let outcome = if node == self.own {
                let wait = trace.wait(IoStage::Holder, Some(node));
                let (outcome, stages) = self.holder.serve(target, asked, data, None).await;
                wait.end_as(stages);
                outcome
            } else {
                (self
                    .peers
                    .ask(node, (target, is_limited, trace), asked, data))
                .await
            };
            let reason = match outcome {
                Outcome::HeldBy(holder) if redirects < REDIRECTS_MAX => {
                    (node, redirects) = (self.point(target.disk, holder), redirects + 1);
                    continue;
                }
                Outcome::HeldBy(_) => "the bucket's holder keeps changing".into(),
                Outcome::Served(Err(ObjectError::Unknown(reason))) if action.is_change() => {
                    self.point(target.disk, self.own);
                    if active(Mutant::UnknownPutAnsweredAsFailed) {
                        return Err(ObjectError::Unavailable(reason));
                    }
                    return Err(ObjectError::Unknown(reason));
                }
                Outcome::Served(Err(
                    ObjectError::Unavailable(reason) | ObjectError::Unknown(reason),
                )) => reason,
                // It was passed to a node that lacks the key, perhaps.
                Outcome::Served(Err(ObjectError::Key(error)))
                    if node != self.own && !has_met_key =>
                {
                    has_met_key = true;
                    error.to_string()
                }
                Outcome::Served(served) => return served,
            };
            // This node asks the root who holds it now.
            (node, redirects) = (self.point(target.disk, self.own), 0);
            if self.env.now() + backoff.peek() >= give_up {
                return Err(ObjectError::Unavailable(reason));
            }
            let _wait = trace.wait(IoStage::Attach, None);
            self.env.sleep(backoff.next_pause()).await;
        }
    }
}
