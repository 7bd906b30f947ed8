//! Short histories of one key, each with the verdict that it must get.

use super::*;

const BUCKET: &str = "b";
const KEY: &str = "shared/0";

fn model() -> Events {
    let mut rule = NotificationRule::default();
    (rule.id, rule.destination, rule.prefix) = ("r".into(), "d".into(), "shared/".into());
    rule.events = Vec::from_iter([PUT, DELETE, EXPIRY].map(|name| format!("s3:{name}")));
    let mut events = Events::default();
    events.watch(BUCKET, vec![rule]);
    events
}

/// Begins a change at the time `at`, which is also its tag and sequencer, and returns its event.
fn unknown(events: &mut Events, name: &'static str, at: u64) -> Post {
    let intent = Intent {
        key: KEY.into(),
        name,
        tag: (name == PUT).then_some(at),
        object: (name == PUT).then(|| (at, "etag".into())),
        expires: true,
    };
    let event = Event {
        destination: "d".into(),
        bucket: BUCKET.into(),
        key: KEY.into(),
        sequencer: format!("{at:04}"),
        name: name.into(),
        rule: "r".into(),
        object: intent.object.clone(),
        request_id: events.begin(BUCKET, intent, at).unwrap(),
    };
    let is_accepted = true;
    Post { event, is_accepted }
}

fn acknowledged(events: &mut Events, name: &'static str, at: u64) -> Post {
    let post = unknown(events, name, at);
    let stamp = Some(post.event.sequencer.clone());
    events.acknowledge(BUCKET, &post.event.request_id, stamp, at + 1);
    post
}

fn passes(events: &Events, posts: &[&Post]) -> bool {
    let posts = Vec::from_iter(posts.iter().copied().cloned());
    events.check(&posts).is_ok() && events.check_delivered(BUCKET, &posts).is_ok()
}

#[test]
fn events_may_repeat_but_neither_lack_nor_overtake() {
    let mut events = model();
    let [first, mut second] = [10, 20].map(|at| acknowledged(&mut events, PUT, at));
    assert!(passes(&events, &[&first, &second, &first]));
    assert!(!passes(&events, &[&first]));
    assert!(!passes(&events, &[&second, &first]));
    events.check(std::slice::from_ref(&second)).unwrap_err();
    second.is_accepted = false;
    assert!(!passes(&events, &[&first, &second]));
    (second.is_accepted, second.event.sequencer) = (true, "0005".into());
    assert!(!passes(&events, &[&second, &first]));
}

#[test]
fn a_change_of_unknown_outcome_owes_its_event_once_it_is_read() {
    let mut events = model();
    let put = unknown(&mut events, PUT, 10);
    assert!(passes(&events, &[]) && passes(&events, &[&put]));
    events.saw(10);
    assert!(!passes(&events, &[]));
    events.acknowledge(BUCKET, &put.event.request_id, None, 11);
    let deletion = unknown(&mut events, DELETE, 20);
    assert!(passes(&events, &[&put]));
    events.saw_absent(BUCKET, KEY.into(), (30, 31));
    assert!(!passes(&events, &[&put]) && passes(&events, &[&put, &deletion]));
}

#[test]
fn an_event_must_be_that_of_its_change() {
    let mut events = model();
    let put = unknown(&mut events, PUT, 10);
    let edits: [fn(&mut Event); 6] = [
        |event| event.bucket = "clone".into(),
        |event| event.key = "shared/1".into(),
        |event| event.destination = "other".into(),
        |event| event.name = DELETE.into(),
        |event| event.object = Some((10, "other".into())),
        |event| event.sequencer = "0011".into(),
    ];
    for edit in edits {
        let mut wrong = put.clone();
        edit(&mut wrong.event);
        assert!(!passes(&events, &[&put, &wrong]), "{wrong:?}");
    }
    events.withdraw(BUCKET, &put.event.request_id);
    assert!(!passes(&events, &[&put]));
}

#[test]
fn a_revert_excuses_only_changes_between_its_snapshot_and_its_end() {
    let mut events = model();
    let [before, between, after] = [10, 20, 30].map(|at| acknowledged(&mut events, PUT, at));
    events.begin_revert(BUCKET, 15);
    events.end_revert(BUCKET, None);
    assert!(!passes(&events, &[&before, &after]));
    events.begin_revert(BUCKET, 15);
    events.end_revert(BUCKET, Some(25));
    assert!(passes(&events, &[&before, &after]) && passes(&events, &[&before, &after, &between]));
    assert!(!passes(&events, &[&between, &after]) && !passes(&events, &[&before, &between]));
}

#[test]
fn an_object_expires_exactly_once() {
    let mut events = model();
    let mut posts = vec![acknowledged(&mut events, PUT, 10)];
    events.check_expired(BUCKET, &posts).unwrap_err();
    for (sequencer, is_valid) in [("0020", true), ("0030", false)] {
        let mut expiry = posts[0].clone();
        let event = &mut expiry.event;
        (event.name, event.sequencer) = (EXPIRY.into(), sequencer.into());
        (event.request_id, event.object) = Default::default();
        posts.push(expiry);
        events.check_expired(BUCKET, &posts).unwrap();
        assert_eq!(events.check(&posts).is_ok(), is_valid);
    }
}
