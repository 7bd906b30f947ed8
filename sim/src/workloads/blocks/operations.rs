//! [`Operations`]: gives each client its next operation, drawn or from a tape's list.
//!
//! A client's n-th operation is a function of the plan's seed, the client's identity and n; no
//! stream is shared, so that leaving one operation out changes no other. What was drawn is noted.
//! Listed, the same operations are carried out at the same moments without any chance, and a list
//! may be cut down: that is how a tape is replayed and shrunk. A client's own come in the order of the list, whenever
//! they are due: one that was given out may never have been carried out, as its session ended, and what came next may
//! have been due before it.
//!
//! Invariants: pure; each number of a client is given out once; a run of the complete list of what
//! another run drew gives out the same operations at the same moments.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::num::NonZeroU64;
use std::ops::RangeInclusive;

use hedgerow_env::Random;

use crate::plan::streams::identity_seed;
use crate::plan::{ClientId, ClientOperation, Op, Plan, large_io};
use crate::world::NodeIndex;

/// The longest pause of a former holder between two of its operations.
const FORMER_HOLDER_PAUSE_MS: u64 = 40;

/// Clients work in bursts: of so many operations one comes after a rest. Faults strike both.
const ONE_RESTS_OF: u64 = 40;
/// The longest rest. Most of a fast client's time is rest, so that a run's cost lies in what
/// happens to it and not in tens of thousands of operations that nothing happens to.
const REST_MS_MAX: u64 = 2_000;

/// Behind one of so many operations of an initiator, others are queued.
const ONE_HAS_A_QUEUE_OF: u64 = 24;
/// Operations that are queued behind one. More would mostly wait for one another's blocks.
const QUEUED_MAX: u64 = 8;

/// A client cancels its write at most so long after it began.
const CANCEL_AFTER_US_MAX: u64 = 60_000;

/// Numbers of generated operations that follow a list begin here, so that none is given out twice.
const FIRST_NUMBER_AFTER_LIST: u64 = 1 << 32;

/// Gives out the operations of a run.
#[derive(Debug)]
pub struct Operations {
    seed: u64,
    hot_blocks: u64,
    window_blocks: u64,
    small_blocks: u64,
    /// Blocks of the largest operation, in a plan that has large ones.
    large_blocks: Option<u64>,
    pause_ms: u64,
    rest_ms_max: u64,
    /// Operations begin at multiples of `pause_ms`.
    bursts: bool,
    /// Initiators have several operations outstanding now and then.
    queues: bool,
    /// Of so many changes one is no write but zeroes; in some seeds every other.
    one_zeroes_of: u64,
    /// Of so many writes one is cancelled; in some seeds every other.
    one_cancels_of: u64,
    listed: BTreeMap<ClientId, VecDeque<ClientOperation>>,
    /// What was listed in the beginning.
    list: Vec<ClientOperation>,
    generates: bool,
    next_numbers: BTreeMap<ClientId, u64>,
    drawn: Vec<ClientOperation>,
    performed: BTreeSet<(ClientId, u64)>,
}

impl Operations {
    /// Operations drawn from the plan's seed, or exactly those of a list.
    #[must_use]
    pub fn new(plan: &Plan, list: Option<&[ClientOperation]>) -> Self {
        let mut listed: BTreeMap<ClientId, VecDeque<ClientOperation>> = BTreeMap::new();
        for operation in list.unwrap_or_default() {
            listed
                .entry(operation.id())
                .or_default()
                .push_back(*operation);
        }
        let mut mix = Random::from_seed(identity_seed(plan.seed, "mix", []));
        let one_zeroes_of = [6, 6, 2][mix.index(3)];
        let one_cancels_of = [8, 8, 2][mix.index(3)];
        Self {
            seed: plan.seed,
            one_zeroes_of,
            one_cancels_of: plan.one_cancels_of.map_or(one_cancels_of, NonZeroU64::get),
            hot_blocks: plan.hot_blocks,
            window_blocks: plan.window_blocks(),
            small_blocks: plan.small_blocks(),
            large_blocks: plan.large_io.then(|| plan.most_blocks()),
            pause_ms: u64::try_from(plan.pause.as_millis()).expect("a pause is short"),
            rest_ms_max: plan.stall_max.map_or(REST_MS_MAX, |_| 0),
            bursts: plan.bursts,
            queues: plan.wide_draws,
            listed,
            list: list.unwrap_or_default().to_vec(),
            generates: list.is_none(),
            next_numbers: BTreeMap::new(),
            drawn: Vec::new(),
            performed: BTreeSet::new(),
        }
    }

    /// The client's next operation, asked for at `now_ns` after the safety phase began; none when
    /// its list is at its end.
    pub fn next(&mut self, client: ClientId, now_ns: u64) -> Option<ClientOperation> {
        let listed = self
            .listed
            .get_mut(&client)
            .and_then(|queue| queue.pop_front());
        let operation = match listed {
            Some(operation) => operation,
            None if self.generates => self.generate(client, now_ns),
            None => return None,
        };
        self.drawn.push(operation);
        Some(operation)
    }

    /// The operations that an initiator sends behind `first` without waiting for an answer. They are due at the
    /// same moment, which is how a list tells them.
    pub(super) fn queued_behind(&mut self, first: &ClientOperation) -> Vec<ClientOperation> {
        let (client, at_ns) = (first.id(), first.at_ns);
        let listed = self.listed.get_mut(&client).filter(|it| !it.is_empty());
        let queued: Vec<_> = match listed {
            _ if !self.queues => Vec::new(),
            Some(listed) => {
                let count = listed.iter().take_while(|it| it.at_ns == at_ns).count();
                listed.drain(..count).collect()
            }
            None => {
                let seed = identity_seed(self.seed, "queue", [first.tag()]);
                let mut random = Random::from_seed(seed);
                let has_queue = self.generates && random.chance(1, ONE_HAS_A_QUEUE_OF);
                let count = u64::from(has_queue) * (1 + random.below(QUEUED_MAX));
                let generate = |_| ClientOperation {
                    at_ns,
                    ..self.generate(client, at_ns)
                };
                (0..count).map(generate).collect()
            }
        };
        self.drawn.extend(&queued);
        queued
    }

    /// From now on clients whose lists end go on with generated operations.
    pub fn generate_after_list(&mut self) {
        if !self.generates {
            self.generates = true;
            for client in self.listed.keys() {
                self.next_numbers.insert(*client, FIRST_NUMBER_AFTER_LIST);
            }
        }
    }

    fn generate(&mut self, client: ClientId, now_ns: u64) -> ClientOperation {
        let next = self.next_numbers.entry(client).or_default();
        let number = *next;
        *next += 1;
        let mut random = Random::from_seed(identity_seed(
            self.seed,
            "operation",
            [u64::from(client.node.0), u64::from(client.client), number],
        ));
        let block = random.below(self.hot_blocks);
        let former = client.client == ClientId::FORMER_HOLDER;
        // A former holder mostly shows what it believes, and overwrites little of what others see.
        let may_write = !former || random.chance(1, 4);
        let op = if !may_write || random.chance(1, 2) {
            Op::Read
        } else if random.chance(1, self.one_zeroes_of) {
            Op::Zero
        } else if random.chance(1, self.one_cancels_of) {
            let after_us = random.below(CANCEL_AFTER_US_MAX);
            Op::WriteThenCancel { after_us }
        } else {
            Op::Write
        };
        let count = self.draw_count(&mut random, block);
        let pause_ms = if former {
            1 + random.below(FORMER_HOLDER_PAUSE_MS)
        } else {
            let rest_ms = u64::from(random.chance(1, ONE_RESTS_OF)) * self.rest_ms_max;
            random.below(self.pause_ms + 1) + random.below(rest_ms + 1)
        };
        ClientOperation {
            at_ns: match self.bursts && !former {
                true => (now_ns + 1).next_multiple_of(self.pause_ms.max(1) * 1_000_000),
                false => now_ns + pause_ms * 1_000_000,
            },
            node: client.node,
            client: client.client,
            number,
            block,
            count,
            deed: op,
        }
    }

    /// Most operations concern one block; the others end with their window at the latest.
    fn draw_count(&self, random: &mut Random, block: u64) -> u64 {
        let left = (self.window_blocks - block % self.window_blocks).min(self.hot_blocks - block);
        let large = self.large_blocks;
        if let Some(count) = large.and_then(|most| large_io::draw_count(random, most)) {
            return count.min(left);
        }
        if !random.chance(1, 4) {
            return 1;
        }
        1 + random.below(left.min(self.small_blocks))
    }

    /// Notes that an operation began.
    pub fn performs(&mut self, operation: &ClientOperation) {
        let fresh = self.performed.insert((operation.id(), operation.number));
        assert!(fresh, "no operation begins twice: {operation:?}");
    }

    /// Whether the rightful clients of a node have something to read, or to change and not to cancel, in this time
    /// after the safety phase began.
    #[must_use]
    pub fn are_asked_for(
        &self,
        node: NodeIndex,
        reads: bool,
        times_ns: RangeInclusive<u64>,
    ) -> bool {
        self.generates || asks(&self.list, node, reads, &times_ns)
    }

    /// They waited in vain. A client that never got the disk was given nothing, and a list would not tell that it
    /// waited: then it has the first thing that it would have done.
    pub fn note_wait(&mut self, node: NodeIndex, reads: bool, times_ns: &RangeInclusive<u64>) {
        if self.generates && !asks(&self.drawn, node, reads, times_ns) {
            let client = 1;
            let number = self.next_numbers.entry(ClientId { node, client });
            self.drawn.push(ClientOperation {
                at_ns: *times_ns.start(),
                node,
                client,
                number: *number.or_default(),
                block: 0,
                count: 1,
                deed: if reads { Op::Read } else { Op::Write },
            });
        }
    }

    /// When the last listed operation that was not given out yet is due.
    #[must_use]
    pub fn listed_until_ns(&self) -> Option<u64> {
        let last = self.listed.values().filter_map(VecDeque::back);
        last.map(|operation| operation.at_ns).max()
    }

    /// Everything that was given out, in that order, whether or not it came to be performed.
    #[must_use]
    pub fn drawn(&self) -> &[ClientOperation] {
        &self.drawn
    }

    /// Those that began, in the order in which they were given out.
    #[must_use]
    pub fn performed(&self) -> Vec<ClientOperation> {
        let began = |operation: &&ClientOperation| {
            self.performed.contains(&(operation.id(), operation.number))
        };
        self.drawn.iter().filter(began).copied().collect()
    }
}

/// Whether these have the rightful clients of a node read, or change something and not cancel it, in this time.
fn asks(
    operations: &[ClientOperation],
    node: NodeIndex,
    reads: bool,
    times_ns: &RangeInclusive<u64>,
) -> bool {
    let counts = |one: &ClientOperation| {
        let is_wanted = match one.deed {
            Op::Read => reads,
            Op::Write | Op::Zero => !reads,
            Op::WriteThenCancel { .. } => false,
        };
        one.node == node && one.client != ClientId::FORMER_HOLDER && is_wanted
    };
    let mut operations = operations.iter();
    operations.any(|one| times_ns.contains(&one.at_ns) && counts(one))
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLIENT: ClientId = ClientId {
        node: NodeIndex(2),
        client: 1,
    };

    /// A client asks for its next operation when the last one has ended: after the longest pause.
    const APART_NS: u64 = 3_000_000_000;

    fn draw(operations: &mut Operations, count: u64) -> Vec<ClientOperation> {
        let next = |at| operations.next(CLIENT, at * APART_NS);
        (0..count).map_while(next).collect()
    }

    #[test]
    fn an_operation_depends_on_its_own_identity_alone() {
        let plan = crate::run::draw(7);
        let mut alone = Operations::new(&plan, None);
        let mut beside = Operations::new(&plan, None);
        let other = ClientId {
            client: 2,
            ..CLIENT
        };
        let expected = draw(&mut alone, 50);
        let mut others = Vec::new();
        for (number, expected) in (0..50).zip(&expected) {
            others.extend(beside.next(other, 0));
            assert_eq!(
                beside.next(CLIENT, number * APART_NS).as_ref(),
                Some(expected)
            );
        }
        let blocks = |all: &[ClientOperation]| all.iter().map(|one| one.block).collect::<Vec<_>>();
        assert_ne!(blocks(&expected), blocks(&others));
    }

    #[test]
    fn a_list_gives_out_what_was_drawn_and_a_shorter_list_the_rest() {
        let plan = crate::run::draw(7);
        let mut first = Operations::new(&plan, None);
        let drawn = draw(&mut first, 50);
        let mut again = Operations::new(&plan, Some(&drawn));
        assert_eq!(draw(&mut again, 60), drawn);
        let kept: Vec<_> = drawn.iter().copied().step_by(7).collect();
        let mut shorter = Operations::new(&plan, Some(&kept));
        assert_eq!(
            shorter.listed_until_ns(),
            kept.last().map(|last| last.at_ns)
        );
        assert_eq!(draw(&mut shorter, 60), kept);
        assert_eq!(shorter.next(CLIENT, 0), None);
        shorter.generate_after_list();
        let more = shorter.next(CLIENT, 5).expect("generated");
        assert!(drawn.iter().all(|operation| operation.tag() != more.tag()));
    }

    #[test]
    fn what_was_given_out_in_vain_stands_in_the_way_of_nothing_on_a_list_either() {
        let mut plan = crate::run::draw(7);
        plan.bursts = false;
        let mut first = Operations::new(&plan, None);
        // Its session ended before the first was due, and the next one began at once.
        let (rests, next) = (0..)
            .map(|_| [0, 1].map(|now_ns| first.next(CLIENT, now_ns).unwrap()))
            .find_map(|[one, next]| (next.at_ns < one.at_ns).then_some((one, next)))
            .unwrap();
        let mut again = Operations::new(&plan, Some(&[rests, next]));
        assert_eq!(draw(&mut again, 3), [rests, next]);
    }

    #[test]
    fn a_list_tells_of_clients_that_waited_and_were_given_nothing() {
        let plan = crate::run::draw(7);
        let times = 5..=9;
        let mut first = Operations::new(&plan, None);
        first.note_wait(CLIENT.node, false, &times);
        first.note_wait(CLIENT.node, false, &times);
        assert_eq!(first.drawn().len(), 1, "once");
        let again = Operations::new(&plan, Some(first.drawn()));
        assert!(again.are_asked_for(CLIENT.node, false, times.clone()));
        assert!(!again.are_asked_for(CLIENT.node, true, times));
    }

    #[test]
    fn a_list_gives_out_the_queues_that_were_drawn_and_an_old_tape_has_none() {
        let queues = |operations: &mut Operations| {
            let next = |at| {
                let first = operations.next(CLIENT, at * APART_NS).unwrap();
                operations.queued_behind(&first)
            };
            Vec::from_iter((0..500).map(next))
        };
        let mut plan = crate::run::draw(7);
        let mut first = Operations::new(&plan, None);
        let drawn = queues(&mut first);
        assert!(drawn.iter().any(|queue| queue.len() > 3));
        let mut again = Operations::new(&plan, Some(first.drawn()));
        assert_eq!(queues(&mut again), drawn);
        plan.wide_draws = false;
        let narrow = queues(&mut Operations::new(&plan, None));
        assert!(narrow.iter().all(Vec::is_empty));
    }

    #[test]
    fn only_what_began_counts_as_performed() {
        let plan = crate::run::draw(7);
        let mut operations = Operations::new(&plan, None);
        let drawn = draw(&mut operations, 3);
        operations.performs(&drawn[2]);
        assert_eq!(operations.performed(), vec![drawn[2]]);
        assert_eq!(operations.drawn(), drawn);
    }
}
