//! [`Webhooks`]: the receivers of buckets' events, which every node calls through its sender.
//!
//! While the faults last a receiver is slow, refuses, loses its answer, or is down for a while.
//! Invariant: a request's fate is drawn when it is sent, so it arrives even if its sender has
//! crashed or given up. Does not: use the simulated network, or judge what arrives.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::{BoxFuture, Random};
use hedgerow_node::{Node, WebhookSender};
use hedgerow_protocol::Webhook;
use serde_json::Value;

use crate::oracles::events::{Event, Post};
use crate::world::World;

/// The destination's name follows. Nothing resolves or dials it.
const URL: &str = "http://receiver.invalid/";
const NS_PER_MS: u64 = 1_000_000;
/// The longest way of a request or an answer. It varies, so concurrent requests pass each other.
const WAY_MS_MAX: u64 = 20;
/// A sender gives up after this time, which is short so that a run has many attempts.
const TIMEOUT_MS: u64 = 2_000;
/// One request of this many begins an outage, of up to this length.
const ONE_OUTAGE_OF: u64 = 40;
const OUTAGE_MS_MAX: u64 = 6_000;

/// The receivers of one run.
#[derive(Default)]
pub(crate) struct Webhooks(Mutex<State>);

#[derive(Default)]
struct State {
    /// `None` until the faults begin.
    random: Option<Random>,
    faults_end_ns: u64,
    /// When all receivers are down, so that events are queued when the clients stop.
    last_outage_ns: Range<u64>,
    down_until_ns: BTreeMap<String, u64>,
    /// By the time of arrival, which may lie ahead, and then of sending.
    posts: BTreeMap<(u64, usize), Post>,
}

/// What becomes of one request.
struct Fate {
    arrives_ms: u64,
    is_accepted: bool,
    answered_ms: u64,
    answer: Result<(), &'static str>,
}

struct Sender {
    world: World,
    webhooks: Arc<Webhooks>,
}

/// How nodes call the receiver `name`.
pub(crate) fn webhook(name: &str) -> Webhook {
    Webhook::new(format!("{URL}{name}"))
}

impl Webhooks {
    /// Gives a node that has just started its sender.
    pub(crate) fn connect(self: &Arc<Self>, world: &World, node: &Node) {
        let (world, webhooks) = (world.clone(), Arc::clone(self));
        node.set_webhook_sender(Arc::new(Sender { world, webhooks }));
    }

    /// Has the receivers fail until about `end_ns`.
    pub(crate) fn begin_faults(&self, mut random: Random, end_ns: u64) {
        let mut state = self.state();
        if random.chance(1, 2) {
            let [before, after] = [(); 2].map(|()| random.below(OUTAGE_MS_MAX) * NS_PER_MS);
            state.last_outage_ns = end_ns.saturating_sub(before)..end_ns + after;
        }
        (state.random, state.faults_end_ns) = (Some(random), end_ns);
    }

    /// The events that have arrived by `now_ns`, in that order.
    pub(crate) fn posts(&self, now_ns: u64) -> Vec<Post> {
        let state = self.state();
        let arrived = state.posts.range(..(now_ns, usize::MAX));
        arrived.map(|(_, post)| post.clone()).collect()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("no panic under this lock")
    }
}

impl State {
    fn draw_fate(&mut self, destination: &str, now_ns: u64) -> Fate {
        let random = self.random.as_mut().expect("a destination has been set");
        let down_until_ns = self.down_until_ns.entry(destination.into()).or_default();
        let has_faults = now_ns < self.faults_end_ns;
        if has_faults && now_ns >= *down_until_ns && random.chance(1, ONE_OUTAGE_OF) {
            *down_until_ns = now_ns + random.below(OUTAGE_MS_MAX) * NS_PER_MS;
        }
        let is_down = now_ns < *down_until_ns || self.last_outage_ns.contains(&now_ns);
        let [there_ms, back_ms] = [(); 2].map(|()| 1 + random.below(WAY_MS_MAX));
        let (arrives_ms, is_accepted, answer) = match random.below(32) {
            _ if is_down => (there_ms, false, Err("the receiver is down")),
            _ if !has_faults => (there_ms, true, Ok(())),
            0 | 1 => (there_ms, false, Err("the receiver answered 500")),
            2 | 3 => (there_ms, true, Err("the connection was reset")),
            4 | 5 => (random.below(TIMEOUT_MS / 2), true, Ok(())),
            6 => (
                TIMEOUT_MS + random.below(OUTAGE_MS_MAX),
                true,
                Err("no answer"),
            ),
            _ => (there_ms, true, Ok(())),
        };
        Fate {
            arrives_ms,
            is_accepted,
            answered_ms: (arrives_ms + back_ms).min(TIMEOUT_MS),
            answer,
        }
    }

    fn send(&mut self, destination: &str, message: &[u8], now_ns: u64) -> Fate {
        let fate = self.draw_fate(destination, now_ns);
        if let Some(event) = parse(destination, message) {
            let arrival = (now_ns + fate.arrives_ms * NS_PER_MS, self.posts.len());
            let is_accepted = fate.is_accepted;
            self.posts.insert(arrival, Post { event, is_accepted });
        }
        fate
    }
}

impl WebhookSender for Sender {
    fn post<'a>(&'a self, to: &'a Webhook, message: Bytes) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            let destination = to.url.0.strip_prefix(URL).expect("the URL that was set");
            let fate = (self.webhooks.state()).send(destination, &message, self.world.now_ns());
            (self.world.sleep(Duration::from_millis(fate.answered_ms))).await;
            fate.answer.map_err(String::from)
        })
    }
}

/// `None` for a test message.
fn parse(destination: &str, message: &[u8]) -> Option<Event> {
    let message: Value = serde_json::from_slice(message).expect("a message is JSON");
    if message["Event"] == "s3:TestEvent" {
        return None;
    }
    let Some([record]) = message["Records"].as_array().map(Vec::as_slice) else {
        panic!("a message has one record: {message}");
    };
    let text = |path: &str| match record.pointer(path) {
        Some(Value::String(text)) => text.clone(),
        _ => panic!("a record has the string {path}: {record}"),
    };
    let size = record["s3"]["object"]["size"].as_u64();
    Some(Event {
        destination: destination.into(),
        bucket: text("/s3/bucket/name"),
        key: text("/s3/object/key"),
        sequencer: text("/s3/object/sequencer"),
        name: text("/eventName"),
        rule: text("/s3/configurationId"),
        request_id: text("/responseElements/x-amz-request-id"),
        object: size.map(|size| (size, text("/s3/object/eTag"))),
    })
}
