//! [`Events`]: the changes of buckets that have notification rules, and the events they owe. Pure.
//!
//! No event is invented or lost. Those of one key have sequencers in the real-time order of their
//! changes, and are first accepted in that order. Repeated deliveries are allowed.
//!
//! A revert drops the events of changes that its snapshot lacks, and a later revert may bring them
//! back. Such events may therefore be missing or late.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use hedgerow_protocol::NotificationRule;

pub(crate) const PUT: &str = "ObjectCreated:Put";
pub(crate) const COMPLETE: &str = "ObjectCreated:CompleteMultipartUpload";
pub(crate) const DELETE: &str = "ObjectRemoved:Delete";
pub(crate) const MARKER: &str = "ObjectRemoved:DeleteMarkerCreated";
pub(crate) const EXPIRY: &str = "LifecycleExpiration:Delete";
/// The end of a request whose outcome is unknown.
const NEVER: u64 = u64::MAX;

/// The record of one message.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Event {
    pub(crate) destination: String,
    pub(crate) bucket: String,
    pub(crate) key: String,
    /// Of a fixed length, so it sorts as text.
    pub(crate) sequencer: String,
    pub(crate) name: String,
    pub(crate) rule: String,
    pub(crate) request_id: String,
    /// The size and ETag of an object that was created.
    pub(crate) object: Option<(u64, String)>,
}

/// A request that has reached a destination.
#[derive(Debug, Clone)]
pub(crate) struct Post {
    pub(crate) event: Event,
    pub(crate) is_accepted: bool,
}

/// What a client is about to request.
#[derive(Debug, Clone, Default)]
pub(crate) struct Intent {
    pub(crate) key: String,
    /// The name of its event.
    pub(crate) name: &'static str,
    /// The tag of the body that it stores.
    pub(crate) tag: Option<u64>,
    /// That body's size and ETag.
    pub(crate) object: Option<(u64, String)>,
    /// The object can expire before the run ends.
    pub(crate) expires: bool,
}

#[derive(Debug)]
struct Change {
    intent: Intent,
    request_id: String,
    began: u64,
    acknowledged: u64,
    /// The stamp of the acknowledged version, written like a sequencer.
    stamp: Option<String>,
}

#[derive(Debug)]
struct Revert {
    /// When its snapshot was requested.
    snapshot: u64,
    ended: u64,
}

#[derive(Debug, Default)]
struct Watched {
    rules: Vec<NotificationRule>,
    /// By request id. A change that had no effect is removed.
    changes: BTreeMap<String, Change>,
    reverts: Vec<Revert>,
    /// Reads that found no object: the key, their beginning and their end.
    absences: Vec<(String, u64, u64)>,
    /// The keys that still had an object in the end.
    left: BTreeSet<String>,
}

/// The first accepted delivery of each event, in the order of arrival, by destination and key.
type Accepted<'a> = BTreeMap<(&'a str, &'a str), Vec<&'a Event>>;

/// The model. Times are ticks of one counter.
#[derive(Debug, Default)]
pub(crate) struct Events {
    buckets: BTreeMap<String, Watched>,
    /// The tags of the bodies that some reply has shown.
    seen: BTreeSet<u64>,
    requests: u64,
}

impl Events {
    /// The bucket has these rules before its first change, and keeps them.
    pub(crate) fn watch(&mut self, bucket: &str, rules: Vec<NotificationRule>) {
        self.buckets.entry(bucket.into()).or_default().rules = rules;
    }

    pub(crate) fn is_watched(&self, bucket: &str) -> bool {
        self.buckets.contains_key(bucket)
    }

    /// Records a change of unknown outcome and returns its request id, if the bucket has rules.
    pub(crate) fn begin(&mut self, bucket: &str, intent: Intent, now: u64) -> Option<String> {
        let watched = self.buckets.get_mut(bucket)?;
        self.requests += 1;
        let request_id = format!("request-{}", self.requests);
        let change = Change {
            intent,
            request_id: request_id.clone(),
            began: now,
            acknowledged: NEVER,
            stamp: None,
        };
        watched.changes.insert(request_id.clone(), change);
        Some(request_id)
    }

    /// The change took effect, and made the version `stamp` if it stored an object.
    pub(crate) fn acknowledge(&mut self, bucket: &str, id: &str, stamp: Option<String>, now: u64) {
        let change = self.watched(bucket).changes.get_mut(id).expect("begun");
        (change.acknowledged, change.stamp) = (now, stamp);
    }

    /// The change had no effect.
    pub(crate) fn withdraw(&mut self, bucket: &str, id: &str) {
        self.watched(bucket).changes.remove(id);
    }

    /// A reply has shown the body `tag`, so the change that stored it was applied.
    pub(crate) fn saw(&mut self, tag: u64) {
        self.seen.insert(tag);
    }

    /// A read between these times found no object under a key whose objects do not expire.
    pub(crate) fn saw_absent(&mut self, bucket: &str, key: String, (asked, now): (u64, u64)) {
        if let Some(watched) = self.buckets.get_mut(bucket) {
            watched.absences.push((key, asked, now));
        }
    }

    /// After the last change, `key` still had an object, so it owes no expiry.
    pub(crate) fn saw_left(&mut self, bucket: &str, key: &str) {
        self.watched(bucket).left.insert(key.into());
    }

    /// Records a revert of unknown outcome to a snapshot that was requested at `snapshot`.
    pub(crate) fn begin_revert(&mut self, bucket: &str, snapshot: u64) {
        if let Some(watched) = self.buckets.get_mut(bucket) {
            let ended = NEVER;
            watched.reverts.push(Revert { snapshot, ended });
        }
    }

    /// The bucket's last revert was acknowledged at this time; `None` if it was refused.
    pub(crate) fn end_revert(&mut self, bucket: &str, ended: Option<u64>) {
        if let Some(watched) = self.buckets.get_mut(bucket) {
            let last = watched.reverts.pop().expect("begun");
            (watched.reverts).extend(ended.map(|ended| Revert { ended, ..last }));
        }
    }

    /// What must hold at any time of `posts`, which are in the order of their arrival.
    pub(crate) fn check(&self, posts: &[Post]) -> Result<(), String> {
        let mut firsts = BTreeMap::new();
        for Post { event, .. } in posts {
            let Some(watched) = self.buckets.get(&event.bucket) else {
                return Err(format!("an event names a bucket without rules: {event:?}"));
            };
            (watched.explain(event)).map_err(|why| format!("{why}: {event:?}"))?;
            let cause = match event.name == EXPIRY {
                true => &event.sequencer,
                false => &event.request_id,
            };
            let first =
                *(firsts.entry((&event.bucket, &event.destination, cause))).or_insert(event);
            if first != event {
                return Err(format!("one change has two events: {first:?}, {event:?}"));
            }
        }
        for (bucket, watched) in &self.buckets {
            for events in accepted(bucket, posts).values() {
                watched.check_order(events)?;
                watched.check_gaps(events, &self.seen)?;
                watched.check_expiries(events)?;
            }
        }
        Ok(())
    }

    /// Whether every event that clients' changes of `bucket` owe has been accepted.
    pub(crate) fn check_delivered(&self, bucket: &str, posts: &[Post]) -> Result<(), String> {
        let Some(watched) = self.buckets.get(bucket) else {
            return Ok(());
        };
        let accepted = accepted(bucket, posts);
        let lacking = |change: &Change| {
            let Intent { key, name, .. } = &change.intent;
            let mut destinations = watched.wanting(name, key).into_keys();
            destinations.find(|to| !has(accepted.get(&(*to, key)).map_or(&[], |it| it), change))
        };
        for change in watched.owing(&self.seen) {
            if let Some(to) = lacking(change) {
                return Err(format!("{bucket}: {to} has no event of {change:?}"));
            }
        }
        for absence in &watched.absences {
            let deletions = watched.deletions_behind(absence);
            let is_lost = |one: &&Change| !watched.may_be_dropped(one) && lacking(one).is_some();
            if !deletions.is_empty() && deletions.iter().all(is_lost) {
                return Err(format!(
                    "{bucket}: a read found an object deleted, and no event tells of any of \
                     {deletions:?}"
                ));
            }
        }
        Ok(())
    }

    /// Whether the expiries of `bucket` have been accepted, for the keys that were not left.
    pub(crate) fn check_expired(&self, bucket: &str, posts: &[Post]) -> Result<(), String> {
        let Some(watched) = self.buckets.get(bucket) else {
            return Ok(());
        };
        let accepted = accepted(bucket, posts);
        let is_gone = |put: &&Change| put.intent.expires && !watched.left.contains(&put.intent.key);
        for put in watched.owing(&self.seen).filter(is_gone) {
            for to in watched.wanting(EXPIRY, &put.intent.key).into_keys() {
                // An object that was overwritten has no expiry, but its successor has.
                let mut events = accepted.get(&(to, &put.intent.key)).into_iter().flatten();
                if !events.any(|it| it.name == EXPIRY && Some(&it.sequencer) > put.stamp.as_ref()) {
                    return Err(format!("{bucket}: {to} has no expiry after {put:?}"));
                }
            }
        }
        Ok(())
    }

    fn watched(&mut self, bucket: &str) -> &mut Watched {
        self.buckets.get_mut(bucket).expect("it has rules")
    }
}

impl Watched {
    /// The destinations that want such an event, each with the id of its first rule that does.
    fn wanting(&self, name: &str, key: &str) -> BTreeMap<&str, &str> {
        let names = |pattern: &String| {
            let pattern = pattern.trim_start_matches("s3:");
            (pattern.strip_suffix('*')).map_or(name == pattern, |group| name.starts_with(group))
        };
        let rules = self.rules.iter().rev().filter(|rule| {
            key.starts_with(&rule.prefix)
                && key.ends_with(&rule.suffix)
                && rule.events.iter().any(names)
        });
        rules.map(|rule| (&*rule.destination, &*rule.id)).collect()
    }

    fn explain(&self, event: &Event) -> Result<(), &'static str> {
        let wanting = self.wanting(&event.name, &event.key);
        if wanting.get(&*event.destination) != Some(&&*event.rule) {
            return Err("an event does not match its rule");
        }
        if event.name == EXPIRY {
            let expiring = self.expiring(&event.key).next();
            return (expiring.map(drop)).ok_or("no object of an event's key can have expired");
        }
        let change = self.changes.get(&event.request_id);
        let Change { intent, .. } = change.ok_or("an event tells of a change without effect")?;
        let is_same =
            (&intent.key, intent.name, &intent.object) == (&event.key, &*event.name, &event.object);
        (is_same.then_some(())).ok_or("an event's key, name, size or ETag is not its change's")
    }

    fn expiring<'a>(&'a self, key: &'a str) -> impl Iterator<Item = &'a Change> {
        (self.changes.values()).filter(move |it| it.intent.expires && it.intent.key == key)
    }

    fn may_be_dropped(&self, change: &Change) -> bool {
        (self.reverts.iter()).any(|it| it.snapshot < change.acknowledged && change.began < it.ended)
    }

    /// The changes that were certainly applied, and whose events no revert can have dropped.
    fn owing<'a>(&'a self, seen: &'a BTreeSet<u64>) -> impl Iterator<Item = &'a Change> {
        self.changes.values().filter(|change| {
            let is_seen = change.intent.tag.is_some_and(|tag| seen.contains(&tag));
            (change.acknowledged != NEVER || is_seen) && !self.may_be_dropped(change)
        })
    }

    /// The deletions of which one must have been applied, for a read to find no object.
    fn deletions_behind(&self, (key, asked, answered): &(String, u64, u64)) -> Vec<&Change> {
        let of_key = || self.changes.values().filter(|it| it.intent.key == *key);
        let puts = of_key().filter(|it| it.intent.tag.is_some() && it.acknowledged < *asked);
        let last = puts.max_by_key(|put| put.began);
        let Some(put) = last.filter(|put| self.reverts.iter().all(|it| it.ended < put.began))
        else {
            return Vec::new();
        };
        let is_between = |it: &&Change| put.began < it.acknowledged && it.began < *answered;
        let deletions = of_key().filter(|it| it.intent.tag.is_none());
        deletions.filter(is_between).collect()
    }

    /// `events` are those of one key at one destination, as for the next two.
    fn check_order(&self, events: &[&Event]) -> Result<(), String> {
        let change = |event: &Event| self.changes.get(&event.request_id);
        for (index, second) in events.iter().enumerate() {
            for first in &events[..index] {
                let (low, high) = match first.sequencer < second.sequencer {
                    true => (first, second),
                    false => (second, first),
                };
                let changes = change(low).zip(change(high));
                if low.sequencer == high.sequencer
                    || changes.is_some_and(|(low, high)| high.acknowledged < low.began)
                {
                    return Err(format!(
                        "sequencers contradict the order of the changes: {low:?}, {high:?}"
                    ));
                }
                let may_be_late = (change(second))
                    .map_or(!self.reverts.is_empty(), |late| self.may_be_dropped(late));
                if second.sequencer < first.sequencer && !may_be_late {
                    return Err(format!(
                        "{first:?} was accepted before the earlier {second:?}"
                    ));
                }
            }
        }
        Ok(())
    }

    /// An accepted event proves that the earlier ones have left the queue, even a deleted one.
    fn check_gaps(&self, events: &[&Event], seen: &BTreeSet<u64>) -> Result<(), String> {
        let changes =
            (events.iter()).filter_map(|it| Some((it, self.changes.get(&it.request_id)?)));
        let Some((event, last)) = changes.max_by_key(|(_, change)| change.began) else {
            return Ok(());
        };
        let is_skipped = |change: &&Change| {
            let Intent { key, name, .. } = &change.intent;
            *key == event.key
                && change.acknowledged < last.began
                && self.wanting(name, key).contains_key(&*event.destination)
                && !has(events, change)
        };
        match self.owing(seen).find(is_skipped) {
            Some(change) => Err(format!(
                "{event:?} was accepted, but no event of the earlier {change:?}"
            )),
            None => Ok(()),
        }
    }

    /// An object expires once, unless a revert brings it back.
    fn check_expiries(&self, events: &[&Event]) -> Result<(), String> {
        let expiries = Vec::from_iter(events.iter().filter(|event| event.name == EXPIRY));
        let objects = self.expiring(&events[0].key).count();
        match expiries.len() > objects * (1 + self.reverts.len()) {
            true => Err(format!(
                "{objects} objects have more expiries: {expiries:?}"
            )),
            false => Ok(()),
        }
    }
}

fn has(events: &[&Event], change: &Change) -> bool {
    (events.iter()).any(|event| event.request_id == change.request_id)
}

fn accepted<'a>(bucket: &str, posts: &'a [Post]) -> Accepted<'a> {
    let mut accepted = Accepted::new();
    for Post { event, is_accepted } in posts {
        if *is_accepted && event.bucket == bucket {
            let events = (accepted.entry((&event.destination, &event.key))).or_default();
            if !events.contains(&event) {
                events.push(event);
            }
        }
    }
    accepted
}
