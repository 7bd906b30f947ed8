//! [`Traffic`]: the QoS limits and metrics of a disk that is not served as a volume.
//!
//! Invariant: a request is counted once, and as failed unless it is said to have succeeded.

use std::pin::pin;
use std::sync::Arc;

use hedgerow_env::Env;
use hedgerow_net::GroupClient;
use hedgerow_protocol::{DiskRecord, IoKind, IoStage};

use crate::metrics::{DiskMeter, Timer, corruption_stage};
use crate::proxy::Proxy;
use crate::qos::{DiskTerms, Queued, Tenants, Throttle};

/// The requests of one disk. Its figures are shown for as long as this lives.
pub struct Traffic {
    env: Env,
    groups: GroupClient,
    tenants: Tenants,
    throttle: Throttle,
    queued: Queued,
    meter: Arc<DiskMeter>,
}

/// One request, which is timed until it is dropped.
pub struct MeteredRequest<'a> {
    traffic: &'a Traffic,
    timer: Timer,
}

impl Traffic {
    /// The traffic of `disk` at `proxy`, without limits so far.
    #[must_use]
    pub fn new(proxy: &Proxy, disk: &DiskRecord) -> Self {
        Self {
            env: proxy.env().clone(),
            groups: proxy.groups().clone(),
            tenants: proxy.tenants().clone(),
            throttle: Throttle::default(),
            queued: Queued::default(),
            meter: DiskMeter::new(Arc::clone(proxy.metrics()), disk.disk, disk.name.clone()),
        }
    }

    /// Applies `terms`, also to the requests that are waiting.
    pub fn follow(&self, terms: &DiskTerms) {
        self.throttle.follow(terms, &self.tenants, &self.meter);
    }

    /// Whether there are limits to wait for.
    #[must_use]
    pub fn is_limited(&self) -> bool {
        self.throttle.is_limited()
    }

    /// How long it takes the limits to make up for what has passed already.
    #[must_use]
    pub fn debt(&self) -> std::time::Duration {
        self.throttle.debt(self.env.now())
    }

    /// Waits until the limits allow `bytes` of a later request, which then does not wait itself.
    pub async fn prepay(&self, bytes: u64) {
        (self.throttle.wait_for(&self.env, 0, bytes, &self.queued)).await;
    }

    /// Begins to time a request that is known to transfer `bytes`.
    #[must_use]
    pub fn begin(&self, kind: IoKind, bytes: u64) -> MeteredRequest<'_> {
        MeteredRequest {
            traffic: self,
            timer: self.meter.begin(kind, 0, bytes),
        }
    }
}

impl MeteredRequest<'_> {
    /// Whether there are limits to wait for.
    #[must_use]
    pub fn is_limited(&self) -> bool {
        self.traffic.throttle.is_limited()
    }

    /// Waits until the limits allow its bytes and so many `operations`. Dropping the future charges
    /// nothing.
    pub async fn admitted(&self, operations: u64) {
        let (traffic, bytes) = (self.traffic, self.timer.data_bytes());
        let turn = (traffic.throttle).wait_for(&traffic.env, operations, bytes, &traffic.queued);
        let turn = pin!(turn);
        self.timer.trace().during(IoStage::Throttle, turn).await;
    }

    /// Says that it has failed on corrupt data. Its reads are not timed one by one, so that cause
    /// gets all the time that it has not waited for anything else.
    pub fn blame_corruption(&self) {
        let stage = corruption_stage(&self.traffic.groups);
        self.timer.trace().charge_rest(stage);
    }

    /// Adds the `bytes` that it has transferred to the usage of the disk's owner.
    pub fn count_usage(&self, bytes: u64) {
        self.traffic.throttle.count(self.timer.kind(), bytes);
    }

    /// Counts it as done, with the `bytes` that it has transferred. Later requests wait for those
    /// that were not known before.
    pub fn succeed(mut self, bytes: u64) {
        let unpaid = bytes.saturating_sub(self.timer.data_bytes());
        (self.traffic.throttle).charge(unpaid, self.traffic.env.now());
        self.timer.set_length(bytes);
        self.timer.succeed();
    }
}
