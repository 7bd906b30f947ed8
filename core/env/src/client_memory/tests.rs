//! The budget under a clock that the tests advance.

use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures_util::FutureExt as _;

use super::*;
use crate::{BoxFuture, Instant, Random, WallTime};

const MIB: u64 = 1 << 20;
const LIMIT: u64 = 16 * MIB;

#[derive(Default, Clone)]
struct Manual(Arc<Mutex<Instant>>);

impl Manual {
    fn tick(&self) {
        let later = self.now() + Duration::from_secs(1);
        *locked(&self.0) = later;
    }
}

impl Clock for Manual {
    fn now(&self) -> Instant {
        *locked(&self.0)
    }

    fn wall(&self) -> WallTime {
        WallTime(0)
    }

    fn sleep_until(&self, deadline: Instant) -> BoxFuture<'static, ()> {
        let clock = self.clone();
        Box::pin(std::future::poll_fn(move |_| {
            match clock.now() < deadline {
                true => Poll::Pending,
                false => Poll::Ready(()),
            }
        }))
    }
}

fn budget() -> (ClientMemory, Manual) {
    let clock = Manual::default();
    (ClientMemory::new(Arc::new(clock.clone()), LIMIT), clock)
}

fn poll<T>(future: Pin<&mut (impl Future<Output = T> + ?Sized)>) -> Option<T> {
    match future.poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(value) => Some(value),
        Poll::Pending => None,
    }
}

/// As many sessions as one listener gets.
fn connect_all(memory: &ClientMemory) -> Vec<(crate::Slot, Account)> {
    let gate = memory.gate(GateLimits::total(usize::MAX));
    let slots = std::iter::from_fn(|| gate.admit([10, 0, 0, 1].into()).ok());
    let sessions = slots.inspect(crate::Slot::prove);
    sessions.map(|slot| (slot, memory.connect())).collect()
}

fn take_all(account: &Account, bytes: u64) -> Vec<Grant> {
    std::iter::from_fn(|| account.try_take(bytes)).collect()
}

/// Takes the whole pool.
fn fill(memory: &ClientMemory) -> Vec<Grant> {
    std::iter::from_fn(|| memory.account().try_take(MIB)).collect()
}

#[test]
fn a_group_leaves_room_for_others_however_many_accounts_it_has() {
    let (memory, _) = budget();
    let member = || memory.account().in_group("disk");
    let held = take_all(&member(), MIB);
    assert_eq!(held.len(), 8);
    assert!(member().try_take(MIB).is_none());
    assert_eq!(take_all(&memory.account(), MIB).len(), 2);
    drop(held);
    assert_eq!(memory.usage().used_bytes, 0);
}

#[test]
fn small_requests_and_peers_pass_a_full_pool() {
    let (memory, _) = budget();
    let (_held, large) = (fill(&memory), memory.account());
    let mut waiting = pin!(large.take(MIB));
    assert!(poll(waiting.as_mut()).is_none());
    assert!(memory.spare(MIB).is_none());
    assert_eq!(take_all(&memory.account(), 4096).len(), 256);
    assert_eq!(take_all(&memory.account_for_peers(), MIB).len(), 1);
}

#[test]
fn a_request_larger_than_the_budget_starts_beside_streams_and_runs_alone() {
    let (memory, _) = budget();
    let _streams = take_all(&memory.account().for_streams(), MIB);
    let (busy, huge) = (memory.account(), memory.account());
    let running = busy.try_take(MIB);
    let mut waiting = pin!(huge.take(2 * LIMIT));
    assert!(poll(waiting.as_mut()).is_none());
    assert!(memory.account().try_take(MIB).is_none(), "none overtakes");
    drop(running);
    let granted = poll(waiting.as_mut()).unwrap();
    assert!(memory.account().try_take(2 * LIMIT).is_none());
    drop(granted);
    assert!(busy.try_take(MIB).is_some());
}

#[test]
fn streams_leave_room_also_when_later_connections_shrink_the_pool() {
    let (memory, _) = budget();
    let _streams = take_all(&memory.account().for_streams(), MIB);
    let _ahead: Vec<Grant> = std::iter::from_fn(|| memory.spare(MIB)).collect();
    let _open = connect_all(&memory);
    assert!(memory.account().for_streams().try_take(MIB).is_none());
    assert!(memory.account().try_take(2 * LIMIT).is_some());
    assert_eq!(fill(&memory).len(), 1);
}

#[test]
fn connections_take_half_and_every_listener_gets_some() {
    let (memory, _) = budget();
    let open = connect_all(&memory);
    assert_eq!(memory.usage().used_bytes, LIMIT / 2);
    let other = memory.gate(GateLimits::total(usize::MAX));
    assert!(other.admit([10, 0, 0, 1].into()).is_ok());
    assert_eq!(fill(&memory).len(), 4);
    drop(open);
    assert_eq!(memory.usage().connections, 0);
}

#[test]
fn only_a_client_that_stalls_while_another_waits_is_evicted() {
    let (memory, clock) = budget();
    let accounts = [(); 4].map(|()| memory.connect());
    let _held = accounts.each_ref().map(|one| one.try_take(MIB).unwrap());
    let [silent, trickling, slow, _served_slowly] = &accounts;
    let (_rest, other) = (fill(&memory), memory.account());
    silent.set_awaited(Direction::Send, true);
    trickling.set_awaited(Direction::Receive, true);
    slow.set_awaited(Direction::Receive, true);
    let run = |waiter: &Account| {
        let mut waiting = pin!(waiter.take(4 * MIB));
        for _ in 0..15 {
            assert!(poll(waiting.as_mut()).is_none());
            trickling.transferred(100);
            slow.transferred(20 << 10);
            clock.tick();
        }
        let is_evicted = |one: &Account| one.evicted().now_or_never().is_some();
        accounts.each_ref().map(is_evicted)
    };
    assert_eq!(run(silent), [false, true, false, false]);
    assert_eq!(run(&other), [true, true, false, false]);
    assert_eq!(memory.usage().evictions, 2);
}

#[test]
fn attached_memory_lasts_as_long_as_any_slice() {
    let (memory, _) = budget();
    let data = memory.spare(MIB).unwrap().attach(Bytes::from("abcd"));
    let slice = data.slice(1..2);
    drop(data);
    assert_eq!(memory.usage().used_bytes, 4);
    drop(slice);
    assert_eq!(memory.usage().used_bytes, 0);
}

/// Requests come, end and are abandoned at random.
#[test]
fn the_limit_holds_and_every_request_is_served() {
    for seed in 0..50 {
        let ((memory, _), mut random) = (budget(), Random::from_seed(seed));
        let accounts = [(); 6].map(|()| memory.account());
        let (mut waiting, mut held) = (Vec::<BoxFuture<'_, Grant>>::new(), Vec::new());
        for step in 0.. {
            if step < 300 {
                let bytes = [4096, 65_536, MIB, 4 * MIB][random.index(4)];
                waiting.push(Box::pin(accounts[random.index(6)].take(bytes)));
                if random.chance(1, 10) {
                    drop(waiting.remove(random.index(waiting.len())));
                }
            }
            waiting.retain_mut(|one| poll(one.as_mut()).map(|grant| held.push(grant)).is_none());
            assert!(memory.usage().used_bytes <= LIMIT, "seed {seed}");
            if held.is_empty() {
                assert!(waiting.is_empty(), "seed {seed}: deadlock");
                if step >= 300 {
                    break;
                }
            } else if random.chance(2, 3) {
                drop(held.swap_remove(random.index(held.len())));
            }
        }
        let usage = memory.usage();
        assert_eq!((usage.used_bytes, usage.waiting), (0, 0));
    }
}

fn limited(memory: &ClientMemory) -> Account {
    let account = memory.account();
    account.set_limited(true);
    account
}

#[test]
fn all_limited_requests_together_leave_half_of_the_pool() {
    let (memory, _) = budget();
    let pool = LIMIT / 4 * 3;
    let first = take_all(&limited(&memory), MIB);
    assert_eq!(first.len() as u64, pool / 3 / MIB);
    let others = Vec::from_iter((0..100).map(|_| take_all(&limited(&memory), MIB)));
    assert!(!others[0].is_empty(), "one leaves room for another");
    assert_eq!(memory.usage().used_bytes, pool / 2);

    let slow = limited(&memory);
    let mut waiting = pin!(slow.take(MIB));
    assert!(poll(waiting.as_mut()).is_none());
    assert!(memory.spare(MIB).is_some() && memory.spare_limited(MIB).is_none());
    assert_eq!(
        take_all(&memory.account(), MIB).len() as u64,
        pool / 3 / MIB
    );
    drop(first);
    assert!(poll(waiting.as_mut()).is_some());
}

#[test]
fn a_huge_limited_request_leaves_others_a_third_and_does_not_starve() {
    let (memory, _) = budget();
    let (small, large) = (limited(&memory), limited(&memory));
    let held = small.try_take(MIB).unwrap();
    let mut waiting = pin!(large.take(2 * LIMIT));
    assert!(poll(waiting.as_mut()).is_none());
    assert!(small.try_take(MIB).is_none(), "it would pass the large one");
    drop(held);
    let _huge = poll(waiting.as_mut()).unwrap();
    assert!(memory.account().try_take(MIB).is_some());
}

#[test]
fn expansions_never_wait_and_one_at_a_time_exceeds_the_budget() {
    let (memory, _) = budget();
    let grow = |expansion: &mut Expansion| (0..1000).try_for_each(|_| expansion.add(1 << 20));
    let (mut first, mut second) = (memory.expansion(), memory.expansion());
    assert_eq!(
        (grow(&mut first), grow(&mut second)),
        (Ok(()), Err(NoMemory))
    );
    assert!(memory.account().try_take(MIB).is_some());
    drop((first, second));
    let mut third = memory.expansion();
    assert_eq!(grow(&mut third), Ok(()));
    third.remove(1000 << 20);
    assert_eq!(memory.usage().used_bytes, 0);
}
