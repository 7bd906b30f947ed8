//! [`Keys`]: what the keys of buckets, their snapshots and their clones may hold. Pure.
//!
//! A key holds the tag of one write, or [`ABSENT`]. Two checks complement each other. [`Images`]
//! judges each read as it ends, and knows what a clone or a revert may bring. The general search of
//! the Jepsen checkers then orders all calls on each key, and takes any first value after those.

use std::collections::BTreeSet;
use std::ops::Range;

use hedgerow_jepsen::check::search::{Limits, SearchAnswer, search};
use hedgerow_jepsen::check::spec::{Call, Spec};

use super::images::{ALL_BLOCKS, ChangeKey, Content, DiskKey, ImageKey, Images};
use super::ticks::Ticks;

/// The keys of each bucket are numbered below this: few, so that calls meet.
pub(crate) const KEYS: u64 = 5;
/// What a key without an object holds.
pub(crate) const ABSENT: u64 = 0;
/// Stands for every tag that no call has found, which makes their writes interchangeable.
const UNSEEN: u64 = u64::MAX;
/// The calls that a failure shows.
const SHOWN: usize = 12;

/// What a call found in its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum Found {
    Anything,
    Is(u64),
    IsNot(u64),
}

/// What a call left there.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
enum Left {
    Unchanged,
    Tag(u64),
    Image,
}

/// One key. Its state is `None` from an image to the first call that finds its value.
struct Register;

impl Spec for Register {
    type State = Option<u64>;
    type Op = (Found, Left);

    fn initial(&self) -> Option<u64> {
        Some(ABSENT)
    }

    fn step(&self, state: &Option<u64>, (found, left): &Self::Op) -> Option<Option<u64>> {
        let before = match *found {
            Found::Is(tag) if state.is_some_and(|held| held != tag) => return None,
            Found::IsNot(tag) if *state == Some(tag) => return None,
            Found::Is(tag) => Some(tag),
            Found::IsNot(_) | Found::Anything => *state,
        };
        Some(match *left {
            Left::Unchanged => before,
            Left::Tag(tag) => Some(tag),
            Left::Image => None,
        })
    }

    fn is_pure(&self, op: &Self::Op) -> bool {
        matches!(op, (Found::IsNot(_) | Found::Anything, Left::Unchanged))
    }
}

#[derive(Debug)]
struct Entry {
    bucket: DiskKey,
    keys: Range<u64>,
    call: Call<(Found, Left)>,
}

/// A change that was recorded; its outcome is unknown until it is given one.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Change(ChangeKey, usize);

/// The model.
#[derive(Debug, Default)]
pub(crate) struct Keys {
    pub(crate) images: Images,
    buckets: Vec<(DiskKey, String)>,
    entries: Vec<Entry>,
}

impl Keys {
    /// A time after all events so far.
    pub(crate) fn tick(&mut self) -> u64 {
        self.images.tick()
    }

    /// An empty bucket, or a clone of `image`.
    pub(crate) fn add_bucket(&mut self, name: &str, image: Option<ImageKey>) -> DiskKey {
        let content = image.map_or(Content::Tag(ABSENT), Content::Image);
        let bucket = self.images.add_disk(content);
        self.buckets.push((bucket, name.to_owned()));
        if image.is_some() {
            let entry = self.record(bucket, ALL_BLOCKS, 0, (Found::Anything, Left::Image));
            self.end(entry);
        }
        bucket
    }

    /// The bucket at one instant between `asked` and now.
    pub(crate) fn add_image(&mut self, bucket: DiskKey, asked: u64) -> ImageKey {
        self.images.add_images(&[bucket], asked)[0]
    }

    /// Records a write or deletion that is about to be requested, and what it needs to find.
    pub(crate) fn begin(&mut self, bucket: DiskKey, key: u64, needs: Found, tag: u64) -> Change {
        let change = self.images.begin(bucket, key..key + 1, Content::Tag(tag));
        let (now, op) = (self.tick(), (needs, Left::Tag(tag)));
        Change(change, self.record(bucket, key..key + 1, now, op))
    }

    /// Records a revert that is about to be requested.
    pub(crate) fn begin_revert(&mut self, bucket: DiskKey, image: ImageKey) -> Change {
        let change = self.images.begin(bucket, ALL_BLOCKS, Content::Image(image));
        let (now, op) = (self.tick(), (Found::Anything, Left::Image));
        Change(change, self.record(bucket, ALL_BLOCKS, now, op))
    }

    /// The change took effect, and found this.
    pub(crate) fn acknowledge(&mut self, Change(change, entry): Change, found: Found) {
        self.images.acknowledge(change);
        self.entries[entry].call.op.0 = found;
        self.end(entry);
    }

    /// The change had no effect, and found this.
    pub(crate) fn withdraw(&mut self, Change(change, entry): Change, found: Found) {
        self.images.withdraw(change);
        self.entries[entry].call.op = (found, Left::Unchanged);
        self.end(entry);
    }

    /// Judges a read that began at `asked` and ends now.
    pub(crate) fn read(
        &mut self,
        bucket: DiskKey,
        asked: u64,
        (key, tag): (u64, u64),
    ) -> Result<(), String> {
        let op = (Found::Is(tag), Left::Unchanged);
        let entry = self.record(bucket, key..key + 1, asked, op);
        self.end(entry);
        let judged = self.images.read_disk(bucket, asked, (key, tag));
        judged.map_err(|wrong| wrong.replacen("block", "key", 1))
    }

    /// Whether some order of the calls on each key explains their answers.
    pub(crate) fn check(&self) -> Result<(), String> {
        for (bucket, name) in &self.buckets {
            for key in 0..KEYS {
                let calls = self.calls(*bucket, key);
                let why = match search(&Register, &merged(calls.clone()), Limits::default()) {
                    SearchAnswer::Linearizable => continue,
                    SearchAnswer::TooLarge(why) => {
                        format!("the linearizability checker gave up: {why}")
                    }
                    SearchAnswer::Stuck { call } => {
                        witness(&calls, &calls[call], &self.images.ticks)
                    }
                };
                return Err(format!("{name}, key {key}: {why}"));
            }
        }
        Ok(())
    }

    fn record(&mut self, bucket: DiskKey, keys: Range<u64>, at: u64, op: (Found, Left)) -> usize {
        let call = Call {
            id: self.entries.len() as u64,
            invoke: at,
            complete: None,
            op,
        };
        self.entries.push(Entry { bucket, keys, call });
        self.entries.len() - 1
    }

    fn end(&mut self, entry: usize) {
        self.entries[entry].call.complete = Some(self.tick());
    }

    fn calls(&self, bucket: DiskKey, key: u64) -> Vec<Call<(Found, Left)>> {
        let is_own = |entry: &&Entry| entry.bucket == bucket && entry.keys.contains(&key);
        let own = self.entries.iter().filter(is_own);
        own.map(|entry| entry.call.clone()).collect()
    }
}

/// The same calls, with [`UNSEEN`] for the tags that none of them names as found.
fn merged(mut calls: Vec<Call<(Found, Left)>>) -> Vec<Call<(Found, Left)>> {
    let named = calls.iter().filter_map(|call| match call.op.0 {
        Found::Is(tag) | Found::IsNot(tag) => Some(tag),
        Found::Anything => None,
    });
    let named: BTreeSet<u64> = named.collect();
    for call in &mut calls {
        if matches!(call.op.1, Left::Tag(tag) if !named.contains(&tag)) {
            call.op.1 = Left::Tag(UNSEEN);
        }
    }
    calls
}

/// The call that no order explains, with the last ones that began before its end, newest first.
fn witness(calls: &[Call<(Found, Left)>], stuck: &Call<(Found, Left)>, ticks: &Ticks) -> String {
    let earlier = calls
        .iter()
        .filter(|call| !stuck.precedes(call) && *call != stuck);
    let lines = earlier
        .rev()
        .take(SHOWN)
        .map(|call| format!("\n  {}", in_words(call, ticks)));
    let (stuck, lines) = (in_words(stuck, ticks), lines.collect::<String>());
    format!("{stuck}, which no order of the requests before it allows:{lines}")
}

fn in_words(call: &Call<(Found, Left)>, ticks: &Ticks) -> String {
    let found = match call.op.0 {
        Found::Anything => None,
        Found::Is(ABSENT) => Some("found no object".to_owned()),
        Found::Is(tag) => Some(format!("found write {tag}")),
        Found::IsNot(ABSENT) => Some("found an object".to_owned()),
        Found::IsNot(tag) => Some(format!("did not find write {tag}")),
    };
    let left = match call.op.1 {
        Left::Unchanged => None,
        Left::Tag(ABSENT) => Some("deleted the object".to_owned()),
        Left::Tag(tag) => Some(format!("stored write {tag}")),
        Left::Image => Some("restored the key from a snapshot".to_owned()),
    };
    let what = Vec::from_iter(found.into_iter().chain(left)).join(" and ");
    let began = ticks.time(call.invoke);
    match call.complete {
        Some(end) => format!("a request from {began} to {} {what}", ticks.time(end)),
        None => format!("an unanswered request of {began} may have {what}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A bucket whose key 0 holds 1.
    fn written() -> (Keys, DiskKey) {
        let mut keys = Keys::default();
        let bucket = keys.add_bucket("b", None);
        write(&mut keys, bucket, Found::Anything, 1);
        (keys, bucket)
    }

    fn write(keys: &mut Keys, bucket: DiskKey, needs: Found, tag: u64) {
        let change = keys.begin(bucket, 0, needs, tag);
        keys.acknowledge(change, needs);
    }

    fn reads(keys: &mut Keys, bucket: DiskKey, tags: &[u64]) -> bool {
        let read = |tag: &u64| {
            let asked = keys.tick();
            keys.read(bucket, asked, (0, *tag)).is_ok()
        };
        tags.iter().all(read) && keys.check().is_ok()
    }

    #[test]
    fn a_write_of_unknown_outcome_may_appear_but_not_vanish_again() {
        for (tags, is_valid) in [([1, 1, 1], true), ([1, 2, 2], true), ([1, 2, 1], false)] {
            let (mut keys, bucket) = written();
            keys.begin(bucket, 0, Found::Anything, 2);
            assert_eq!(reads(&mut keys, bucket, &tags), is_valid, "{tags:?}");
        }
    }

    #[test]
    fn a_write_that_failed_is_never_read() {
        let (mut keys, bucket) = written();
        let change = keys.begin(bucket, 0, Found::Anything, 2);
        assert!(reads(&mut keys, bucket, &[2]));
        keys.withdraw(change, Found::Anything);
        keys.check().unwrap_err();
    }

    #[test]
    fn a_precondition_is_neither_ignored_nor_refused_while_it_holds() {
        let (mut keys, bucket) = written();
        write(&mut keys, bucket, Found::Is(ABSENT), 2);
        keys.check().unwrap_err();
        for (tag, is_valid) in [(1, false), (ABSENT, true)] {
            let (mut keys, bucket) = written();
            let change = keys.begin(bucket, 0, Found::Is(tag), 2);
            keys.withdraw(change, Found::IsNot(tag));
            assert_eq!(keys.check().is_ok(), is_valid);
        }
    }

    #[test]
    fn a_clone_has_what_was_acknowledged_before_its_snapshot() {
        for (tag, is_valid) in [(ABSENT, false), (1, true), (2, false)] {
            let (mut keys, bucket) = written();
            let asked = keys.tick();
            let image = keys.add_image(bucket, asked);
            write(&mut keys, bucket, Found::Anything, 2);
            let clone = keys.add_bucket("c", Some(image));
            assert_eq!(reads(&mut keys, clone, &[tag]), is_valid, "{tag}");
        }
    }
}
