//! Scrubs on request: starting one, following it to its end, and what it found.
//!
//! Invariants: a node that was asked to scrub stays in the result, with a reason if it did not
//! finish; what a node has finished is kept, whatever becomes of the node afterwards.

use std::time::Duration;

use hedgerow_env::Instant;
use hedgerow_protocol::{
    AdminReply, AdminRequest, MetadataScrub, NodeScrub, PoolScrub, ScrubAction, ScrubAnswer,
    ScrubProgress,
};
use serde::Serialize;
use utoipa::ToSchema;

use crate::{AdminClient, AdminError, node_id};

/// Pause between two requests for the progress. Each reaches every node that is scrubbed.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long a node that is not marked down, or the whole cluster, may be silent before a client
/// stops waiting for it.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// How often a start is sent while some node that is up has not answered it.
const START_ATTEMPTS: usize = 3;
const UNREPORTED: &str = "the node has not reported on its metadata";

/// How far the scrub of a pool is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ScrubState {
    /// It is checking blobs, or waiting for repairs.
    Running,
    /// Everything was checked.
    Finished,
    /// It was not checked, or not to the end; `reason` says why.
    NotChecked,
}

/// What a scrub has checked and found.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct ScrubCounts {
    /// Blobs that were stored when it began. Those deleted meanwhile are not checked.
    pub blobs_total: u64,
    /// Blobs checked.
    pub blobs_checked: u64,
    /// Their bytes, as stored.
    pub bytes_checked: u64,
    /// Copies found damaged, of blobs and of metadata.
    pub damaged: u64,
    /// Of those, the repaired ones.
    pub repaired: u64,
    /// Of those, the ones that could not be repaired.
    pub unrepaired: u64,
}

/// The scrub of one pool, or of a node that did not report its pools.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct ScrubbedPool {
    /// The node's name.
    pub node: String,
    /// The node's id, in hexadecimal.
    pub node_id: String,
    /// The pool's directory; `None` if the node did not report.
    pub directory: Option<String>,
    /// The id of its store, in hexadecimal.
    pub id: Option<String>,
    /// How far it is.
    pub state: ScrubState,
    /// Why it was not checked.
    pub reason: Option<String>,
    /// When it began, by the node's clock (RFC 3339).
    pub started: Option<String>,
    /// `None` if it did not begin, or its figures were lost.
    pub counts: Option<ScrubCounts>,
    /// The first few blobs that could not be repaired.
    pub unrepaired_blobs: Vec<String>,
}

/// The scrub of one node's metadata replicas. Their damage also counts in the node's first pool, whose journal
/// has their logs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct ScrubbedMetadata {
    /// The node's name.
    pub node: String,
    /// The node's id, in hexadecimal.
    pub node_id: String,
    /// How far it is.
    pub state: ScrubState,
    /// Why it was not checked.
    pub reason: Option<String>,
    /// Replicas checked.
    pub replicas_checked: u64,
    /// Bytes read from the drive.
    pub bytes_checked: u64,
    /// Replicas found damaged; on a node without the role `hblock`, also structures of its first pool.
    pub damaged: u64,
    /// Of those, the repaired ones.
    pub repaired: u64,
    /// Of those, the ones that could not be repaired.
    pub unrepaired: u64,
    /// The first few of those.
    pub unrepaired_parts: Vec<String>,
}

/// A scrub of the cluster, or of one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct Scrub {
    /// Whether any pool is still being scrubbed.
    pub running: bool,
    /// Entries of `pools` that were not checked.
    pub not_checked: usize,
    /// The sums over `pools`.
    #[serde(flatten)]
    pub counts: ScrubCounts,
    /// By node name.
    pub pools: Vec<ScrubbedPool>,
    /// Entries of `metadata` that were not checked.
    pub metadata_not_checked: usize,
    /// By node name.
    pub metadata: Vec<ScrubbedMetadata>,
}

/// A scrub that this client has started.
#[derive(Debug, Clone)]
pub struct StartedScrub {
    nonce: u64,
    /// The id of the node that was named: its name may become ambiguous.
    only: Option<String>,
    nodes: Vec<Followed>,
}

#[derive(Debug, Clone)]
struct Followed {
    last: NodeScrub,
    heard_at: Instant,
}

impl StartedScrub {
    /// The state as last reported.
    #[must_use]
    pub fn report(&self) -> Scrub {
        let nodes = self.nodes.iter().map(|node| &node.last);
        Scrub::of(nodes, "the node restarted during the scrub")
    }

    /// Takes in the answer to a poll.
    fn update(&mut self, now: Instant, reports: &[NodeScrub]) {
        for node in self.nodes.iter_mut().filter(|node| is_running(&node.last)) {
            let report = reports.iter().find(|report| report.node == node.last.node);
            match report.map_or(&ScrubAnswer::Silent, |report| &report.answer) {
                ScrubAnswer::Silent if now.since(node.heard_at) < SILENCE_MAX => {}
                answer => (node.last.answer, node.heard_at) = (answer.clone(), now),
            }
        }
    }
}

fn is_running(node: &NodeScrub) -> bool {
    let runs = |pool: &PoolScrub| state_of(pool) == ScrubState::Running;
    matches!(&node.answer, ScrubAnswer::Pools(pools) if pools.iter().any(runs))
}

fn state_of(pool: &PoolScrub) -> ScrubState {
    match (&pool.failure, &pool.progress) {
        (None, Some(progress)) if progress.finished => ScrubState::Finished,
        (None, Some(_)) => ScrubState::Running,
        (Some(_), _) | (None, None) => ScrubState::NotChecked,
    }
}

impl Scrub {
    /// `forgotten` is the reason for a pool that knows of no such scrub.
    fn of<'a>(nodes: impl Iterator<Item = &'a NodeScrub>, forgotten: &str) -> Self {
        let (mut pools, mut metadata) = (Vec::new(), Vec::new());
        for node in nodes {
            pools.extend(pools_of(node, forgotten));
            metadata.push(metadata_of(node, forgotten));
        }
        let unchecked = metadata
            .iter()
            .filter(|it| it.state == ScrubState::NotChecked);
        let mut counts = ScrubCounts::default();
        for pool in pools.iter().filter_map(|pool| pool.counts) {
            counts.blobs_total += pool.blobs_total;
            counts.blobs_checked += pool.blobs_checked;
            counts.bytes_checked += pool.bytes_checked;
            counts.damaged += pool.damaged;
            counts.repaired += pool.repaired;
            counts.unrepaired += pool.unrepaired;
        }
        let count = |state| pools.iter().filter(|pool| pool.state == state).count();
        Self {
            running: count(ScrubState::Running) > 0,
            not_checked: count(ScrubState::NotChecked),
            metadata_not_checked: unchecked.count(),
            counts,
            pools,
            metadata,
        }
    }
}

fn pools_of(node: &NodeScrub, forgotten: &str) -> Vec<ScrubbedPool> {
    let not_checked = |reason: &str| ScrubbedPool {
        node: node.name.clone(),
        node_id: node_id(node.node),
        directory: None,
        id: None,
        state: ScrubState::NotChecked,
        reason: Some(reason.to_owned()),
        started: None,
        counts: None,
        unrepaired_blobs: Vec::new(),
    };
    let of_pool = |pool: &PoolScrub| {
        let progress = pool.progress.as_ref();
        let unrepaired = progress.iter().flat_map(|found| &found.unrepaired_blobs);
        ScrubbedPool {
            directory: Some(pool.directory.clone()),
            id: pool.store.map(|store| format!("{:016x}", store.0)),
            state: state_of(pool),
            reason: match &pool.failure {
                Some(failure) => Some(format!("the pool has failed: {failure}")),
                None => progress.is_none().then(|| forgotten.to_owned()),
            },
            started: progress.map(|progress| progress.started.to_string()),
            counts: progress.map(ScrubCounts::from),
            unrepaired_blobs: unrepaired.map(ToString::to_string).collect(),
            ..not_checked("")
        }
    };
    match reported_pools(node) {
        Ok(pools) => pools.iter().map(of_pool).collect(),
        Err(reason) => vec![not_checked(reason)],
    }
}

/// The error is why there are none.
fn reported_pools(node: &NodeScrub) -> Result<&[PoolScrub], &'static str> {
    match &node.answer {
        ScrubAnswer::Pools(pools) => Ok(pools),
        ScrubAnswer::Down => Err("the node is down"),
        ScrubAnswer::Silent => Err("the node does not answer"),
        ScrubAnswer::Removed3(removed) => match *removed {},
    }
}

fn metadata_of(node: &NodeScrub, forgotten: &str) -> ScrubbedMetadata {
    let found = reported_pools(node)
        .and_then(|pools| pools.iter().find_map(PoolScrub::metadata).ok_or(UNREPORTED));
    let (state, reason, found) = match found {
        Err(reason) => (
            ScrubState::NotChecked,
            Some(reason),
            MetadataScrub::default(),
        ),
        Ok(found) if found.started.is_none() => (ScrubState::NotChecked, Some(forgotten), found),
        Ok(found) if found.finished => (ScrubState::Finished, None, found),
        Ok(found) => (ScrubState::Running, None, found),
    };
    ScrubbedMetadata {
        node: node.name.clone(),
        node_id: node_id(node.node),
        state,
        reason: reason.map(str::to_owned),
        replicas_checked: found.replicas_checked,
        bytes_checked: found.bytes_checked,
        damaged: found.damaged,
        repaired: found.repaired,
        unrepaired: found.unrepaired,
        unrepaired_parts: found.unrepaired_parts,
    }
}

impl From<&ScrubProgress> for ScrubCounts {
    fn from(progress: &ScrubProgress) -> Self {
        Self {
            blobs_total: progress.blobs_total,
            blobs_checked: progress.blobs_checked,
            bytes_checked: progress.bytes_checked,
            damaged: progress.damaged,
            repaired: progress.repaired,
            unrepaired: progress.unrepaired,
        }
    }
}

impl AdminClient {
    /// Starts a scrub of every pool, or of those of `node` (a name or an id). A scrub that is running
    /// there starts over, so that the result covers everything stored before this call.
    ///
    /// # Errors
    /// [`crate::ErrorCode::NotFound`] for an unknown node, or no answer.
    pub async fn start_scrub(&self, node: Option<&str>) -> Result<StartedScrub, AdminError> {
        let nonce = self.env.random("scrub-nonce").bits();
        let mut reports = Vec::new();
        for _ in 0..START_ATTEMPTS {
            reports = self.scrub(ScrubAction::Start { nonce }, node).await?;
            if reports.iter().all(|one| one.answer != ScrubAnswer::Silent) {
                break;
            }
        }
        let heard_at = self.env.now();
        let only = node.and(reports.first()).map(|report| node_id(report.node));
        let nodes = reports.into_iter().map(|last| Followed { last, heard_at });
        Ok(StartedScrub {
            nonce,
            only,
            nodes: nodes.collect(),
        })
    }

    /// Waits until no pool is running the scrub any more. `observe` sees each report on the way.
    ///
    /// # Errors
    /// No node has answered for 30 s. The scrub goes on.
    pub async fn wait_for_scrub(
        &self,
        mut started: StartedScrub,
        observe: impl Fn(&Scrub),
    ) -> Result<Scrub, AdminError> {
        let mut answered_at = self.env.now();
        loop {
            let report = started.report();
            observe(&report);
            if !report.running {
                return Ok(report);
            }
            self.env.sleep(POLL_INTERVAL).await;
            let nonce = started.nonce;
            let polled = self.scrub(ScrubAction::Follow { nonce }, started.only.as_deref());
            match polled.await {
                Ok(reports) => {
                    answered_at = self.env.now();
                    started.update(answered_at, &reports);
                }
                Err(error) if self.env.now().since(answered_at) >= SILENCE_MAX => {
                    return Err(error);
                }
                Err(_) => {}
            }
        }
    }

    /// The newest scrub that an operator started, on the nodes that it was for, or the newest on
    /// `node`.
    ///
    /// # Errors
    /// [`crate::ErrorCode::NotFound`] for an unknown node, or no answer.
    pub async fn scrub_status(&self, node: Option<&str>) -> Result<Scrub, AdminError> {
        let reports = self.scrub(ScrubAction::Latest, node).await?;
        let forgotten = "it was not asked, or has restarted before it finished";
        Ok(Scrub::of(reports.iter(), forgotten))
    }

    async fn scrub(
        &self,
        action: ScrubAction,
        node: Option<&str>,
    ) -> Result<Vec<NodeScrub>, AdminError> {
        let node = node.map(str::to_owned);
        match self.call(AdminRequest::Scrub { action, node }).await? {
            AdminReply::Scrub(reports) => Ok(reports),
            other => Err(AdminError::unexpected(&other)),
        }
    }
}

#[cfg(test)]
mod tests {
    use hedgerow_env::NodeId;
    use hedgerow_protocol::Extensions;

    use super::*;

    fn pools(progress: Option<ScrubProgress>) -> ScrubAnswer {
        let pool = PoolScrub {
            progress,
            ..PoolScrub::default()
        };
        ScrubAnswer::Pools(vec![pool])
    }

    fn scrubbing(finished: bool) -> ScrubAnswer {
        pools(Some(ScrubProgress {
            finished,
            ..ScrubProgress::default()
        }))
    }

    /// The state and reason of a node that began to scrub and then gave these answers, 20 s apart.
    fn after(answers: &[ScrubAnswer]) -> (ScrubState, String) {
        let report = |answer| NodeScrub {
            node: NodeId(1),
            name: "a".into(),
            answer,
            extensions: Extensions::default(),
        };
        let mut now = Instant::default();
        let node = Followed {
            last: report(scrubbing(false)),
            heard_at: now,
        };
        let mut started = StartedScrub {
            nonce: 0,
            only: None,
            nodes: vec![node],
        };
        for answer in answers {
            now = now + Duration::from_secs(20);
            started.update(now, &[report(answer.clone())]);
        }
        let pool = started.report().pools.remove(0);
        (pool.state, pool.reason.unwrap_or_default())
    }

    #[test]
    fn a_node_that_does_not_finish_is_named_with_the_reason() {
        for (answers, reason) in [
            (vec![ScrubAnswer::Down], "the node is down"),
            (vec![ScrubAnswer::Silent; 2], "the node does not answer"),
            (
                vec![ScrubAnswer::Silent, pools(None)],
                "the node restarted during the scrub",
            ),
        ] {
            assert_eq!(after(&answers), (ScrubState::NotChecked, reason.into()));
        }
    }

    #[test]
    fn metadata_that_a_node_does_not_report_is_not_checked() {
        let node = NodeScrub {
            node: NodeId(1),
            name: "a".into(),
            answer: scrubbing(true),
            extensions: Extensions::default(),
        };
        let scrub = Scrub::of([&node].into_iter(), "");
        assert_eq!((scrub.not_checked, scrub.metadata_not_checked), (0, 1));
        assert_eq!(scrub.metadata[0].reason.as_deref(), Some(UNREPORTED));
    }

    #[test]
    fn a_short_silence_is_waited_out_and_a_finished_scrub_is_kept() {
        assert_eq!(after(&[ScrubAnswer::Silent]).0, ScrubState::Running);
        let answers = [ScrubAnswer::Silent, scrubbing(true), ScrubAnswer::Down];
        assert_eq!(after(&answers), (ScrubState::Finished, String::new()));
    }
}
