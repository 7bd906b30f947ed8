//! The sums of a walk.

use hedgerow_env::MapEpoch;
use hedgerow_protocol::{Maintenance, ShardRange};

use super::super::Progress;
use super::*;

#[test]
fn dead_holders_are_not_copies() {
    let mut world = three_and(0);
    for holders in [[1, 2], [2, 3], [1, 3]] {
        world.write(0, &holders);
    }
    let sums = |world: &mut World| {
        let report = world.report();
        let blobs = [report.under_replicated_bytes, report.unavailable_bytes].map(|b| b / BLOB);
        (blobs, report.stalled_containers)
    };
    assert_eq!(sums(&mut world), ([3, 0], 0));
    world.down(3);
    assert_eq!(sums(&mut world), ([8, 0], 0));
    world.down(2);
    assert_eq!(sums(&mut world), ([13, 1], 1));
    let holding = &world.walk(true).stores[&store(2)];
    assert_eq!(
        (holding.stored_bytes, holding.last_copy_containers),
        (5 * BLOB, 1)
    );
}

#[test]
fn a_closed_write_log_without_a_quorum_stalls_nothing() {
    let mut world = World::new(3);
    world.apply(ShardCommand::Place {
        container: container(hedgerow_protocol::LOG_INDEX.0),
        generation: Generation(1),
        epoch: PlacementEpoch(1),
        members: (place_among(container(0), &world.stores(), &world.rules, 3).unwrap()).members,
        layout: Layout::Replicated { copies: 3 },
        write_quorum: 2,
        lost: Vec::new(),
    });
    world.down(2);
    world.down(3);
    let report = world.report();
    assert_eq!((report.containers, report.stalled_containers), (1, 0));
}

#[test]
fn a_node_in_maintenance_is_not_counted_on_when_another_is_to_stop() {
    let mut world = three_and(0);
    let risks = |world: &mut World| {
        let holding = &world.walk(true).stores[&store(1)];
        (holding.quorum_containers, holding.last_copy_containers)
    };
    assert_eq!(risks(&mut world), (0, 0));
    world.status(2).maintenance = Some(Maintenance::default());
    assert_eq!(risks(&mut world), (1, 0));
    world.down(3);
    assert_eq!(risks(&mut world), (1, 1));
}

#[test]
fn containers_that_a_split_hands_over_are_counted_until_the_table_shows_their_shard() {
    let mut world = World::new(4);
    world.place(40, 1);
    let (stays, range) = ShardRange::default().halves();
    let (to, epoch) = (GroupId(2), MapEpoch(2));
    world.apply(ShardCommand::Split { to, range, epoch });
    world.fail(1);
    let stays = |index: u32| stays.contains(FamilyId(1), ContainerIndex(index));
    assert!(world.reconcile().into_iter().all(stays));
    assert_eq!(world.report().containers, 40);
    world.shards.insert(to);
    let own = (0..40).filter(|index| stays(*index)).count();
    assert_eq!(world.report().containers, own as u64);
}

#[test]
fn a_walk_of_several_steps_counts_each_container_once() {
    let mut world = World::new(3);
    world.place(1100, 0);
    assert_eq!(world.report().containers, 1100);
}

#[test]
fn progress_shows_what_is_done_what_is_left_and_the_rate() {
    let mut world = three_and(1);
    let mut progress = Progress::default();
    world.fail(3);
    let mut look = |world: &mut World| {
        world.reconcile();
        let work = world.walk(true).work;
        let activities = progress.update(world.now, &work);
        let sums = activities
            .iter()
            .map(|one| [one.done_bytes, one.left_bytes, one.bytes_per_second]);
        sums.collect::<Vec<_>>()
    };
    assert_eq!(look(&mut world), [[0, 3 * BLOB, 0]]);
    world.catch_up(store(4), 2);
    assert_eq!(look(&mut world), [[2 * BLOB, BLOB, 2 * BLOB]]);
    world.catch_up(store(4), 1);
    assert!(look(&mut world).is_empty());
}

#[test]
fn a_write_needs_the_second_rack_until_its_node_is_removed() {
    let mut world = World::new(2);
    world.add_node("dc1", "r2");
    world.rules.policy.placement = PlacementRule::RackAware;
    world.place(1, 1);
    let needed = |world: &mut World, node| world.walk(true).stores[&store(node)].quorum_containers;
    assert_eq!([1, 3].map(|node| needed(&mut world, node)), [0, 1]);
    world.fail(3);
    assert_eq!(world.report().stalled_containers, 1);
    assert_eq!(needed(&mut world, 3), 0, "it can be removed");
    world.topology.nodes.pop();
    assert_eq!(world.report().stalled_containers, 0);
}

#[test]
fn the_only_member_in_a_rack_is_not_needed_while_a_spare_can_replace_it() {
    let mut world = World::new(2);
    world.add_node("dc1", "r2");
    world.rules.policy.placement = PlacementRule::RackAware;
    world.place(1, 1);
    let needed = |world: &mut World| world.walk(true).stores[&store(3)].quorum_containers;
    world.add_node("dc1", "r2");
    assert_eq!(needed(&mut world), 0);
    world.status(4).maintenance = Some(Maintenance::default());
    assert_eq!(needed(&mut world), 1);
    world.status(4).maintenance = None;
    world.down(4);
    assert_eq!(needed(&mut world), 1);
}

#[test]
fn only_recent_copies_of_members_that_are_up_are_in_flight() {
    let mut world = three_and(0);
    let before = world.index;
    world.write(0, &[1, 2]);
    let in_flight = |world: &mut World, horizon| {
        let mut walk = world.walk(true);
        crate::shard::survey::count_in_flight(&world.shard, horizon, &mut walk).unwrap();
        let disks = walk.disks.values();
        disks.map(|disk| disk.in_flight_bytes).sum::<u64>()
    };
    assert_eq!(in_flight(&mut world, before), BLOB);
    let now = world.index;
    assert_eq!(
        in_flight(&mut world, now),
        0,
        "it has been lacking too long"
    );
    world.down(3);
    assert_eq!(in_flight(&mut world, before), 0);
}
