//! The model `share` on histories with a lost write, a stale read or two holders of one lock.

use hedgerow_jepsen::check::{Model, Verdict};
use hedgerow_jepsen::history::History;

/// The witness of calls that follow one another, each given as `type f key argument [-> answer]`.
fn witness(calls: &[&str]) -> Option<Vec<u64>> {
    let mut text = String::new();
    for (process, call) in calls.iter().enumerate() {
        let words = Vec::from_iter(call.splitn(4, ' '));
        let (argument, answer) = words[3].split_once(" -> ").unwrap_or((words[3], words[3]));
        for (kind, value) in [("invoke", argument), (words[0], answer)] {
            let (function, key) = (words[1], words[2]);
            text += &format!(
                "{{:type :{kind} :process {process} :f :{function} :key {key} :value {value}}}\n"
            );
        }
    }
    let calls = History::parse(text.as_bytes()).and_then(|history| history.calls());
    let verdict = Model::Share.check(None, &calls.expect("a history"));
    match verdict.expect("a usable history") {
        Verdict::Valid => None,
        Verdict::Invalid(witness) => Some(witness.operations),
        Verdict::Unknown(why) => panic!("unknown: {why}"),
    }
}

#[test]
fn only_shared_locks_and_locks_on_other_records_overlap() {
    for (first, second, key, is_valid) in [
        ("exclusive", "exclusive", 0, false),
        ("exclusive", "shared", 0, false),
        ("shared", "exclusive", 0, false),
        ("shared", "shared", 0, true),
        ("exclusive", "exclusive", 1, true),
    ] {
        let found = witness(&[
            &format!("ok lock 0 [1 :{first}]"),
            &format!("ok lock {key} [2 :{second}]"),
            &format!("ok unlock {key} 2"),
            "ok unlock 0 1",
        ]);
        let expected = (!is_valid).then(|| vec![0, 1, 2, 3]);
        assert_eq!(found, expected, "{first}, {second}, key {key}");
    }
}

#[test]
fn a_short_shared_lock_does_not_hide_a_long_one() {
    let found = witness(&[
        "ok lock 0 [1 :shared]",
        "ok lock 0 [2 :shared]",
        "ok unlock 0 2",
        "ok lock 0 [3 :exclusive]",
        "ok unlock 0 3",
        "ok unlock 0 1",
    ]);
    assert_eq!(found, Some(vec![0, 3, 4, 5]));
}

#[test]
fn a_lock_may_pass_on_unless_its_owner_uses_it_again() {
    for (last, is_valid) in [
        ("info write 0 [1 7]", true),
        ("fail read 0 1", true),
        ("ok read 0 nil", true),
        ("ok write 0 [1 7]", false),
    ] {
        let found = witness(&[
            "ok lock 0 [1 :exclusive]",
            "ok lock 0 [2 :exclusive]",
            "ok unlock 0 2",
            last,
        ]);
        assert_eq!(found.is_none(), is_valid, "{last}");
    }
}

#[test]
fn a_read_returns_the_last_acknowledged_write() {
    for (answer, is_valid) in [
        ("8", true),
        ("7", false),
        ("nil", false),
        ("\"torn\"", false),
    ] {
        let found = witness(&[
            "ok lock 0 [1 :exclusive]",
            "ok write 0 [1 7]",
            "ok write 0 [1 8]",
            "ok unlock 0 1",
            &format!("ok read 0 nil -> {answer}"),
        ]);
        let blames_the_read = found.map(|operations| operations.contains(&4));
        assert_eq!(blames_the_read, (!is_valid).then_some(true), "{answer}");
    }
}
