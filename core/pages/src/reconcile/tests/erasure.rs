//! Companions: their healing, their health, and the jobs that fill them.

use hedgerow_env::{ClusterTime, Scheme, WallTime};
use hedgerow_protocol::{CodingJob, Erasure, LEVEL_ERASURE, PlacementRule};

use super::*;
use crate::placement::{Protection, stripes};
use crate::shard::coding::CodingPlan;

const SCHEME: Scheme = Scheme::FourPlusTwo;

fn companion() -> ContainerId {
    container(0).companion(SCHEME)
}

impl World {
    /// A node in each of `racks`, and a companion with `blobs`.
    fn coded(racks: &str, blobs: usize) -> Self {
        let mut world = Self::at_level(0, LEVEL_ERASURE);
        for rack in racks.chars() {
            world.add_node("dc1", &rack.to_string());
        }
        world.rules.erasure = Some(Erasure::new(SCHEME, 60));
        world.rules.policy.placement = PlacementRule::RackAware;
        let members = stripes::place(companion(), SCHEME, &world.stores(), &world.rules, &[]);
        world.apply(ShardCommand::Place {
            container: companion(),
            generation: Generation(1),
            epoch: PlacementEpoch(1),
            members: members.unwrap(),
            layout: Layout::coded(0..6),
            write_quorum: 6,
            lost: Vec::new(),
        });
        (0..blobs).for_each(|_| world.write_to(companion(), &world.stripe()));
        world
    }

    /// The node of each position.
    fn stripe(&self) -> Vec<u64> {
        let placement = query::placement(&self.shard, companion()).unwrap().unwrap();
        let mut members = Vec::from_iter(placement.writable());
        members.sort_by_key(|it| placement.position_of(it.store));
        members.iter().map(|it| it.node.0).collect()
    }

    /// The job at this time, after which the AGE commands are applied.
    fn job_at(&mut self, seconds: u64) -> Option<CodingJob> {
        let mut policies = Policies::default();
        policies.add(DISK, &self.rules, None);
        let time = ClusterTime::of(WallTime(seconds * 1000), self.now, Some(&[]));
        let plan = CodingPlan {
            policies: Arc::new(policies),
            stores: self.stores(),
            time,
            fill_limit_percent: 90,
            damaged: std::collections::BTreeSet::new(),
        };
        let (mut page, ages) = plan.page(&self.shard, None).unwrap();
        ages.into_iter().for_each(|age| drop(self.apply(age)));
        page.jobs.pop()
    }
}

#[test]
fn health_counts_fragments() {
    let mut world = World::coded("aaaaaa", 1);
    for (down, unavailable) in [(1, 0), (2, 0), (3, 4 * BLOB)] {
        let is_needed = world.walk(true).stores[&store(down)].last_copy_containers == 1;
        assert_eq!(is_needed, unavailable > 0);
        world.down(down);
        let report = world.report();
        assert_eq!(
            (report.stored_bytes, report.stalled_containers),
            (4 * BLOB, 0)
        );
        assert_eq!(
            (report.under_replicated_bytes, report.unavailable_bytes),
            (down * BLOB, unavailable)
        );
        assert!(report.coded().unwrap().obstacle.is_some());
    }
}

#[test]
fn one_spare_heals_one_of_two_lost_positions_and_a_returning_node_the_other() {
    let mut world = World::coded("aaaaaaa", 3);
    let before = world.stripe();
    world.fail(before[1]);
    world.fail(before[4]);
    world.settle();
    assert_eq!(world.report().under_replicated_bytes, 3 * BLOB);
    let reason = world.report().blocked_reason.unwrap();
    assert_eq!(reason, "6 fragments need 6 nodes; 5 are up");
    // The replaced node first drops its former fragments, and then takes the other position.
    let (healed, other) = if world.stripe()[1] == before[1] {
        (4, 1)
    } else {
        (1, 4)
    };
    world.revive(before[healed]);
    world.settle();
    assert_eq!((world.stripe()[other], world.copied), (before[healed], 6));
    assert_eq!(world.report().under_replicated_bytes, 0);
}

#[test]
fn only_a_failure_puts_more_fragments_into_a_rack_than_may_be_lost() {
    let mut world = World::coded("aabbccc", 1);
    let before = world.stripe();
    world.drain(1);
    world.settle();
    assert_eq!(
        (world.stripe(), world.report().blocked_containers),
        (before, 1)
    );
    world.fail(1);
    world.settle();
    assert_eq!(world.report().under_replicated_bytes, 0);
    assert!(
        world
            .report()
            .blocked_reason
            .unwrap()
            .contains("more fragments")
    );
    world.add_node("dc1", "a");
    world.settle();
    assert_eq!(world.report().blocked_containers, 0);
}

#[test]
fn an_empty_companion_that_is_not_wanted_loses_its_members() {
    let mut world = World::coded("abcdef", 0);
    assert_eq!(world.settle(), 0);
    world.rules.erasure = None;
    world.settle();
    assert!(world.stripe().is_empty() && world.walk(true).stores.is_empty());
}

#[test]
fn copies_are_coded_once_they_are_cold_and_every_member_is_up() {
    let mut world = World::coded("abcdef", 0);
    world.place(1, 2);
    assert_eq!(world.report().coded().unwrap().waiting_bytes, 2 * BLOB);
    assert_eq!(
        [1000, 1059, 1059, 1060].map(|at| world.job_at(at)),
        [None; 4]
    );
    assert!(
        world
            .job_at(1060)
            .is_some_and(|it| it.takes_cold && it.target == companion())
    );
    world.down(1);
    assert_eq!(world.job_at(1061), None);
}

#[test]
fn coded_data_becomes_copies_only_where_they_fit() {
    let mut world = World::coded("abcdef", 1);
    world.place(1, 0);
    world.rules.erasure = None;
    assert_eq!(world.job_at(1000).unwrap().target, container(0));
    world.pool(store(world.writable(0)[0])).used_percent = 90;
    assert_eq!(world.job_at(1000), None);
    assert!(
        world
            .report()
            .coded()
            .unwrap()
            .obstacle
            .unwrap()
            .contains("rebuild-fill-limit")
    );
}

#[test]
fn copies_are_not_coded_onto_a_node_in_maintenance() {
    let mut world = World::coded("abcdef", 1);
    world.place(1, 2);
    let jobs = [1000, 1060, 1060].map(|at| world.job_at(at));
    assert!(jobs[2].is_some());
    world.maintain(1);
    assert_eq!(world.job_at(1061), None);
    let obstacle = world.report().coded().unwrap().obstacle.unwrap();
    assert!(obstacle.contains("maintenance"), "{obstacle}");
    world.status(1).maintenance = None;
    assert!(world.job_at(1062).is_some());
}

#[test]
fn an_empty_companion_counts_as_needed_until_it_has_left_the_nodes_in_maintenance() {
    let mut world = World::coded("abcdefgh", 0);
    let stripe = world.stripe();
    let needed = |world: &mut World| world.walk(true).stores[&store(stripe[2])].quorum_containers;
    world.maintain(stripe[0]);
    assert_eq!(needed(&mut world), 0);
    world.maintain(stripe[1]);
    assert_eq!(needed(&mut world), 1);
    world.settle();
    assert!(world.stripe().is_empty());
    let members = stripes::place(companion(), SCHEME, &world.stores(), &world.rules, &[]).unwrap();
    assert!(members.iter().all(|it| !stripe[..2].contains(&it.node.0)));
}

#[test]
fn a_held_cluster_says_why_it_converts_nothing() {
    let mut world = World::coded("abcdef", 1);
    world.rules.erasure = None;
    let report = world.report();
    let obstacle = report.coded().unwrap().obstacle;
    assert_eq!((report.leftover_bytes(), obstacle), (4 * BLOB, None));
    world.state.settings.settings.set_held(true);
    assert!(
        world
            .report()
            .coded()
            .unwrap()
            .obstacle
            .unwrap()
            .contains("held")
    );
}

/// Every flash pool is in one rack. The disk's proxy codes nothing onto three of them.
#[test]
fn a_data_centre_aware_clone_does_not_lift_the_rack_limit_of_its_parent() {
    let mut world = World::coded("aaabbcc", 0);
    for node in 1..=3 {
        world.add_store(node, StoreId(node * 10 + 1), Residence::Flash);
    }
    world.rules.policy.residence = Residence::Flash;
    let mut clone = world.rules.clone();
    clone.policy.placement = PlacementRule::DataCentreAware;
    let mut protection = Protection::new(&world.rules);
    protection.add_owner(&world.rules);
    protection.add_heir(VirtualDiskId(2), &clone);
    world.rules = protection.rules;
    assert_eq!(world.rules.policy.placement, PlacementRule::DataCentreAware);

    let placed = stripes::place(companion(), SCHEME, &world.stores(), &world.rules, &[]).unwrap();
    assert_eq!(placed.iter().filter(|it| it.node.0 <= 3).count(), 2);
    world.write_to(companion(), &world.stripe());
    world.settle();
    assert_eq!(world.stripe().iter().filter(|node| **node <= 3).count(), 2);
}

#[test]
fn fragments_pass_the_fill_limit_only_when_no_more_may_be_lost() {
    let mut world = World::coded("aaaaaa", 2);
    for _ in 0..2 {
        let node = world.add_node("dc1", "a");
        world.small_pool(node, 89);
    }
    let mut lose = |node| {
        world.fail(node);
        for _ in 0..4 {
            world.settle();
        }
        world.live_copies()
    };
    assert_eq!(lose(1), [5; 2]);
    assert_eq!(lose(2), [5; 2]);
}
