//! Jepsen's workloads by name: textbook anomalies, and random histories against brute force.

use std::collections::BTreeSet;

use hedgerow_jepsen::check::brute::is_linearizable;
use hedgerow_jepsen::check::spec::Call;
use hedgerow_jepsen::check::specs::{Set, SetOp};
use hedgerow_jepsen::check::{Checker, Consistency, Verdict};
use hedgerow_jepsen::command::Report;
use hedgerow_jepsen::fuzz::Rng;
use hedgerow_jepsen::history::{History, edn};

fn named(model: &str) -> Checker {
    Checker::named(model).expect("a model")
}

fn judge(checker: Checker, initial: Option<&str>, text: &str) -> Verdict {
    let calls = History::parse(text.as_bytes()).and_then(|history| history.calls());
    let initial = initial.map(|text| edn::read_one(text).expect("EDN"));
    let verdict = checker.check(initial.as_ref(), &calls.expect("a history"));
    verdict.expect("a usable history")
}

/// The operations of the witness, or `None` if the history is valid.
fn witness(verdict: Verdict) -> Option<Vec<u64>> {
    match verdict {
        Verdict::Valid => None,
        Verdict::Invalid(witness) => Some(witness.operations),
        Verdict::Unknown(why) => panic!("unknown: {why}"),
    }
}

/// A history of calls that follow one another, each given as `:type :f value`.
fn serial<T: AsRef<str>>(calls: &[T]) -> String {
    let lines = calls.iter().map(|call| {
        let (kind, rest) = call.as_ref().split_once(' ').expect("a type");
        format!("0 :invoke {rest}\n0 {kind} {rest}\n")
    });
    lines.collect()
}

#[test]
fn each_anomaly_breaks_the_models_that_forbid_it() {
    // How many of the strongest models it breaks, its name under the weakest of those, and its
    // transactions on registers. `<` and `>` enclose what a list has and a register lacks.
    let anomalies: [(usize, &str, &[&str]); 7] = [
        (1, "G-single-realtime", &["[:w :x 1]", "[:r :x nil]"]),
        (2, "G2", &["[:r :x nil] [:w :y 1]", "[:r :y nil] [:w :x 1]"]),
        (
            3,
            "G-single",
            &["[:r :x nil] [:w :x 1]", "[:r :x nil] [:w :x 2]"],
        ),
        (
            3,
            "G-single",
            &["[:w :x 1] [:w :y 1]", "[:r :x nil] [:r :y <1>]"],
        ),
        (
            3,
            "G-nonadjacent",
            &[
                "[:w :x 1]",
                "[:w :y 1]",
                "[:r :x <1>] [:r :y nil]",
                "[:r :x nil] [:r :y <1>]",
            ],
        ),
        (4, "G1b", &["[:w :x 1] [:w :x 2]", "[:r :x <1>]"]),
        (
            4,
            "G1c",
            &["[:w :x 1] [:r :y <1>]", "[:w :y 1] [:r :x <1>]"],
        ),
    ];
    for (broken, name, txns) in anomalies {
        let txns: Vec<String> = txns.iter().map(|txn| format!(":ok :txn [{txn}]")).collect();
        let text = serial(&txns);
        let lists = text
            .replace(":w", ":append")
            .replace('<', "[")
            .replace('>', "]");
        let registers = text.replace(['<', '>'], "");
        for (model, text) in [("list-append", lists), ("rw-register", registers)] {
            for (rank, &level) in Consistency::ALL.iter().enumerate() {
                let report = Report::new(named(model).under(level).unwrap(), None, text.as_bytes());
                let (code, said) = report.unwrap().print(false);
                assert_eq!(code, i32::from(rank < broken), "{name}: {said}");
                assert!(rank + 1 != broken || said.contains(name), "{name}: {said}");
            }
        }
    }
}

#[test]
fn failed_repeated_and_initial_values_of_registers() {
    let weak = named("rw-register")
        .under(Consistency::ReadCommitted)
        .unwrap();
    let dirty = serial(&[":fail :txn [[:w :x 1]]", ":ok :txn [[:r :x 1]]"]);
    let said = judge(weak, None, &dirty);
    assert!(matches!(said, Verdict::Invalid(w) if w.explanation.contains("G1a")));
    assert_eq!(judge(weak, Some("{:x 1}"), &dirty), Verdict::Valid);
    assert_eq!(
        judge(weak, None, &dirty.replace(":fail", ":info")),
        Verdict::Valid
    );
    let twice = serial(&[
        ":ok :txn [[:w :x 1]]",
        ":ok :txn [[:w :x 1]]",
        ":ok :txn [[:r :x nil]]",
    ]);
    assert!(matches!(judge(weak, None, &twice), Verdict::Unknown(why) if why.contains("unique")));
    assert!(witness(judge(named("rw-register"), None, &twice)).is_some());
}

#[test]
fn options_and_functions_of_other_models_are_refused() {
    let refusal = named("bank").under(Consistency::Serializable).unwrap_err();
    assert!(refusal.to_string().ends_with("not for bank"));
    named("set").with_negative_balances().unwrap_err();
    for name in Checker::names() {
        let error = Report::new(named(name), None, b"0 :invoke :none [1 2]").unwrap_err();
        assert!(error.starts_with("line 1: expected"), "{name}: {error}");
        assert!(Report::new(named(name), None, b"").unwrap().is_empty());
    }
}

/// Every state that transfers of one unit reach from `start`, with no balance below `floor`.
fn reachable(start: [i64; 3], floor: i64) -> BTreeSet<[i64; 3]> {
    let (mut states, mut open) = (BTreeSet::new(), vec![start]);
    while let Some(state) = open.pop() {
        if state.iter().all(|balance| *balance >= floor) && states.insert(state) {
            for (from, to) in [(0, 1), (1, 0), (1, 2), (2, 1), (0, 2), (2, 0)] {
                let mut next = state;
                next[from] -= 1;
                next[to] += 1;
                open.push(next);
            }
        }
    }
    states
}

#[test]
fn bank_accepts_exactly_the_reads_that_transfers_can_reach() {
    let overdrawn = named("bank").with_negative_balances().unwrap();
    for (checker, floor) in [(named("bank"), 0), (overdrawn, -9)] {
        let (states, mut valid) = (reachable([3, 0, 0], floor), 0);
        for number in 0..1_000 {
            let mut rng = Rng::new(1, number);
            let mut read = || {
                let [a, b] = [(); 2].map(|()| *rng.pick(&[-1, 0, 0, 1, 1, 2]));
                [a, b, 3 - a - b + i64::from(rng.once_in(6))]
            };
            let reads = [[3, 0, 0], read(), read()];
            let text = serial(&reads.map(|[a, b, c]| format!(":ok :read {{0 {a} 1 {b} 2 {c}}}")));
            let wrong = (0..).zip(reads).find(|(_, read)| !states.contains(read));
            for initial in [None, Some("3"), Some("{0 3 1 0 2 0}")] {
                let found = witness(judge(checker, initial, &text));
                let blamed = found.and_then(|mut operations| operations.pop());
                assert_eq!(blamed, wrong.map(|(at, _)| at), "{text}");
            }
            valid += u32::from(wrong.is_none());
        }
        assert!((100..900).contains(&valid), "{valid}");
    }
    for read in [":ok :read {0 3 9 0}", ":ok :read {0 3 1 nil}"] {
        let found = judge(named("bank"), Some("[3 0]"), &serial(&[read]));
        assert_eq!(witness(found), Some(vec![0]), "{read}");
    }
}

/// Whether, for each element alone, its adds, the reads that have it and `last` are linearizable.
fn loses_nothing(calls: &[Call<SetOp>], last: u64) -> bool {
    (0..3).all(|element| {
        let about = |call: &Call<SetOp>| {
            let op = match &call.op {
                SetOp::Read(found) if found.contains(&element) => SetOp::Read([element].into()),
                SetOp::Read(_) if call.id == last => SetOp::Read([].into()),
                op if *op == SetOp::Add(element) => op.clone(),
                _ => return None,
            };
            Some(Call { op, ..call.clone() })
        };
        let calls: Vec<_> = calls.iter().filter_map(about).collect();
        is_linearizable(&Set::default(), &calls) == Some(true)
    })
}

#[test]
fn set_full_agrees_with_brute_force() {
    let mut valid = 0;
    for number in 0..3_000 {
        let mut rng = Rng::new(2, number);
        let (mut calls, mut lines) = (Vec::new(), Vec::new());
        for id in 0..6 {
            let (invoke, end) = (10 * id, 10 * (id + rng.below(3)) + 1 + id);
            let (op, text, kind) = if id < 5 && !rng.once_in(4) {
                let (element, kind) = (rng.below(3), *rng.pick(&["ok", "ok", "info", "fail"]));
                (SetOp::Add(element), format!(":add {element}"), kind)
            } else {
                let found: Vec<u64> = (0..3).filter(|_| rng.below(7) < id).collect();
                let text = format!(":read {found:?}");
                (SetOp::Read(found.into_iter().collect()), text, "ok")
            };
            lines.push((invoke, format!("{id} :invoke {text}\n")));
            lines.push((end, format!("{id} :{kind} {text}\n")));
            let complete = (kind == "ok").then_some(end);
            calls.extend((kind != "fail").then_some(Call {
                id,
                invoke,
                complete,
                op,
            }));
        }
        lines.sort();
        let text: String = lines.into_iter().map(|(_, line)| line).collect();
        let found = witness(judge(named("set-full"), None, &text));
        assert_eq!(found.is_none(), loses_nothing(&calls, 5), "{text}");
        let Some(found) = found else {
            valid += 1;
            continue;
        };
        // A read in the witness may have seen any add.
        calls.retain(|call| found.contains(&call.id) || matches!(call.op, SetOp::Add(_)));
        assert!(!loses_nothing(&calls, 5), "{text}");
    }
    assert!((300..2_700).contains(&valid), "{valid}");
    let unread = judge(named("set-full"), None, &serial(&[":ok :add 1"]));
    assert!(matches!(unread, Verdict::Unknown(_)));
}

/// Whether the writes of three keys have an order of which each read saw a prefix.
fn has_one_order(reads: &[Vec<(usize, bool)>]) -> bool {
    let places = [
        [0, 1, 2],
        [0, 2, 1],
        [1, 0, 2],
        [1, 2, 0],
        [2, 0, 1],
        [2, 1, 0],
    ];
    places.iter().any(|place| {
        reads.iter().all(|read| {
            (0..=3).any(|prefix| {
                read.iter()
                    .all(|&(key, seen)| seen == (place[key] < prefix))
            })
        })
    })
}

#[test]
fn long_fork_agrees_with_brute_force() {
    let mut valid = 0;
    for number in 0..2_000 {
        let mut rng = Rng::new(3, number);
        let mut read = || {
            let keys = *rng.pick(&[&[0, 1][..], &[1, 2], &[2, 0], &[0, 1, 2]]);
            Vec::from_iter(keys.iter().map(|key| (*key, rng.once_in(2))))
        };
        let reads = [read(), read(), read(), read()];
        let mut calls = Vec::new();
        for read in &reads {
            let value = |seen: bool| if seen { "1" } else { "nil" };
            let steps = read
                .iter()
                .map(|(key, seen)| format!("[:r {key} {}]", value(*seen)));
            calls.push(format!(":ok :read [{}]", steps.collect::<String>()));
        }
        calls.extend((0..3).map(|key| format!(":info :write [[:w {key} 1]]")));
        let found = witness(judge(named("long-fork"), None, &serial(&calls)));
        assert_eq!(found.is_none(), has_one_order(&reads), "{calls:?}");
        valid += u32::from(found.is_none());
        if let Some(found) = found {
            let few = found
                .iter()
                .map(|at| reads[usize::try_from(*at).unwrap()].clone());
            assert!(!has_one_order(&few.collect::<Vec<_>>()), "{calls:?}");
        }
    }
    assert!((200..1_800).contains(&valid), "{valid}");
    let dirty = serial(&[":fail :write [[:w 0 1]]", ":ok :read [[:r 0 1]]"]);
    assert_eq!(
        witness(judge(named("long-fork"), None, &dirty)),
        Some(vec![1])
    );
}
