//! The cost of commands on a disk with many snapshots, counted in rows.

use std::cell::Cell;

use hedgerow_protocol::GAPS_MAX;

use super::*;
use crate::{Pair, Update, View};

/// Counts each call, and each row that a scan returns.
struct Counting<'a>(&'a mut MemoryState, Cell<usize>);

impl View for Counting<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StateError> {
        self.1.update(|count| count + 1);
        self.0.get(key)
    }

    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<Pair>, StateError> {
        let rows = self.0.scan(from, to, limit)?;
        self.1.update(|count| count + 1 + rows.len());
        Ok(rows)
    }

    fn last(&self, from: &[u8], to: &[u8]) -> Result<Option<Pair>, StateError> {
        self.1.update(|count| count + 1);
        self.0.last(from, to)
    }
}

impl Update for Counting<'_> {
    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), StateError> {
        self.1.update(|count| count + 1);
        self.0.put(key, value)
    }

    fn delete(&mut self, key: &[u8]) -> Result<(), StateError> {
        self.1.update(|count| count + 1);
        self.0.delete(key)
    }
}

impl Root {
    fn cost(&mut self, command: RootCommand) -> usize {
        self.index += 1;
        let mut state = Counting(&mut self.state, Cell::new(0));
        let outcome = RootMachine::apply_commands(&mut state, self.index, &[command]);
        let outcome = outcome.unwrap().remove(0);
        assert!(!matches!(outcome, RootOutcome::Refused(_)) && outcome != NOT_QUIESCENT);
        state.1.get()
    }

    fn cost_of_query(&mut self, query: RootQuery) -> usize {
        let state = Counting(&mut self.state, Cell::new(0));
        query::answer(&state, &query).unwrap();
        state.1.get()
    }
}

fn with_snapshots(count: u64) -> (Root, DiskRecord, Vec<SnapshotId>) {
    let (mut root, a) = cluster();
    let mut new = root.paused(&[&a], "");
    let mut ids = Vec::new();
    for number in 0..count {
        (new.nonce, new.name) = (1000 + number, format!("s{number}"));
        new.expires = Some(WallTime(1000 + number));
        ids.push(root.records(take(new.clone()))[0].id);
    }
    (root, a, ids)
}

#[test]
fn ten_thousand_snapshots_cost_as_much_as_ten() {
    let costs = [10, 10_000].map(|count| {
        let (mut root, a, ids) = with_snapshots(count);
        let new = NewSnapshots {
            nonce: 1,
            ..root.paused(&[&a], "new")
        };
        let mut costs = vec![
            root.cost(take(new)),
            root.cost(attach(&a, HOLDER, root.index)),
        ];
        root.detach(a.disk);
        let now = WallTime(1000);
        let expire = command(SnapshotCommand::Expire { now });
        let commands = [
            root.revert_to(ids[1]),
            clone(ids[2], "b"),
            hold(ids[3], "h", true),
            delete(ids[5]),
            expire,
        ];
        costs.extend(commands.map(|command| root.cost(command)));
        let (disk, after, limit, with_deleted) = (a.disk, WriterId(0), 3, false);
        let queries = [
            SnapshotQuery::Page {
                disk,
                after,
                limit,
                with_deleted,
            },
            SnapshotQuery::Named {
                disk: "a".into(),
                snapshot: Some("s1".into()),
            },
            SnapshotQuery::ById(ids[1]),
            SnapshotQuery::Family(disk),
            SnapshotQuery::ShardWork,
            SnapshotQuery::Due(WallTime(u64::MAX)),
        ];
        costs.extend(queries.map(|query| root.cost_of_query(RootQuery::Snapshots(query))));
        costs.push(root.cost_of_query(RootQuery::Entries { name: None }));
        costs
    });
    assert_eq!(costs[0], costs[1]);
}

#[test]
fn a_disk_with_many_snapshots_is_deleted_in_bounded_steps() {
    for has_clone in [false, true] {
        let (mut root, a, ids) = with_snapshots(2000);
        let b = has_clone.then(|| root.disk(clone(ids[1500], "b")));
        assert!(root.cost(delete_disk(&a)) < 2000);
        assert_eq!(
            root.snapshots(SnapshotQuery::ById(ids[1999])),
            SnapshotAnswer::Source(None)
        );
        assert_eq!(root.pending(&RootQuery::PendingDrops).is_empty(), has_clone);
        while crate::root::snapshots::work::has_sweep(&root.state).unwrap() {
            assert_eq!(root.work().0, []);
            assert!(root.cost(command(SnapshotCommand::Sweep)) < 2000);
        }
        if let Some(b) = b {
            let kept = ids[1500].watermark.0;
            assert_eq!(gaps(&root.work().0[0]), [(0, kept), (kept, u64::MAX)]);
            root.disk(delete_disk(&b));
        }
        root.settle();
        assert_eq!(root.tables_in_use(), Vec::<u8>::new());
    }
}

#[test]
fn gaps_beyond_the_limit_of_a_prune_wait_for_the_next() {
    let (mut root, a, ids) = with_snapshots(2 * (GAPS_MAX as u64 + 300));
    for id in ids.iter().step_by(2) {
        root.run(delete(*id));
    }
    for count in [1, GAPS_MAX] {
        assert_eq!(root.work().0[0].gaps.len(), count);
        root.round();
    }
    assert_eq!(root.work().0[0].gaps.len(), 299);
    // The gaps that still wait go with the disk.
    for id in ids.iter().skip(1).step_by(2) {
        root.run(delete(*id));
    }
    root.disk(delete_disk(&a));
    root.settle();
    assert_eq!(root.tables_in_use(), Vec::<u8>::new());
}
