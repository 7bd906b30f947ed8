//! Where members may stand, and that production's choice is never called wrong.

use hedgerow_env::{ContainerIndex, FamilyId, Generation, PlacementEpoch, Random, VirtualDiskId};
use hedgerow_pages::placement::{place_new, substitute};
use hedgerow_protocol::{Layout, MemberState, Roles, StoreRecord};

use super::*;

fn policy(copies: u8, placement: PlacementRule, residence: Residence) -> Policy {
    Policy {
        replication_factor: copies,
        placement,
        residence,
        ..Policy::default()
    }
}

fn placement(members: Vec<PlacementMember>) -> Placement {
    Placement {
        epoch: PlacementEpoch(1),
        generation: Generation(1),
        members,
        layout: Layout::Replicated { copies: 1 },
        write_quorum: 1,
    }
}

/// A node with a store for each of `kinds`, numbered by tens.
fn record(id: u64, data_centre: u64, rack: u64, kinds: &[Residence]) -> NodeRecord {
    let store = |(number, residence): (u64, &Residence)| StoreRecord {
        store: StoreId(id * 10 + number),
        capacity_bytes: 1 << 30,
        residence: *residence,
        system: number == 0,
    };
    NodeRecord {
        node: NodeId(id),
        name: String::new(),
        address: String::new(),
        roles: Roles::ALL,
        location: Location {
            data_centre: data_centre.to_string(),
            rack: rack.to_string(),
        },
        stores: (0..).zip(kinds).map(store).collect(),
        state: NodeState::Up,
        reason: String::new(),
    }
}

#[test]
fn members_span_what_can_be_spanned_on_the_kind_of_pools_that_is_wanted() {
    use PlacementRule::{Agnostic, DataCentreAware, RackAware};
    use Residence::{Flash, Hdd};
    // Racks 1 1 2 2 3, data centres 1 1 1 2 2.
    let places = [(1, 1), (1, 1), (1, 2), (2, 2), (2, 3)];
    let kinds: [&[Residence]; 5] = [&[Hdd], &[Hdd, Flash], &[Hdd], &[Hdd, Flash], &[Hdd]];
    let nodes = (1..).zip(places.into_iter().zip(kinds));
    let hosts = known_to(&Topology {
        index: 1,
        nodes: nodes
            .map(|(id, ((centre, rack), kinds))| record(id, centre, rack, kinds))
            .collect(),
    });
    let check = |rule, residence, stores: &[u64], is_right: bool| {
        let member = |store: &u64| PlacementMember {
            store: StoreId(*store),
            node: NodeId(store / 10),
            state: MemberState::Active,
        };
        let copies = u8::try_from(stores.len()).unwrap();
        let policy = policy(copies, rule, residence);
        let placement = placement(stores.iter().map(member).collect());
        let judged = judge(&policy, &hosts, &placement, None);
        assert_eq!(judged.is_ok(), is_right, "{rule:?} {stores:?}: {judged:?}");
    };
    check(Agnostic, Hdd, &[10, 20], true);
    check(Agnostic, Hdd, &[20, 21], false);
    check(Agnostic, Hdd, &[10, 60], false);
    check(RackAware, Hdd, &[10, 20], false);
    check(RackAware, Hdd, &[10, 30], true);
    check(RackAware, Hdd, &[10, 30, 40], true);
    check(RackAware, Hdd, &[10, 20, 30], false);
    check(DataCentreAware, Hdd, &[10, 30], false);
    check(DataCentreAware, Hdd, &[10, 40], true);
    check(DataCentreAware, Hdd, &[10, 20, 40], false);
    check(DataCentreAware, Hdd, &[10, 30, 50], true);
    check(Agnostic, Flash, &[10, 21], false);
    check(Agnostic, Flash, &[20, 41], false);
    check(Agnostic, Flash, &[21, 41], true);
    check(RackAware, Flash, &[21, 41, 50], true);
    check(RackAware, Flash, &[21, 41, 10], false);
}

#[test]
fn under_the_default_rule_a_rack_has_no_more_than_its_part_of_the_copies() {
    let nodes = (1..).zip([1, 1, 1, 2, 2, 3, 3]);
    let nodes = nodes.map(|(id, rack)| record(id, 1, rack, &[Residence::Hdd]));
    let (index, nodes) = (1, nodes.collect());
    let topology = Topology { index, nodes };
    let policy = policy(3, PlacementRule::Agnostic, Residence::Hdd);
    for (nodes, is_right) in [
        ([1, 4, 6], true),
        ([1, 2, 4], true),
        ([1, 2, 3], false),
        ([1, 4, 5], false),
    ] {
        let members = nodes.map(|node| PlacementMember {
            store: StoreId(node * 10),
            node: NodeId(node),
            state: MemberState::Active,
        });
        let judged = judge_racks(&policy, &topology, &placement(members.to_vec()));
        assert_eq!(judged.is_ok(), is_right, "{nodes:?}: {judged:?}");
    }
}

#[test]
fn what_the_placement_rules_choose_is_never_called_wrong() {
    let kinds = [Residence::Hdd, Residence::Flash];
    let rules = [
        PlacementRule::Agnostic,
        PlacementRule::RackAware,
        PlacementRule::DataCentreAware,
    ];
    for seed in 0..2_000 {
        let mut random = Random::from_seed(seed);
        let nodes = 2 + random.below(9);
        let mut node = |id| {
            let (centre, rack) = (random.below(3), random.below(4));
            let stores: Vec<Residence> = (0..=random.below(2))
                .map(|_| kinds[random.index(2)])
                .collect();
            record(id, centre, rack, &stores)
        };
        let mut topology = Topology {
            index: 1,
            nodes: (1..=nodes).map(&mut node).collect(),
        };
        let copies = 1 + u8::try_from(random.below(nodes.min(6))).unwrap();
        let policy = policy(copies, rules[random.index(3)], kinds[random.index(2)]);
        let container = ContainerId {
            family: FamilyId(seed),
            disk: VirtualDiskId(1),
            index: ContainerIndex(0),
        };
        let chosen = place_new(container, &topology, &policy).unwrap();
        let first = placement(chosen.members);
        let judged = judge(&policy, &known_to(&topology), &first, None);
        assert_eq!(judged, Ok(()), "seed {seed}: {policy:?} {topology:?}");
        assert_eq!(
            judge_racks(&policy, &topology, &first),
            Ok(()),
            "seed {seed}"
        );
        if u64::from(copies) == nodes {
            continue;
        }

        let left = first.members[0];
        let drained = usize::try_from(left.node.0 - 1).unwrap();
        topology.nodes[drained].state = NodeState::Draining;
        let replaced = substitute(container, &topology, &policy, &first, &[left.store], &[]);
        let second = placement(replaced.unwrap().members);
        let judged = judge(&policy, &known_to(&topology), &second, Some(&first));
        assert_eq!(judged, Ok(()), "seed {seed}: {policy:?} {topology:?}");
    }
}

#[test]
fn of_two_maps_only_what_differs_is_told() {
    let hosts = |ids: &[u64], rack| {
        let nodes = ids.iter();
        let nodes = nodes.map(|id| record(*id, 1, rack, &[Residence::Hdd]));
        let (index, nodes) = (1, nodes.collect());
        known_to(&Topology { index, nodes })
    };
    let present = hosts(&[1, 2, 3], 1);
    let told = |known: &Hosts| differences(known, &present, |node| format!("#{}", node.0));
    assert_eq!(told(&present), "");
    let other = told(&hosts(&[2, 3, 4], 1));
    assert_eq!(
        other,
        "#1 runs, but is not listed; #4 is listed, but does not run"
    );
    let mut moved = present.clone();
    moved.extend(hosts(&[2], 7));
    let moved = told(&moved);
    assert!(
        moved.starts_with("#2 is listed as ") && !moved.contains("; #"),
        "{moved}"
    );
}
