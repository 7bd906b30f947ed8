//! [`Trace`]: travels with a client's request and times its waits.
//!
//! Invariant: a wait that is over at once costs no lock and no clock read.

use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use hedgerow_env::{Env, Instant, NodeId};
use hedgerow_net::GroupClient;
use hedgerow_protocol::{IoStage, LEVEL_SAFE_DEFAULTS, StageTime};

use super::stages::{Stages, WaitId};
use super::{locked, microseconds};

/// The stage times of one request, or of all requests in a batch. Clones share them; the default
/// records nothing.
#[derive(Clone, Default)]
pub(crate) struct Trace(Requests);

#[derive(Clone, Default)]
enum Requests {
    #[default]
    None,
    One(Arc<Shared>),
    Several(Arc<[Arc<Shared>]>),
}

struct Shared {
    env: Env,
    began: Instant,
    stages: Mutex<Stages>,
}

impl Shared {
    fn elapsed_us(&self, now: Instant) -> u64 {
        microseconds(self.began, now)
    }
}

/// [`IoStage::Corruption`], once every node can decode that stage.
pub(crate) fn corruption_stage(groups: &GroupClient) -> IoStage {
    match groups.directory().view().state.feature_level >= LEVEL_SAFE_DEFAULTS {
        true => IoStage::Corruption,
        false => IoStage::Read,
    }
}

/// A wait, until it is dropped.
#[derive(Default)]
#[must_use = "dropping it ends the wait"]
pub(crate) struct Wait<'a> {
    requests: &'a [Arc<Shared>],
    /// Its id in the first request, and in the others.
    ids: (WaitId, Vec<WaitId>),
    began_us: u64,
    node: Option<NodeId>,
}

impl Wait<'_> {
    /// Corrects its stage.
    pub(crate) fn restage(&self, stage: IoStage) {
        let ids = std::iter::once(&self.ids.0).chain(&self.ids.1);
        for (request, id) in self.requests.iter().zip(ids) {
            locked(&request.stages).restage(*id, stage);
        }
    }

    /// Corrects whom it waited for, if `node` knows; that gets the time waited so far.
    pub(crate) fn blame(&mut self, node: impl FnOnce(Duration) -> Option<NodeId>) {
        if let Some(first) = self.requests.first() {
            let now_us = first.elapsed_us(first.env.now());
            let waited = Duration::from_micros(now_us.saturating_sub(self.began_us));
            self.node = node(waited).or(self.node);
        }
    }
}

impl Drop for Wait<'_> {
    fn drop(&mut self) {
        let Some(now) = self.requests.first().map(|first| first.env.now()) else {
            return;
        };
        let ids = std::iter::once(&self.ids.0).chain(&self.ids.1);
        for (request, id) in self.requests.iter().zip(ids) {
            locked(&request.stages).close(request.elapsed_us(now), *id, self.node);
        }
    }
}

impl Trace {
    pub(super) fn new(env: Env, began: Instant) -> Self {
        let stages = Mutex::default();
        Self(Requests::One(Arc::new(Shared { env, began, stages })))
    }

    /// A trace whose waits count in each of `traces`.
    pub(crate) fn all<'a>(traces: impl Iterator<Item = &'a Self>) -> Self {
        let requests = traces.flat_map(Self::requests).cloned();
        Self(Requests::Several(requests.collect()))
    }

    fn requests(&self) -> &[Arc<Shared>] {
        match &self.0 {
            Requests::None => &[],
            Requests::One(request) => std::slice::from_ref(request),
            Requests::Several(requests) => requests,
        }
    }

    /// Begins a wait in `stage`, for `node`.
    pub(crate) fn wait(&self, stage: IoStage, node: impl FnOnce() -> Option<NodeId>) -> Wait<'_> {
        let requests = self.requests();
        let Some((first, others)) = requests.split_first() else {
            return Wait::default();
        };
        let (node, now) = (node(), first.env.now());
        let open = |one: &Arc<Shared>| locked(&one.stages).open(one.elapsed_us(now), stage, node);
        Wait {
            requests,
            ids: (open(first), others.iter().map(open).collect()),
            began_us: first.elapsed_us(now),
            node,
        }
    }

    /// Charges `stage` with the time so far that no wait has.
    pub(crate) fn charge_rest(&self, stage: IoStage) {
        for request in self.requests() {
            let now_us = request.elapsed_us(request.env.now());
            locked(&request.stages).charge_rest(now_us, stage);
        }
    }

    /// Begins the pause before a retry. It counts towards the wait that failed.
    pub(crate) fn backoff(&self) -> Wait<'_> {
        let last = self
            .requests()
            .first()
            .and_then(|own| locked(&own.stages).last());
        let (stage, node) = last.map_or((IoStage::Proxy, None), |last| (last.stage, last.node));
        self.wait(stage, || node)
    }

    /// Awaits `future` as a wait in `stage`, for no particular node.
    pub(crate) fn during<F: Future>(
        &self,
        stage: IoStage,
        future: Pin<&mut F>,
    ) -> impl Future<Output = F::Output> {
        self.during_at(stage, || None, future)
    }

    /// Awaits `future` as a wait in `stage`, for `node`; if that is unknown at first, for whoever it
    /// is at the end.
    pub(crate) fn during_at<F: Future>(
        &self,
        stage: IoStage,
        node: impl Fn() -> Option<NodeId>,
        mut future: Pin<&mut F>,
    ) -> impl Future<Output = F::Output> {
        let mut wait: Option<Wait<'_>> = None;
        std::future::poll_fn(move |context| {
            let polled = future.as_mut().poll(context);
            if polled.is_pending() {
                wait.get_or_insert_with(|| self.wait(stage, &node));
            } else if let Some(mut ended) = wait.take().filter(|wait| wait.node.is_none()) {
                ended.blame(|_| node());
            }
            polled
        })
    }

    /// The stage times up to `latency_us`, longest first.
    pub(super) fn times(&self, latency_us: u64) -> Vec<StageTime> {
        let stages = self
            .requests()
            .first()
            .map(|own| locked(&own.stages).clone());
        stages.unwrap_or_default().times(latency_us)
    }
}

impl std::fmt::Debug for Trace {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Trace").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use hedgerow_net::testing::MemoryNetwork;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_wait_of_a_batch_counts_in_each_of_its_requests() {
        let env = MemoryNetwork::new(1).env();
        let step = Duration::from_millis(1);
        let early = Trace::new(env.clone(), env.now());
        let _queued = early.wait(IoStage::Queue, || None);
        env.sleep(step).await;
        let late = Trace::new(env.clone(), env.now());
        let batch = Trace::all([&early, &Trace::default(), &late].into_iter());
        let mut wait = batch.wait(IoStage::Replication, || None);
        env.sleep(step * 2).await;
        wait.blame(|_| Some(NodeId(3)));
        drop(wait);
        let times = |trace: &Trace, latency_us| -> Vec<_> {
            let times = trace.times(latency_us).into_iter();
            times.map(|t| (t.stage, t.node, t.duration_us)).collect()
        };
        let replication = (IoStage::Replication, Some(NodeId(3)), 2000);
        let queued = (IoStage::Queue, None, 1000);
        assert_eq!(times(&early, 3000), [replication, queued]);
        assert_eq!(times(&late, 2000), [replication]);
    }
}
