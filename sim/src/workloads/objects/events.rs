//! Event notifications: the operator gives new buckets rules, and clients record their changes in
//! the model [`Events`](crate::oracles::events::Events).
//!
//! Oracle `events`: that model. Oracle `event-service`: the queues drain without any client.
//! Invariants: a bucket's rules never change once clients know it; a plan without the flag keeps
//! its trace.

use std::collections::BTreeSet;
use std::time::Duration;

use hedgerow_env::Random;
use hedgerow_namespace::events::Notifications;
use hedgerow_namespace::{Bucket, Staged};
use hedgerow_protocol::{
    AdminReply, AdminRequest, Attributes, BucketChange, BucketRef, BucketReply, BucketRequest,
    CompleteUpload, DeleteObject, Deletion, DestinationRequest, EventOrigin, LISTED_MAX, ListRange,
    NotificationRule, ObjectError, ObjectHead, Precondition, VersionChoice,
};

use super::calls::{SHARED, Session};
use super::clients::EXPIRING;
use super::versions::OWN;
use super::workload::{Kind, Known, Workload};
use crate::cluster::webhooks::webhook;
use crate::failure::{Failure, demand};
use crate::oracles::events::{COMPLETE, DELETE, Intent, MARKER, PUT, Post};
use crate::oracles::ranges::{self, Survey};
use crate::plan::{Class, Plan};

const ORACLE: &str = "events";
const SERVICE: &str = "event-service";
/// Of so many seeds with buckets one has events.
const ONE_SEED_OF: u64 = 3;
/// With the class, the first disk's clients pause this long, which leaves the time to the buckets.
const DISK_PAUSE: Duration = Duration::from_millis(500);
const DESTINATIONS: [&str; 2] = ["first", "second"];
const GROUPS: [&str; 3] = [
    "ObjectCreated:*",
    "ObjectRemoved:*",
    "LifecycleExpiration:*",
];
/// A third of the buckets queue at most this many events, which an outage soon reaches.
const SMALL_LIMIT_MAX: u64 = 12;
/// Longer than a holder pauses between attempts, so that few surveys are needed.
const DRAIN_PAUSE: Duration = Duration::from_secs(5);

pub(crate) fn draw(random: &mut Random, plan: &mut Plan, wanted: &[Class]) {
    let is_due = Class::Events.is_due(random, ONE_SEED_OF, wanted);
    plan.events = is_due && plan.objects;
    if wanted.contains(&Class::Events) {
        plan.pause = plan.pause.max(DISK_PAUSE);
    }
}

/// Gives a new bucket its rules, unless the plan has no events. `None` if it must not be used.
pub(super) async fn configure(workload: &Workload, bucket: &Known) -> Option<()> {
    if !workload.cluster.plan().events || bucket.kind == Kind::Locked {
        return Some(());
    }
    let destinations = &DESTINATIONS[..=workload.random("destinations", 0).index(2)];
    if !workload.with(|state| state.has_destinations) {
        set_destinations(workload, destinations).await?;
    }
    let mut random = workload.random("notification rules", workload.number());
    let rules = any_rules(destinations, &mut random);
    let mut changes = vec![BucketChange::Notifications(rules.clone())];
    let limit = u32::try_from(1 + random.below(SMALL_LIMIT_MAX)).expect("small");
    let limit = random.chance(1, 3).then_some(limit);
    changes.extend(limit.map(BucketChange::EventQueueLimit));
    let (name, disk) = (bucket.name.clone(), bucket.id);
    for change in changes {
        let name = name.clone();
        let bucket = BucketRef { name, disk };
        ask(workload, BucketRequest::Configure { bucket, change }).await?;
    }
    let shown = ask(workload, BucketRequest::ShowConfig { name }).await?;
    let BucketReply::Config(shown) = shown else {
        panic!("unexpected reply to a request for a bucket's settings: {shown:?}");
    };
    (shown.bucket.disk == disk).then_some(())?;
    if shown.notifications != rules || limit.is_some_and(|limit| shown.events.limit != limit) {
        let text = format!("{rules:?} and the limit {limit:?} were set, but it shows {shown:?}");
        (workload.cluster.alarm()).raise(Failure::correctness(ORACLE, text));
    }
    workload.with(|state| state.events.watch(&bucket.name, rules));
    workload.count("set-rules");
    Some(())
}

async fn ask(workload: &Workload, request: BucketRequest) -> Option<BucketReply> {
    let request = AdminRequest::Buckets(request);
    match workload.console.retry(&request).await.done()? {
        AdminReply::Buckets(reply) => Some(*reply),
        _ => None,
    }
}

async fn set_destinations(workload: &Workload, names: &[&str]) -> Option<()> {
    for name in names {
        let set = DestinationRequest::Set {
            name: (*name).into(),
            webhook: Box::new(webhook(name)),
            tenant: None,
        };
        ask(workload, BucketRequest::Destinations(set)).await?;
    }
    workload.with(|state| state.has_destinations = true);
    Some(())
}

/// A narrow rule, and a wide one that may have the same destination.
fn any_rules(destinations: &[&str], random: &mut Random) -> Vec<NotificationRule> {
    let rule = |id: &str, destination: &str, events: &[&str], (prefix, suffix): (&str, &str)| {
        let mut rule = NotificationRule::default();
        (rule.id, rule.destination) = (id.into(), destination.into());
        rule.events = events.iter().map(|name| format!("s3:{name}")).collect();
        (rule.prefix, rule.suffix) = (prefix.into(), suffix.into());
        rule
    };
    let kinds: [&[&str]; 4] = [&GROUPS, &GROUPS[1..], &[PUT, MARKER], &[COMPLETE, DELETE]];
    let filters = [
        (SHARED, ""),
        ("", "1"),
        (SHARED, "3"),
        (OWN, ""),
        (EXPIRING[0], ""),
    ];
    let (events, filter) = (kinds[random.index(4)], filters[random.index(5)]);
    let prefix = ["", "", SHARED][random.index(3)];
    vec![
        rule(
            "narrow",
            destinations[destinations.len() - 1],
            events,
            filter,
        ),
        rule("wide", destinations[0], &GROUPS, (prefix, "")),
    ]
}

/// Whether a node has cached the configuration from before the rules. It would send no request id.
pub(super) fn lacks_rules(workload: &Workload, known: &Known, bucket: &Bucket) -> bool {
    workload.with(|state| state.events.is_watched(&known.name))
        && Notifications::of(bucket.config()).is_ok_and(|settings| settings.rules.is_empty())
}

impl Session {
    /// [`Bucket::put`] of the body `tag`, recorded for the oracle on events like the next two.
    pub(super) async fn put_object(
        &self,
        key: &str,
        (tag, staged): (u64, Staged),
        attributes: Attributes,
        precondition: Precondition,
    ) -> Result<ObjectHead, ObjectError> {
        let (bucket, id) = self.attributed(key, PUT, Some(tag));
        let result = bucket.put(key, staged, attributes, precondition).await;
        self.settle(id, result.as_ref().map(Some), true);
        result
    }

    pub(super) async fn complete_upload(
        &self,
        tag: u64,
        request: CompleteUpload,
    ) -> Result<ObjectHead, ObjectError> {
        let (bucket, id) = self.attributed(&request.key, COMPLETE, Some(tag));
        let result = bucket.complete(request).await;
        self.settle(id, result.as_ref().map(Some), true);
        result
    }

    pub(super) async fn delete_object(
        &self,
        request: DeleteObject,
    ) -> Result<Deletion, ObjectError> {
        let marks = self.known.kind == Kind::Versioned && request.version == VersionChoice::Current;
        let (bucket, id) =
            self.attributed(&request.key, [DELETE, MARKER][usize::from(marks)], None);
        let result = bucket.delete(request).await;
        let has_effect = (result.as_ref()).is_ok_and(|it| it.found || it.marker.is_some());
        self.settle(id, result.as_ref().map(|_| None), has_effect);
        result
    }

    /// Records a change, and returns the bucket to request it of, with the request's id.
    fn attributed(
        &self,
        key: &str,
        name: &'static str,
        tag: Option<u64>,
    ) -> (Bucket, Option<String>) {
        let id = self.workload.with(|state| {
            let body = tag.map(|tag| state.bodies.get(tag));
            let intent = Intent {
                key: key.into(),
                name,
                tag,
                object: body.map(|body| (body.bytes.len() as u64, body.etag)),
                expires: EXPIRING.iter().any(|prefix| key.starts_with(prefix)),
            };
            (state.events).begin(&self.known.name, intent, state.keys.tick())
        });
        let mut origin = EventOrigin::default();
        origin.request_id = id.clone().unwrap_or_default();
        (self.bucket.clone().attributed_to(|| origin), id)
    }

    fn settle(
        &self,
        id: Option<String>,
        result: Result<Option<&ObjectHead>, &ObjectError>,
        has_effect: bool,
    ) {
        let is_full = matches!(result, Err(ObjectError::EventQueueFull(_)));
        if is_full {
            self.workload.count("queue-full");
        }
        let (bucket, Some(id)) = (&self.known.name, id) else {
            if is_full {
                self.fail::<()>("it has no rules, but refuses a change for its full event queue");
            }
            return;
        };
        self.workload.with(|state| match result {
            Ok(head) if has_effect => {
                let stamp = head.map(|head| head.stamp.to_string().to_ascii_uppercase());
                (state.events).acknowledge(bucket, &id, stamp, state.keys.tick());
            }
            Err(ObjectError::Unknown(_)) => {}
            _ => state.events.withdraw(bucket, &id),
        });
    }
}

/// Lists what is left beside the shared keys: it was applied, and has not expired.
pub(super) async fn list_others(session: &Session) -> Option<()> {
    if !(session.workload).with(|state| state.events.is_watched(&session.known.name)) {
        return Some(());
    }
    let prefix = [EXPIRING[1], OWN][usize::from(session.known.kind == Kind::Versioned)];
    let listing = session.bucket.versions(ListRange {
        prefix: prefix.into(),
        limit: LISTED_MAX,
        ..ListRange::default()
    });
    let page = session.answer(("list versions", prefix), listing.await)?;
    for head in page.entries.iter().filter(|head| !head.is_delete_marker) {
        session.identify(head)?;
        (session.workload).with(|state| state.events.saw_left(&session.known.name, &head.key));
    }
    Some(())
}

fn posts(workload: &Workload) -> Vec<Post> {
    let cluster = &workload.cluster;
    cluster.webhooks().posts(cluster.world().now_ns())
}

/// No event so far is invented, skipped or out of order.
pub(super) fn check(workload: &Workload) -> Result<(), Failure> {
    let posts = posts(workload);
    let judged = workload.with(|state| state.events.check(&posts));
    judged.map_err(|text| Failure::correctness(ORACLE, text))
}

/// Waits for the events that are owed. No request reaches a bucket meanwhile, not even a release.
pub(super) async fn drain(workload: &Workload) -> Result<(), Failure> {
    let cluster = &workload.cluster;
    for bucket in workload.buckets() {
        let delivered = || {
            let posts = posts(workload);
            workload.with(|state| state.events.check_delivered(&bucket.name, &posts))
        };
        let has_drained = async || {
            if delivered().is_err() {
                cluster.world().sleep(DRAIN_PAUSE).await;
            }
            let Err(lack) = delivered() else {
                return Ok(());
            };
            let mut entries = ranges::buckets(cluster).await?.into_iter();
            match entries.find(|entry| entry.disk.record.disk == bucket.id) {
                Some(entry) => {
                    let survey = Survey::take(cluster, &entry, None).await?;
                    demand(!survey.has_events(), &format!("events stay queued: {lack}"))
                }
                None => Ok(()),
            }
        };
        workload.console.until(SERVICE, has_drained).await?;
        delivered().map_err(lost)?;
    }
    Ok(())
}

/// Once all has been read and has expired, and the queues are empty: no event is lost.
pub(super) fn check_complete(workload: &Workload) -> Result<(), Failure> {
    let posts = posts(workload);
    for Known { name, .. } in workload.buckets() {
        workload.with(|state| {
            state.events.check_delivered(&name, &posts).map_err(lost)?;
            state.events.check_expired(&name, &posts).map_err(lost)
        })?;
    }
    let accepted = posts.iter().filter(|post| post.is_accepted);
    let names = BTreeSet::from_iter(accepted.clone().map(|post| &post.event.name));
    if workload.cluster.plan().events {
        let (all, accepted) = (posts.len(), accepted.count());
        let steps = workload.with(|state| state.counts.clone());
        (workload.console).note(format!(
            "event workload: {accepted} of {all} posts accepted: {names:?} after {steps:?}"
        ));
    }
    check(workload)
}

fn lost(text: String) -> Failure {
    Failure::correctness(ORACLE, text + ", although the queue is empty")
}
