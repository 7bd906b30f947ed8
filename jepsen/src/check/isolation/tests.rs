//! The solver against exhaustive search, on histories of a small database with several flaws.

use super::*;
use crate::fuzz::Rng;

/// How the database isolates transactions.
#[derive(Clone, Copy, PartialEq)]
enum Database {
    Serial,
    Snapshots,
    /// Reads see any earlier commit, and now and then something else.
    Sloppy,
}

struct Client {
    call: usize,
    snapshot: usize,
    /// Once it has tried to commit: whether it did.
    committed: Option<bool>,
}

struct Run {
    rng: Rng,
    database: Database,
    txns: Transactions,
    /// By key: each element, with the number of commits before it.
    log: BTreeMap<u64, Vec<(usize, u64)>>,
    commits: usize,
    elements: u64,
}

impl Run {
    fn pick(&mut self, bound: usize) -> usize {
        usize::try_from(self.rng.below(bound as u64)).unwrap()
    }

    /// Performs a transaction on keys near `first_key`, and tries to commit it.
    fn perform(&mut self, client: &Client, (first_key, keys): (u64, u64)) -> bool {
        let (mut txn, mut own) = (ListTxn::new(), Vec::new());
        for _ in 0..=self.rng.below(4) {
            let key = first_key + self.rng.below(keys);
            if self.rng.once_in(2) {
                self.elements += 1;
                own.push((key, self.elements));
                txn.push(ListStep::Append(key, self.elements));
                continue;
            }
            let visible = match self.database {
                Database::Serial => self.commits,
                Database::Sloppy if self.rng.once_in(3) => self.pick(self.commits + 1),
                _ => client.snapshot,
            };
            let log = self.log.entry(key).or_default().iter();
            let mut list: Vec<u64> = log.filter(|e| e.0 < visible).map(|e| e.1).collect();
            list.extend(own.iter().filter(|e| e.0 == key).map(|e| e.1));
            if self.database == Database::Sloppy && self.rng.once_in(12) {
                let place = self.pick(list.len() + 1);
                list.truncate(place + 1);
                list.insert(place.min(list.len()), self.rng.below(self.elements + 3));
            }
            if !self.txns.are_lists {
                list = Vec::from_iter(list.last().copied());
            }
            txn.push(ListStep::Read(key, list));
        }
        self.txns.calls[client.call].op = txn;
        let last = |key: &u64| self.log.get(key).and_then(|log| log.last());
        let conflicts = |(key, _): &(u64, u64)| last(key).is_some_and(|e| e.0 >= client.snapshot);
        if (self.database == Database::Snapshots && own.iter().any(conflicts))
            || self.rng.once_in(12)
        {
            return false;
        }
        for (key, element) in own {
            let log = self.log.entry(key).or_default();
            log.push((self.commits, element));
        }
        self.commits += 1;
        true
    }

    fn reply(&mut self, client: &Client, now: u64) {
        let call = &mut self.txns.calls[client.call];
        if self.rng.once_in(10) {
            call.op.retain(|step| matches!(step, ListStep::Append(..)));
        } else if client.committed == Some(true) {
            call.complete = Some(now);
        } else {
            call.op.clear();
        }
    }
}

/// `count` transactions of `clients` on `keys` keys at a time, which retire as in Elle's workloads.
fn history(
    rng: Rng,
    (database, are_lists): (Database, bool),
    (count, clients, keys): (usize, usize, u64),
) -> Transactions {
    let mut run = Run {
        rng,
        database,
        txns: Transactions::default(),
        log: BTreeMap::new(),
        commits: 0,
        elements: 0,
    };
    run.txns.are_lists = are_lists;
    let mut slots: Vec<Option<Client>> = (0..clients).map(|_| None).collect();
    for now in 0.. {
        let (slot, sent) = (run.pick(clients), run.txns.calls.len());
        match slots[slot].take() {
            None if sent == count && slots.iter().all(Option::is_none) => break,
            None if sent == count => {}
            None => {
                run.txns.calls.push(Call {
                    id: sent as u64,
                    invoke: now,
                    complete: None,
                    op: Vec::new(),
                });
                slots[slot] = Some(Client {
                    call: sent,
                    snapshot: run.commits,
                    committed: None,
                });
            }
            Some(mut client) if client.committed.is_none() => {
                client.committed = Some(run.perform(&client, (sent as u64 / 30, keys)));
                slots[slot] = Some(client);
            }
            Some(client) => run.reply(&client, now),
        }
    }
    run.txns
}

#[test]
fn verdicts_and_witnesses_agree_with_exhaustive_search() {
    let databases = [Database::Snapshots, Database::Sloppy, Database::Sloppy];
    // How many histories of lists, and of registers, meet exactly the weakest so many models.
    let mut met = [[0; 5]; 2];
    for number in 0..6_000 {
        let mut rng = Rng::new(52, number);
        let kind = (*rng.pick(&databases), rng.once_in(2));
        let size = (
            *rng.pick(&[3, 4, 5, 6]),
            *rng.pick(&[2, 4]),
            1 + rng.below(3),
        );
        let txns = history(rng, kind, size);
        let writers = txns.writers().unwrap();
        let mut valid = 0;
        for &level in Consistency::ALL {
            let story = format!("history {number}, {level:?}");
            let expected = exhaustive::is_valid(level, &txns);
            valid += usize::from(expected);
            let witness = match txns.judge(level).unwrap() {
                Verdict::Valid if expected => continue,
                Verdict::Invalid(witness) if !expected => witness,
                other => panic!("{story}: {other:?}\n{txns:?}"),
            };
            let places = witness.operations.iter();
            let chosen: Vec<usize> = places.map(|id| usize::try_from(*id).unwrap()).collect();
            let holds = |few: &[usize]| exhaustive::is_valid(level, &txns.only(few, &writers));
            assert!(!holds(&chosen), "{story}: the witness proves nothing");
            for left_out in 0..chosen.len() {
                let fewer = [&chosen[..left_out], &chosen[left_out + 1..]].concat();
                assert!(holds(&fewer), "{story}: the witness is not minimal");
            }
        }
        met[usize::from(kind.1)][valid] += 1;
    }
    assert!(met.iter().flatten().all(|count| *count >= 10), "{met:?}");
}

/// Judges a long history of a database that breaks so many of the strongest models.
fn check_long(database: Database, are_lists: bool, broken: usize) {
    let txns = history(Rng::new(7, 0), (database, are_lists), (3_000, 10, 8));
    for (rank, &level) in Consistency::ALL.iter().enumerate() {
        match txns.judge(level).unwrap() {
            Verdict::Valid if rank >= broken => {}
            Verdict::Invalid(witness) if rank < broken => {
                assert!(witness.operations.len() < 20, "{witness:?}");
            }
            other => panic!("{level:?}: {other:?}"),
        }
    }
}

#[test]
fn long_histories_of_lists_are_decided() {
    check_long(Database::Serial, true, 0);
    check_long(Database::Snapshots, true, 2);
}

#[test]
fn long_histories_of_registers_are_decided() {
    check_long(Database::Serial, false, 0);
    check_long(Database::Snapshots, false, 2);
}
