//! The fill limit: what it holds back, and what it lets pass.

use super::*;

impl World {
    /// Gives the pool of `node` room for 100 blobs, of which other shards have `taken`.
    pub(super) fn small_pool(&mut self, node: u64, taken: u64) {
        let fill = PoolFill {
            size_bytes: 100 * BLOB,
            taken_bytes: taken * BLOB,
        };
        self.small_pools.insert(store(node), fill);
    }

    /// Settles, with time for the shard to ask for room again.
    fn settle_slowly(&mut self) {
        for _ in 0..4 {
            self.settle();
        }
    }

    fn blobs_on(&self, node: u64) -> usize {
        let blobs = inspect::contents(&self.shard).unwrap().blobs;
        let held = blobs.iter().filter(|it| it.holders.contains(&store(node)));
        held.count()
    }
}

/// Five containers of four blobs on nodes 1 to 3, and node 4, which is 80 % full.
fn nearly_full() -> World {
    let mut world = World::new(3);
    world.place(5, 4);
    world.add_node("dc1", "r1");
    world.small_pool(4, 80);
    world
}

#[test]
fn rebuilds_drains_and_policy_changes_stop_at_the_limit_and_go_on_when_it_is_raised() {
    let causes: [fn(&mut World); 3] = [
        |world| world.fail(3),
        |world| world.drain(3),
        |world| world.rules.policy.replication_factor = 4,
    ];
    for cause in causes {
        let mut world = nearly_full();
        cause(&mut world);
        world.settle_slowly();
        assert_eq!(world.blobs_on(4), 8, "a third container would make 92 %");
        let report = world.report();
        assert_eq!(
            (report.blocked_containers, report.waiting_for_room_bytes()),
            (3, 12 * BLOB)
        );
        let reason = report.blocked_reason.unwrap();
        assert!(reason.contains("rebuild-fill-limit (90%)"), "{reason}");

        world.state.settings.settings.set_fill_limit(100);
        world.settle_slowly();
        assert_eq!(world.blobs_on(4), 20);
        assert_eq!(world.report().waiting_for_room_bytes(), 0);
    }
}

#[test]
fn fills_under_way_count_against_the_room() {
    let mut world = nearly_full();
    world.fail(3);
    let begun: usize = (0..10).map(|_| world.reconcile().len()).sum();
    assert_eq!((begun, world.blobs_on(4)), (2, 0));
}

#[test]
fn a_shard_that_waits_for_room_asks_for_it_again() {
    let mut world = nearly_full();
    world.fail(3);
    world.settle_slowly();
    let walk = world.walk(false);
    assert!(world.claims.due_at(walk.waits_for_room).is_some());

    world.small_pool(4, 10);
    world.settle_slowly();
    assert_eq!(world.live_copies(), [3; 20]);
    let walk = world.walk(false);
    assert_eq!(world.claims.due_at(walk.waits_for_room), None);
}

#[test]
fn a_move_that_has_begun_finishes() {
    let mut world = nearly_full();
    world.fail(3);
    world.reconcile();
    world.small_pool(4, 91);
    world.settle_slowly();
    assert_eq!(world.blobs_on(4), 8);
}

#[test]
fn a_pool_with_room_is_taken_instead() {
    let mut world = nearly_full();
    world.small_pool(4, 89);
    world.add_node("dc1", "r1");
    world.fail(3);
    world.settle_slowly();
    assert_eq!((world.blobs_on(4), world.blobs_on(5)), (0, 20));
}

#[test]
fn a_last_copy_passes_the_limit_for_one_more_copy() {
    let mut world = nearly_full();
    world.add_node("dc1", "r1");
    world.small_pool(4, 88);
    world.small_pool(5, 88);
    world.fail(2);
    world.fail(3);
    world.settle_slowly();
    assert_eq!(world.live_copies(), [2; 20]);
}

#[test]
fn a_single_copy_that_has_lost_nothing_keeps_to_the_limit() {
    let mut world = World::new(1);
    world.rules.policy.replication_factor = 1;
    world.place(1, 4);
    world.add_node("dc1", "r1");
    world.small_pool(2, 88);
    world.drain(1);
    world.settle_slowly();
    assert_eq!(world.members(0), "1");
    assert_eq!(world.report().waiting_for_room_bytes(), 4 * BLOB);
}

#[test]
fn a_member_returns_to_a_pool_above_the_limit() {
    let mut world = three_and(1);
    world.fail(3);
    world.reconcile();
    assert_eq!(world.members(0), "1 2 (3) 4+");
    world.small_pool(3, 95);
    world.revive(3);
    world.reconcile();
    assert_eq!(world.writable(0), [1, 2, 3]);
}

#[test]
fn a_change_of_residence_says_how_much_room_it_needs() {
    let mut world = three_and(0);
    for node in 1..=3 {
        let flash = StoreId(node * 10 + 1);
        world.add_store(node, flash, Residence::Flash);
        let fill = PoolFill {
            size_bytes: 100 * BLOB,
            taken_bytes: 88 * BLOB,
        };
        world.small_pools.insert(flash, fill);
    }
    world.rules.policy.residence = Residence::Flash;
    world.settle_slowly();
    assert_eq!(world.copied, 0);
    assert_eq!(world.report().waiting_for_room_bytes(), 9 * BLOB);
}
