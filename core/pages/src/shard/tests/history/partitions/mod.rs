//! The rows of partitions: transactions and reads here, what snapshots add in `views`, and a
//! randomized comparison in `model`.

mod diffs;
mod model;
mod views;

use bytes::Bytes;
use hedgerow_protocol::{
    AttemptEnd, PARTITIONS_MAX, ROW_KEY_BYTES_MAX, ROW_VALUE_BYTES_MAX, RowAnswer, RowChange,
    RowCommand, RowCondition, RowPage, RowQuery, RowRead, RowScan, SCAN_ROWS_MAX,
    TRANSACTION_ROWS_MAX, Transact, Transaction, digest,
};

use super::*;
use crate::shard::{keys, partition};

type Changes = Vec<(Bytes, RowChange)>;

fn bytes(text: impl AsRef<[u8]>) -> Bytes {
    Bytes::copy_from_slice(text.as_ref())
}

/// `a=1` puts, and `-a` deletes.
fn changes(text: &str) -> Changes {
    let change = |word: &str| match word.split_once('=') {
        Some((key, value)) => (bytes(key), RowChange::Put(bytes(value))),
        None => (bytes(&word[1..]), RowChange::Delete),
    };
    text.split_whitespace().map(change).collect()
}

/// Puts `count` rows of `length` bytes, whose keys begin with `k/`.
fn many(count: usize, length: usize) -> Changes {
    let put = RowChange::Put(vec![7; length].into());
    let change = |number| (bytes(format!("k/{number:05}")), put.clone());
    (0..count).map(change).collect()
}

fn deletions(puts: &Changes) -> Changes {
    let keys = puts.iter().map(|(key, _)| key.clone());
    keys.map(|key| (key, RowChange::Delete)).collect()
}

fn expects(key: &str, value: Option<&str>) -> RowCondition {
    RowCondition {
        key: bytes(key),
        value: value.map(|value| digest(value.as_bytes())),
    }
}

/// A transaction of `writer` in partition 0, which has settled nothing.
fn attempt(chain: &[LayerView], writer: u64, sequence: u64, changes: Changes) -> Transact {
    Transact {
        container: container(chain[0].disk.0),
        chain: chain.to_vec(),
        generation: Generation(writer),
        writer: WriterId(writer),
        sequence: Sequence(sequence),
        low_water: Sequence(1),
        transaction: Transaction {
            conditions: Vec::new(),
            changes,
        },
    }
}

fn command(transact: Transact) -> ShardCommand {
    ShardCommand::Rows(RowCommand::Transact(Box::new(transact)))
}

fn provided(mut transact: Transact, condition: RowCondition) -> ShardCommand {
    transact.transaction.conditions.push(condition);
    command(transact)
}

fn flatten_step(container: ContainerId, chain: &[LayerView], from: Vec<u8>) -> ShardCommand {
    ShardCommand::Rows(RowCommand::Flatten {
        container,
        chain: chain.to_vec(),
        from,
    })
}

fn row_query(chain: &[LayerView], read: RowRead) -> RowQuery {
    RowQuery {
        container: container(chain[0].disk.0),
        chain: chain.to_vec(),
        generation: None,
        read,
    }
}

fn scan(prefix: &str, delimiter: &str, limit: u32) -> RowScan {
    RowScan {
        prefix: bytes(prefix),
        from: Bytes::new(),
        delimiter: bytes(delimiter),
        limit,
    }
}

fn is_applied(outcome: &ShardOutcome) -> bool {
    matches!(outcome, ShardOutcome::Committed { .. })
}

impl Shard {
    /// `writer` attaches after the snapshot at `keep_below`, and makes `changes` in partition 0.
    fn changed(&mut self, chain: &[LayerView], (writer, keep_below): (u64, u64), all: &Changes) {
        let longest = all.iter().map(|(_, change)| change.bytes()).max();
        let at_once = (ROW_VALUE_BYTES_MAX / longest.unwrap_or(0).max(1)).min(TRANSACTION_ROWS_MAX);
        let mut commands = vec![fence_keeping(
            container(chain[0].disk.0),
            writer,
            keep_below,
        )];
        for (sequence, some) in (1..).zip(all.chunks(at_once)) {
            commands.push(command(attempt(chain, writer, sequence, some.to_vec())));
        }
        self.accepted(commands);
    }

    fn read(&self, query: &RowQuery) -> Result<RowAnswer, ShardRefusal> {
        match partition::answer(&self.state, query).unwrap() {
            ShardReply::Rows(answer) => Ok(answer),
            ShardReply::Refused(refusal) => Err(refusal),
            other => panic!("expected rows, got {other:?}"),
        }
    }

    fn pages_in(
        &self,
        container: ContainerId,
        chain: &[LayerView],
        scan: &RowScan,
    ) -> Vec<RowPage> {
        let (mut pages, mut next) = (Vec::new(), Some(scan.from.clone()));
        while let Some(from) = next {
            let mut query = row_query(
                chain,
                RowRead::Scan(RowScan {
                    from,
                    ..scan.clone()
                }),
            );
            query.container = container;
            let Ok(RowAnswer::Page(page)) = self.read(&query) else {
                panic!("expected a page");
            };
            assert!(page.rows.len() <= scan.limit as usize);
            next = page.next.clone();
            pages.push(page);
        }
        pages
    }

    /// The number of rows in each page.
    fn page_lengths(&self, chain: &[LayerView], scan: &RowScan) -> Vec<usize> {
        let pages = self.pages_in(container(chain[0].disk.0), chain, scan);
        pages.iter().map(|page| page.rows.len()).collect()
    }

    /// What a scan finds, as `a=1 b=2`.
    fn listed(&self, chain: &[LayerView], scan: &RowScan) -> String {
        let pages = self.pages_in(container(chain[0].disk.0), chain, scan);
        let word = |(key, value): &(Bytes, Bytes)| {
            format!("{}={}", key.escape_ascii(), value.escape_ascii())
        };
        let words: Vec<_> = pages.iter().flat_map(|page| &page.rows).map(word).collect();
        words.join(" ")
    }

    fn rows(&self, chain: &[LayerView]) -> String {
        self.listed(chain, &scan("", "", 2))
    }

    /// Rows, tombstones and kept versions.
    fn versions(&self) -> usize {
        inspect::row_versions(&self.state).unwrap().len()
    }
}

/// Disk 1, with writer 1 attached and these rows.
fn with_rows(text: &str) -> Shard {
    let mut shard = Shard::empty();
    shard.changed(&[live(1)], (1, 0), &changes(text));
    shard
}

#[test]
fn a_transaction_applies_whole_and_once() {
    let (mut shard, chain) = (with_rows("a=1 b=2"), [live(1)]);
    let first = provided(
        attempt(&chain, 1, 2, changes("a=3 -b -x c=")),
        expects("a", Some("1")),
    );
    assert!(is_applied(&shard.run(first.clone())));
    assert_eq!(shard.rows(&chain), "a=3 c=");
    shard.accepted(vec![command(attempt(&chain, 1, 3, changes("a=4 b=5")))]);
    assert!(
        is_applied(&shard.run(first)),
        "though its condition fails by now"
    );
    assert_eq!(shard.rows(&chain), "a=4 b=5 c=");
    let get = RowRead::Get(["b", "x", "c"].map(bytes).into());
    let values = RowAnswer::Values(vec![Some(bytes("5")), None, Some(bytes(""))]);
    assert_eq!(shard.read(&row_query(&chain, get)), Ok(values));
}

#[test]
fn a_failed_condition_stays_failed_when_it_comes_to_hold() {
    let (mut shard, chain) = (with_rows("a=1"), [live(1)]);
    let wrong = [
        expects("a", None),
        expects("a", Some("2")),
        expects("b", Some("")),
    ];
    for (sequence, condition) in (2..).zip(wrong) {
        let outcome = shard.run(provided(
            attempt(&chain, 1, sequence, changes("z=9")),
            condition,
        ));
        let void = vec![(Sequence(sequence), AttemptEnd::Void)];
        assert_eq!(outcome, ShardOutcome::Ended(void));
    }
    shard.accepted(vec![command(attempt(&chain, 1, 5, changes("-a")))]);
    let duplicate = provided(attempt(&chain, 1, 2, changes("z=9")), expects("a", None));
    assert_eq!(shard.refused(duplicate), ShardRefusal::Void);
    assert_eq!(shard.rows(&chain), "");
}

#[test]
fn the_low_water_mark_ends_old_sequences_and_leaves_nothing_to_collect() {
    let (mut shard, chain) = (with_rows("a=1"), [live(1)]);
    for sequence in 2..100 {
        let mut transact = attempt(&chain, 1, sequence, changes("b=1"));
        transact.low_water = transact.sequence;
        shard.run(provided(
            transact,
            expects("a", (sequence % 2 == 0).then_some("1")),
        ));
    }
    shard.run(void(&[], 100));
    let tables: Vec<u8> = shard.state.0.keys().map(|key| key[0]).collect();
    assert!(!tables.contains(&keys::FREE));
    assert_eq!(
        shard.state.0[&keys::marks(home(), WriterId(1))].len(),
        8,
        "L alone"
    );
    let late = command(attempt(&chain, 1, 7, changes("a=2")));
    assert_eq!(shard.refused(late), ShardRefusal::Collected);
}

#[test]
fn a_fenced_writer_neither_changes_nor_reads() {
    let (mut shard, chain) = (with_rows("a=1"), [live(1)]);
    let early = command(attempt(&chain, 2, 1, changes("a=2")));
    assert_eq!(shard.refused(early), ShardRefusal::NotFenced);
    let other_layer = [LayerView {
        layer: LayerId(9),
        ..live(1)
    }];
    let frozen = command(attempt(&other_layer, 1, 2, changes("a=2")));
    assert_eq!(shard.refused(frozen), ShardRefusal::FrozenLayer);
    shard.run(floor(2, &[]));
    let stale = ShardRefusal::StaleGeneration {
        current: Generation(2),
    };
    assert_eq!(
        shard.refused(command(attempt(&chain, 1, 2, changes("a=2")))),
        stale
    );
    let mut query = row_query(&chain, RowRead::Get(vec![bytes("a")]));
    query.generation = Some(Generation(1));
    assert_eq!(shard.read(&query), Err(stale));
    query.generation = Some(Generation(2));
    assert!(shard.read(&query).is_ok());
    shard.dropped(1);
    assert_eq!(shard.read(&query), Err(ShardRefusal::Deleted));
}

#[test]
fn a_transaction_beyond_a_limit_changes_nothing() {
    let (mut shard, chain) = (with_rows("a=1"), [live(1)]);
    let long_key = bytes("k".repeat(ROW_KEY_BYTES_MAX + 1));
    let counters = RowChange::Add(vec![1; ROW_VALUE_BYTES_MAX / 8 + 1]);
    let mut wrong = [
        many(TRANSACTION_ROWS_MAX + 1, 1),
        many(1, ROW_VALUE_BYTES_MAX + 1),
        many(3, ROW_VALUE_BYTES_MAX),
        vec![(long_key, RowChange::Delete)],
        vec![(bytes("n"), counters)],
        changes("b=1 -b"),
    ]
    .map(|changes| attempt(&chain, 1, 2, changes))
    .to_vec();
    wrong.push(attempt(&[snapshot(1, 1)], 1, 2, changes("b=1")));
    let plain = attempt(&chain, 1, 2, changes("b=1"));
    wrong.push(Transact {
        container: at(PARTITIONS_MAX),
        ..plain.clone()
    });
    wrong.push(Transact {
        chain: Vec::new(),
        ..plain
    });
    for transact in wrong {
        assert!(is_malformed(&shard.refused(command(transact))));
    }
    let too_many = RowRead::Get(vec![Bytes::new(); TRANSACTION_ROWS_MAX + 1]);
    for read in [too_many, RowRead::Scan(scan("", "", 0))] {
        assert!(is_malformed(
            &shard.read(&row_query(&chain, read)).unwrap_err()
        ));
    }
}

#[test]
fn counters_begin_at_zero_and_wrap() {
    let (mut shard, chain) = (with_rows("a=1"), [live(1)]);
    for (sequence, amounts) in (2..).zip([vec![5], vec![-7, 1], vec![1]]) {
        let add = vec![(bytes("n"), RowChange::Add(amounts))];
        shard.accepted(vec![command(attempt(&chain, 1, sequence, add))]);
    }
    let sums = [u64::MAX, 1].map(u64::to_be_bytes).concat();
    let read = shard.read(&row_query(&chain, RowRead::Get(vec![bytes("n")])));
    assert_eq!(read, Ok(RowAnswer::Values(vec![Some(sums.into())])));
}

#[test]
fn a_scan_keeps_to_its_prefix_and_returns_one_row_of_each_group() {
    let (shard, chain) = (
        with_rows("a=0 b/=1 b/c/d=2 b/c/e=3 b/c0=4 b/d::x=5 b/d::y=6 b0=7"),
        [live(1)],
    );
    for limit in [1, 2, u32::MAX] {
        let listed = |prefix, delimiter| shard.listed(&chain, &scan(prefix, delimiter, limit));
        assert_eq!(listed("", "/"), "a=0 b/=1 b0=7");
        assert_eq!(listed("b/", "/"), "b/=1 b/c/d=2 b/c0=4 b/d::x=5 b/d::y=6");
        assert_eq!(listed("b/d", "::"), "b/d::x=5");
        assert_eq!(listed("c", ""), "");
    }
    let from = |from| RowScan {
        from: bytes(from),
        ..scan("b/c", "", 9)
    };
    assert_eq!(shard.listed(&chain, &from("b/c/e")), "b/c/e=3 b/c0=4");
    assert_eq!(shard.listed(&chain, &from("z")), "");
}

#[test]
fn an_answer_is_bounded_in_rows_and_in_bytes() {
    let (mut shard, chain) = (Shard::empty(), [live(1)]);
    shard.changed(&chain, (1, 0), &many(5000, 1));
    let lengths = shard.page_lengths(&chain, &scan("", "", u32::MAX));
    assert_eq!(lengths, [1024, 1024, 1024, 1024, 904]);
    assert_eq!(
        shard.page_lengths(&chain, &scan("", "/", 9)),
        [1],
        "by one seek"
    );

    let long = many(15, ROW_VALUE_BYTES_MAX);
    shard.changed(&chain, (2, 0), &long);
    assert_eq!(
        shard.page_lengths(&chain, &scan("", "", SCAN_ROWS_MAX))[0],
        11
    );
    let get = RowRead::Get(long.into_iter().map(|(key, _)| key).collect());
    let read = shard.read(&row_query(&chain, get));
    assert!(matches!(read, Ok(RowAnswer::Values(values)) if values.len() == 11));
}
