//! [`DiskMeter`]: the figures of one disk, and the [`Timer`] of each of its requests.
//!
//! Invariants: every request is counted once, when its timer is dropped; a disk's figures go away
//! with its volume.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use hedgerow_env::{Instant, VirtualDiskId};
use hedgerow_protocol::{
    DiskCounts, Extensions, IoCounts, IoKind, IoOutcome, IoStage, NodeMetrics, QosLimits,
    RATE_HISTORY_SECONDS, SLOW_REQUESTS_MAX, SlowRequest, TenantCounts,
};

use super::history::History;
use super::slowest::Slowest;
use super::{DiskTotals, IoMetrics, Trace, locked, microseconds};

/// The figures of one disk.
pub(crate) struct DiskMeter {
    metrics: Arc<IoMetrics>,
    id: VirtualDiskId,
    name: String,
    state: Mutex<MeterState>,
}

#[derive(Default)]
struct MeterState {
    history: History,
    /// With the moment when each began.
    slowest: Slowest<(Instant, SlowRequest)>,
    /// By number, so the oldest is first.
    running: BTreeMap<u64, Request>,
    begun: u64,
    /// The name and the speed limits of its tenant.
    owner: Option<(String, QosLimits)>,
}

#[derive(Clone)]
struct Request {
    kind: IoKind,
    first_byte: u64,
    length_bytes: u64,
    began: Instant,
    trace: Trace,
}

/// Times one request until it is dropped. Without [`Timer::succeed`] the request counts as failed.
pub(crate) struct Timer {
    meter: Arc<DiskMeter>,
    request: Request,
    /// Its number among the disk's requests; `None` if single disks are not measured.
    number: Option<u64>,
    outcome: IoOutcome,
}

impl Timer {
    /// What times the request's waits.
    pub(crate) fn trace(&self) -> &Trace {
        &self.request.trace
    }

    pub(crate) fn kind(&self) -> IoKind {
        self.request.kind
    }

    /// The data that the request transfers.
    pub(crate) fn data_bytes(&self) -> u64 {
        match self.request.kind {
            IoKind::Read | IoKind::Write => self.request.length_bytes,
            IoKind::Other => 0,
        }
    }

    /// Sets the length of a request that learns it only from its answer.
    pub(crate) fn set_length(&mut self, length_bytes: u64) {
        self.request.length_bytes = length_bytes;
    }

    /// Counts the request as done.
    pub(crate) fn succeed(mut self) {
        self.outcome = IoOutcome::Done;
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        let (meter, request) = (&self.meter, &self.request);
        let now = meter.metrics.env.now();
        let (second, latency_us) = (meter.metrics.second(now), microseconds(request.began, now));
        let bytes = (self.outcome == IoOutcome::Done).then(|| self.data_bytes());
        meter
            .metrics
            .record(meter.id, second, request.kind, latency_us, bytes);
        let Some(number) = self.number else { return };
        let mut state = locked(&meter.state);
        state.running.remove(&number);
        state.history.advance(second, meter.history_seconds());
        state.history.record(request.kind, latency_us, bytes);
        let described = || (request.began, meter.describe(request, self.outcome, now));
        state.slowest.offer(second, latency_us, described);
    }
}

impl DiskMeter {
    pub(crate) fn new(metrics: Arc<IoMetrics>, id: VirtualDiskId, name: String) -> Arc<Self> {
        Arc::new(Self {
            metrics,
            id,
            name,
            state: Mutex::default(),
        })
    }

    /// Begins to time a request.
    pub(crate) fn begin(
        self: &Arc<Self>,
        kind: IoKind,
        first_byte: u64,
        length_bytes: u64,
    ) -> Timer {
        let env = &self.metrics.env;
        let mut request = Request {
            kind,
            first_byte,
            length_bytes,
            began: env.now(),
            trace: Trace::default(),
        };
        let number = self.metrics.per_disk.load(Relaxed).then(|| {
            request.trace = Trace::new(env.clone(), request.began);
            let mut state = locked(&self.state);
            state.begun += 1;
            let number = state.begun;
            state.running.insert(number, request.clone());
            number
        });
        if number == Some(1) {
            locked(&self.metrics.disks).insert(self.id, Arc::downgrade(self));
        }
        Timer {
            meter: Arc::clone(self),
            request,
            number,
            outcome: IoOutcome::Failed,
        }
    }

    pub(crate) fn id(&self) -> VirtualDiskId {
        self.id
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn set_owner(&self, owner: Option<(String, QosLimits)>) {
        locked(&self.state).owner = owner;
    }

    /// The disk's `counts` as its tenant's, if it has one.
    pub(super) fn of_owner(&self, counts: &IoCounts) -> Option<TenantCounts> {
        let (name, limits) = locked(&self.state).owner.clone()?;
        let counts = counts.clone();
        Some(TenantCounts {
            name,
            limits,
            counts,
        })
    }

    pub(super) fn totals(&self) -> DiskTotals {
        let state = locked(&self.state);
        DiskTotals {
            name: self.name.clone(),
            counts: state.history.lifetime(),
            in_flight: state.in_flight(),
        }
    }

    pub(super) fn counts(&self, seconds: Range<u64>) -> DiskCounts {
        let state = locked(&self.state);
        DiskCounts {
            disk: self.id,
            name: self.name.clone(),
            proxy: self.metrics.node,
            counts: state.history.sum(seconds),
            in_flight: state.in_flight(),
            extensions: Extensions::default(),
        }
    }

    pub(super) fn add_history(&self, now: u64, length: u64, series: &mut Vec<IoCounts>) {
        locked(&self.state).history.add_by_age(now, length, series);
    }

    /// The slowest recent and running requests, and the total of the same time.
    pub(super) fn slow_requests(&self, now: Instant) -> NodeMetrics {
        let (state, second) = (locked(&self.state), self.metrics.second(now));
        let running = state.running.values().take(SLOW_REQUESTS_MAX);
        let running = running.map(|one| (one.began, self.describe(one, IoOutcome::Running, now)));
        let aged = |(began, request): (Instant, SlowRequest)| SlowRequest {
            age_ms: microseconds(began, now) / 1000,
            ..request
        };
        let ended = state.slowest.recent(second).cloned();
        let mut slow_requests: Vec<SlowRequest> = ended.chain(running).map(aged).collect();
        slow_requests.sort_by_key(|request| Reverse(request.latency_us));
        slow_requests.truncate(SLOW_REQUESTS_MAX);
        let oldest = second.saturating_sub(RATE_HISTORY_SECONDS.into());
        NodeMetrics {
            total: state.history.sum(oldest..u64::MAX),
            slow_requests,
            ..NodeMetrics::default()
        }
    }

    /// Of the running request that has waited longest, apart from its QoS limits: when it began,
    /// that time, and the stage that took most of it.
    pub(crate) fn longest_wait(&self, now: Instant) -> Option<(Instant, Duration, IoStage)> {
        let wait = |request: &Request| {
            let mut times = request.trace.times(microseconds(request.began, now));
            times.retain(|time| time.stage != IoStage::Throttle);
            let waited = Duration::from_micros(times.iter().map(|time| time.duration_us).sum());
            Some((request.began, waited, times.first()?.stage))
        };
        let state = locked(&self.state);
        let oldest = state.running.values().take(SLOW_REQUESTS_MAX);
        oldest.filter_map(wait).max_by_key(|(_, waited, _)| *waited)
    }

    /// Frees what is too old; returns whether any history is left.
    pub(super) fn expire(&self, second: u64) -> bool {
        let mut state = locked(&self.state);
        state.history.advance(second, self.history_seconds());
        state.slowest.expire(second);
        state.history.is_active()
    }

    fn history_seconds(&self) -> u64 {
        self.metrics.disk_history_seconds.load(Relaxed)
    }

    fn describe(&self, request: &Request, outcome: IoOutcome, now: Instant) -> SlowRequest {
        let stages = request.trace.times(microseconds(request.began, now));
        SlowRequest {
            proxy: self.metrics.node,
            kind: request.kind,
            first_byte: request.first_byte,
            length_bytes: request.length_bytes,
            age_ms: 0,
            latency_us: stages.iter().map(|stage| stage.duration_us).sum(),
            outcome,
            stages,
            extensions: Extensions::default(),
        }
    }
}

impl MeterState {
    fn in_flight(&self) -> u32 {
        u32::try_from(self.running.len()).unwrap_or(u32::MAX)
    }
}
