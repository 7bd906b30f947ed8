//! What a server counts, in the node's registry; listed in docs/operations/monitoring.md.

use std::collections::BTreeMap;
use std::sync::Mutex;

use hedgerow_env::Env;
use hedgerow_env::metrics::{Counter, Histogram, Unit};
use hyper::StatusCode;

use crate::Served;

struct Series {
    requests: Counter,
    duration: Histogram,
    received: Counter,
    sent: Counter,
}

/// The metrics of one server.
pub(crate) struct Metrics {
    env: Env,
    protocol: &'static str,
    series: Mutex<BTreeMap<(&'static str, Option<StatusCode>), Series>>,
}

impl Metrics {
    pub(crate) fn new(env: Env, protocol: &'static str) -> Self {
        Self {
            env,
            protocol,
            series: Mutex::default(),
        }
    }

    pub(crate) fn record(&self, sample: &Served) {
        let mut all = self.series.lock().expect("no panic under this lock");
        let series = all
            .entry((sample.operation.0, sample.status))
            .or_insert_with(|| self.register(sample));
        series.requests.increment();
        series.duration.observe_duration(sample.duration);
        series.received.add(sample.received_bytes);
        series.sent.add(sample.sent_bytes);
    }

    /// Counts a client that was refused or cut off at `limit`.
    pub(crate) fn limited(&self, limit: &'static str) {
        let (name, help) = (
            "hedgerow_http_limited_total",
            "Connections and requests that were refused or cut off, by the limit that they met.",
        );
        let labels = [("protocol", self.protocol), ("limit", limit)];
        self.env.metrics().counter(name, help, &labels).increment();
    }

    fn register(&self, sample: &Served) -> Series {
        let status = sample.status.as_ref().map_or("none", StatusCode::as_str);
        let labels = [
            ("protocol", self.protocol),
            ("operation", sample.operation.0),
            ("status", status),
        ];
        let (registry, any_status) = (self.env.metrics(), &labels[..2]);
        Series {
            requests: registry.counter(
                "hedgerow_http_requests_total",
                "S3 and Swift requests that have ended.",
                &labels,
            ),
            duration: registry.histogram(
                "hedgerow_http_request_seconds",
                "Time from the head of an S3 or Swift request to the end of its response.",
                Unit::Microseconds,
                any_status,
            ),
            received: registry.counter(
                "hedgerow_http_received_bytes_total",
                "Bytes in the bodies of S3 and Swift requests.",
                any_status,
            ),
            sent: registry.counter(
                "hedgerow_http_sent_bytes_total",
                "Bytes in the bodies of S3 and Swift responses.",
                any_status,
            ),
        }
    }
}
