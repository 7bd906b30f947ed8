//! [`AccessLog`]: one JSON line for each request, on its way to a file.
//!
//! Invariants: no request waits for the file; a line has no header and no query, so it has no secret
//! and no signature; a line that is lost is counted.
//! Does not: write the file. The process does, from [`AccessLog::take`].

use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard};

use hedgerow_env::Env;
use hedgerow_env::metrics::Counter;
use serde::Serialize;

use crate::Served;

/// Lines that wait: some 10,000, which a busy node logs in half a second.
const WAITING_BYTES_MAX: usize = 4 << 20;
/// Of most lines.
const LINE_BYTES: usize = 512;

/// The lines of a node's gateways that have yet to be written. Clones share them.
#[derive(Clone)]
pub struct AccessLog(Arc<Shared>);

struct Shared {
    env: Env,
    waiting: Mutex<Lines>,
    dropped: Counter,
}

/// Whole lines, and the requests that they stand for.
#[derive(Default)]
pub struct Lines {
    /// Each ends in a line feed.
    pub text: Vec<u8>,
    logged: u64,
    dropped: u64,
}

#[derive(Serialize)]
struct Line<'a> {
    time: String,
    protocol: &'a str,
    request_id: Option<&'a str>,
    address: IpAddr,
    key: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    user: Option<&'a str>,
    tenant: Option<&'a str>,
    authenticated: bool,
    method: &'a str,
    operation: &'a str,
    bucket: Option<&'a str>,
    object: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    source_bucket: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    source_object: Option<&'a str>,
    /// Of a request without a bucket, and of Swift, whose containers have other names.
    #[serde(skip_serializing_if = "Option::is_none")]
    path: Option<&'a str>,
    owner: Option<&'a str>,
    status: Option<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<&'a str>,
    received_bytes: u64,
    sent_bytes: u64,
    duration_seconds: f64,
}

impl std::fmt::Debug for AccessLog {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("AccessLog").finish_non_exhaustive()
    }
}

impl AccessLog {
    /// A log without lines.
    #[must_use]
    pub fn new(env: Env) -> Self {
        let help =
            "Requests that are missing from the access log, since its file was slow or failed.";
        let name = "hedgerow_access_log_dropped_lines_total";
        Self(Arc::new(Shared {
            dropped: env.metrics().counter(name, help, &[]),
            env,
            waiting: Mutex::default(),
        }))
    }

    fn waiting(&self) -> MutexGuard<'_, Lines> {
        self.0.waiting.lock().expect("no panic under this lock")
    }

    pub(crate) fn add(&self, protocol: &str, served: &Served) {
        let facts = &served.facts;
        let line = Line {
            time: self.0.env.wall().to_string(),
            protocol,
            request_id: facts.id.as_deref(),
            address: served.address.to_canonical(),
            key: facts.key.as_deref(),
            user: facts.user.as_deref(),
            tenant: facts.tenant.as_deref(),
            authenticated: facts.is_authenticated,
            method: served.method.as_str(),
            operation: served.operation.0,
            bucket: facts.bucket.as_deref(),
            object: facts.object.as_deref(),
            source_bucket: facts.source.as_ref().map(|(bucket, _)| &**bucket),
            source_object: facts.source.as_ref().map(|(_, object)| &**object),
            path: (facts.bucket.is_none() || protocol == "swift").then(|| served.uri.path()),
            owner: facts.owner.as_deref(),
            status: served.status.map(|status| status.as_u16()),
            error: facts.error.as_deref(),
            received_bytes: served.received_bytes,
            sent_bytes: served.sent_bytes,
            duration_seconds: served.duration.as_micros() as f64 / 1e6,
        };
        let mut text = Vec::with_capacity(LINE_BYTES);
        serde_json::to_writer(&mut text, &line).expect("strings and numbers, into memory");
        text.push(b'\n');
        let mut waiting = self.waiting();
        if waiting.text.len() + text.len() > WAITING_BYTES_MAX {
            waiting.dropped += 1;
            return self.0.dropped.increment();
        }
        waiting.text.extend_from_slice(&text);
        waiting.logged += 1;
    }

    /// Takes the waiting lines out. If any were dropped, a last one says how many.
    #[must_use]
    pub fn take(&self) -> Lines {
        let mut lines = std::mem::take(&mut *self.waiting());
        if lines.dropped > 0 {
            let (time, dropped) = (self.0.env.wall(), lines.dropped);
            let line = format!("{{\"time\":\"{time}\",\"dropped\":{dropped}}}\n");
            lines.text.extend_from_slice(line.as_bytes());
        }
        lines
    }

    /// Counts `lines` as dropped, since they could not be written.
    pub fn lose(&self, lines: &Lines) {
        self.0.dropped.add(lines.logged);
        self.waiting().dropped += lines.logged + lines.dropped;
    }
}

#[cfg(test)]
mod tests {
    use hedgerow_net::testing::MemoryNetwork;
    use serde_json::Value;

    use super::*;
    use crate::served::tests::served;

    fn parsed(lines: &Lines) -> Vec<Value> {
        let text = std::str::from_utf8(&lines.text).unwrap();
        (text.lines().map(|line| line.parse().unwrap())).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn a_line_has_no_query_and_a_name_cannot_begin_another() {
        let log = AccessLog::new(MemoryNetwork::new(1).env());
        let (name, mut named) = ("a\"}\n{\"status\":200}", served("GetObject", 403));
        (named.facts.bucket, named.facts.object) = (Some("photos".into()), Some(name.into()));
        log.add("s3", &named);
        log.add("s3", &served("other", 503));
        let lines = log.take();
        assert!(!String::from_utf8_lossy(&lines.text).contains("5ec2e7"));
        let [named, refused] = &parsed(&lines)[..] else {
            panic!("not two lines");
        };
        assert_eq!(
            (&named["object"], &named["status"]),
            (&name.into(), &403.into())
        );
        assert_eq!(named["duration_seconds"], 0.0015);
        assert_eq!(refused["path"], "/photos/cat");
    }

    #[tokio::test(start_paused = true)]
    async fn every_request_is_a_line_or_is_counted_as_dropped() {
        let log = AccessLog::new(MemoryNetwork::new(1).env());
        let flood = || (0..20_000).for_each(|_| log.add("s3", &served("GetObject", 200)));
        flood();
        log.lose(&log.take());
        flood();
        let mut lines = parsed(&log.take());
        let dropped = lines.pop().unwrap()["dropped"].as_u64().unwrap();
        assert!(dropped > 20_000);
        assert_eq!(lines.len() as u64 + dropped, 40_000);
        assert!(log.take().text.is_empty());
    }
}
