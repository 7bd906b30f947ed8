//! [`GatewayMeter`]: times whole S3 and Swift requests, at the node that receives them.
//!
//! Invariants: a request that reaches no bucket is not kept; the proxy's totals are not touched,
//! since a bucket's holder counts the same work there.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use hedgerow_env::{Env, Instant, NodeId, VirtualDiskId};
use hedgerow_protocol::{
    Extensions, IoKind, IoOutcome, IoStage, NodeMetrics, RATE_HISTORY_SECONDS, RequestTimer,
    RequestTrace, SLOW_REQUESTS_MAX, SlowRequest, StageTime,
};

use super::history::History;
use super::slowest::Slowest;
use super::stages::Stages;
use super::{SECOND_NS, SWEEP_SECONDS, locked, microseconds};

/// Requests are counted in periods of so many seconds, so that a busy bucket takes about 10 KiB.
const PERIOD_SECONDS: u64 = 30;

/// The recent and running requests of a node's object gateways, by bucket.
pub struct GatewayMeter {
    env: Env,
    node: NodeId,
    state: Mutex<MeterState>,
}

#[derive(Default)]
struct MeterState {
    /// By number, so the oldest is first.
    running: BTreeMap<u64, (VirtualDiskId, Arc<Mutex<Request>>)>,
    ended: BTreeMap<VirtualDiskId, Ended>,
    counted: u64,
    swept_second: u64,
}

#[derive(Default)]
struct Ended {
    history: History,
    /// With the moment when each began.
    slowest: Slowest<(Instant, SlowRequest)>,
}

struct Request {
    kind: IoKind,
    began: Instant,
    stages: Stages,
    /// `None` until it has succeeded.
    bytes: Option<u64>,
}

struct Timer {
    meter: Arc<GatewayMeter>,
    request: Arc<Mutex<Request>>,
    /// Its key among the running requests, once its bucket is known.
    number: std::sync::OnceLock<u64>,
}

fn second_of(instant: Instant) -> u64 {
    instant.as_nanoseconds() / SECOND_NS
}

impl GatewayMeter {
    /// The meter of `node`.
    #[must_use]
    pub fn new(env: Env, node: NodeId) -> Arc<Self> {
        let state = Mutex::default();
        Arc::new(Self { env, node, state })
    }

    /// Begins to time a request.
    #[must_use]
    pub fn begin(self: &Arc<Self>, kind: IoKind) -> RequestTrace {
        let request = Request {
            kind,
            began: self.env.now(),
            stages: Stages::default(),
            bytes: None,
        };
        RequestTrace::new(Arc::new(Timer {
            meter: Arc::clone(self),
            request: Arc::new(Mutex::new(request)),
            number: std::sync::OnceLock::new(),
        }))
    }

    /// The slowest recent and running requests to `bucket`, and the total of the same time.
    #[must_use]
    pub fn slow_requests(&self, bucket: VirtualDiskId) -> NodeMetrics {
        let (mut state, now) = (locked(&self.state), self.env.now());
        let running = state.running.values().filter(|(disk, _)| *disk == bucket);
        let describe = |(_, request): &(VirtualDiskId, Arc<Mutex<Request>>)| {
            self.describe(&locked(request), IoOutcome::Running, now)
        };
        let mut requests: Vec<_> = running.take(SLOW_REQUESTS_MAX).map(describe).collect();
        let mut answer = NodeMetrics::default();
        if let Some(ended) = state.ended.get_mut(&bucket) {
            ended.expire(second_of(now));
            requests.extend(ended.slowest.recent(second_of(now)).cloned());
            answer.total = ended.history.sum(0..u64::MAX);
        }
        requests.sort_by_key(|(_, request)| Reverse(request.latency_us));
        let aged = |(began, request): (Instant, SlowRequest)| SlowRequest {
            age_ms: microseconds(began, now) / 1000,
            ..request
        };
        let slowest = requests.into_iter().take(SLOW_REQUESTS_MAX);
        answer.slow_requests = slowest.map(aged).collect();
        answer
    }

    fn describe(
        &self,
        request: &Request,
        outcome: IoOutcome,
        now: Instant,
    ) -> (Instant, SlowRequest) {
        let latency_us = microseconds(request.began, now);
        let described = SlowRequest {
            proxy: self.node,
            kind: request.kind,
            first_byte: 0,
            length_bytes: request.bytes.unwrap_or(0),
            age_ms: 0,
            latency_us,
            outcome,
            stages: request.stages.clone().times(latency_us),
            extensions: Extensions::default(),
        };
        (request.began, described)
    }

    fn end(&self, number: u64) {
        let (mut state, now) = (locked(&self.state), self.env.now());
        let second = second_of(now);
        if second >= state.swept_second + SWEEP_SECONDS {
            state.swept_second = second;
            state.ended.retain(|_, ended| ended.expire(second));
        }
        let (bucket, request) = state.running.remove(&number).expect("it was running");
        let (request, ended) = (locked(&request), state.ended.entry(bucket).or_default());
        let latency_us = microseconds(request.began, now);
        let outcome = request.bytes.map_or(IoOutcome::Failed, |_| IoOutcome::Done);
        ended.expire(second);
        (ended.history).record(request.kind, latency_us, request.bytes);
        (ended.slowest).offer(second, latency_us, || self.describe(&request, outcome, now));
    }
}

impl Ended {
    /// Frees what is too old; returns whether anything is left.
    fn expire(&mut self, second: u64) -> bool {
        let kept = u64::from(RATE_HISTORY_SECONDS) / PERIOD_SECONDS;
        self.history.advance(second / PERIOD_SECONDS, kept);
        self.slowest.expire(second);
        self.history.is_active()
    }
}

impl RequestTimer for Timer {
    fn count_for(&self, bucket: VirtualDiskId) {
        self.number.get_or_init(|| {
            let mut state = locked(&self.meter.state);
            state.counted += 1;
            let (number, request) = (state.counted, Arc::clone(&self.request));
            state.running.insert(number, (bucket, request));
            number
        });
    }

    fn open(&self, stage: IoStage, node: Option<NodeId>) -> u64 {
        let mut request = locked(&self.request);
        let now_us = microseconds(request.began, self.meter.env.now());
        request.stages.open(now_us, stage, node)
    }

    fn close(&self, wait: u64, parts: &[StageTime]) {
        let mut request = locked(&self.request);
        let now_us = microseconds(request.began, self.meter.env.now());
        request.stages.close_as(now_us, wait, parts);
    }

    fn succeed(&self, bytes: u64) {
        locked(&self.request).bytes = Some(bytes);
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        if let Some(number) = self.number.get() {
            self.meter.end(*number);
        }
    }
}
