//! Tests of the rack preference, against the plain hash that feature level 24 uses.

use hedgerow_env::{ContainerIndex, FamilyId, Scheme, StoreId, VirtualDiskId};
use hedgerow_protocol::{
    ClusterState, ClusterView, LEVEL_SAFE_DEFAULTS, NodeRecord, NodeState, Policy, Residence,
    Roles, StoreRecord, Topology,
};

use super::*;
use crate::placement::{Stores, place_among, stripes};

const CONTAINERS: u32 = 3000;

/// A digit is a node with so many TiB. A space begins the next rack, a slash the next data centre.
fn topology(picture: &str) -> Topology {
    let mut topology = Topology::default();
    for (site, racks) in picture.split('/').enumerate() {
        for (rack, nodes) in racks.split(' ').enumerate() {
            for size in nodes.chars() {
                let id = topology.nodes.len() as u64 + 1;
                topology.nodes.push(NodeRecord {
                    node: NodeId(id),
                    name: format!("n{id}"),
                    address: String::new(),
                    roles: Roles::ALL,
                    location: Location {
                        data_centre: site.to_string(),
                        rack: rack.to_string(),
                    },
                    stores: vec![StoreRecord {
                        store: StoreId(id),
                        capacity_bytes: u64::from(size.to_digit(10).unwrap()) << 40,
                        residence: Residence::Hdd,
                        system: true,
                    }],
                    state: NodeState::Up,
                    reason: String::new(),
                });
            }
        }
    }
    topology
}

fn at_level(topology: Topology, feature_level: u16) -> Stores {
    let state = ClusterState {
        feature_level,
        ..ClusterState::default()
    };
    Stores::of(&ClusterView {
        topology: topology.into(),
        state: state.into(),
    })
}

fn plain(picture: &str) -> Stores {
    at_level(topology(picture), LEVEL_SAFE_DEFAULTS - 1)
}

fn racked(picture: &str) -> Stores {
    at_level(topology(picture), LEVEL_SAFE_DEFAULTS)
}

fn container(disk: u32, index: ContainerIndex) -> ContainerId {
    ContainerId {
        family: FamilyId(disk.into()),
        disk: VirtualDiskId(disk.into()),
        index,
    }
}

/// The members of the container `index` of many disks with the default policy.
fn placed_at(stores: &Stores, index: ContainerIndex) -> Vec<Vec<&Store>> {
    let rules = Rules::of_policy(&Policy::default());
    let members = (0..CONTAINERS).map(|disk| {
        let decision = place_among(container(disk, index), stores, &rules, 3).unwrap();
        Vec::from_iter((decision.members.iter()).map(|it| stores.get(it.store).unwrap()))
    });
    members.collect()
}

fn placed(stores: &Stores) -> Vec<Vec<&Store>> {
    placed_at(stores, ContainerIndex(0))
}

/// The most members that one container has in one rack.
fn most_in_a_rack(placements: &[Vec<&Store>]) -> usize {
    let counts = placements.iter().flat_map(|members| {
        (members.iter()).map(move |it| copies_around(&it.location, members.iter().copied()).1)
    });
    counts.max().unwrap()
}

/// The part of the raw capacity that is used when the first pool is full.
fn usable(stores: &Stores) -> f64 {
    let copies = placed(stores).concat();
    let fill =
        |store: &Store| real(copies.iter().filter(|it| it.id == store.id).count()) / store.weight();
    let fullest = stores.iter().map(fill).fold(0.0, f64::max);
    real(copies.len()) / stores.iter().map(Store::weight).sum::<f64>() / fullest
}

/// The part of the copies that `after` has on other stores than `before`.
fn moved(before: &Stores, after: &Stores) -> f64 {
    let pairs = placed(before).into_iter().zip(placed(after));
    let new = pairs.map(|(old, new)| new.iter().filter(|it| !old.contains(it)).count());
    real(new.sum()) / f64::from(3 * CONTAINERS)
}

#[test]
fn no_rack_gets_more_than_its_share_of_the_copies_rounded_up() {
    for (picture, most) in [
        ("111 111 111", 1),
        ("11 2 11 11", 1),
        ("111 11 11", 2),
        ("111 111", 2),
        ("1111 11", 2),
    ] {
        assert_eq!(most_in_a_rack(&placed(&racked(picture))), most, "{picture}");
        assert!(most_in_a_rack(&placed(&plain(picture))) > most, "{picture}");
    }
}

#[test]
fn uneven_racks_fill_as_far_as_without_the_preference() {
    for picture in [
        "111 11 11",
        "111111 1",
        "11111 1 1",
        "41 22 11",
        "91 111 111",
        "411 11/22 1",
    ] {
        let (before, after) = (usable(&plain(picture)), usable(&racked(picture)));
        // The margin is the noise of so few containers.
        assert!(after > before - 0.06, "{picture}: {before} became {after}");
    }
}

#[test]
fn nothing_changes_where_racks_make_no_difference() {
    for picture in ["11421", "1 1 4 2 1", "112/41/11", "1 2 4/111"] {
        let part = moved(&plain(picture), &racked(picture));
        assert!(part < EPSILON, "{picture}: {part}");
    }
}

#[test]
fn each_data_centre_keeps_its_copies() {
    let (before, after) = (plain("111 11/11 11/1"), racked("111 11/11 11/1"));
    let sites = |members: &Vec<&Store>| {
        let mut sites = Vec::from_iter(members.iter().map(|it| it.location.data_centre.clone()));
        sites.sort();
        sites
    };
    let sites = |stores: &Stores| Vec::from_iter(placed(stores).iter().map(sites));
    assert_eq!(sites(&before), sites(&after));
    assert_eq!(most_in_a_rack(&placed(&after)), 2);
}

#[test]
fn an_upgrade_or_a_new_node_moves_few_copies() {
    let ten_racks = ["1111"; 10].join(" ");
    for (picture, most) in [
        ("111 11 11", 0.2),
        ("111 111 111", 0.27),
        (ten_racks.as_str(), 0.1),
    ] {
        let (upgraded, nodes) = (racked(picture), topology(picture).nodes.len());
        let part = moved(&plain(picture), &upgraded);
        assert!(part < most, "{picture}: {part}");
        let part = moved(&upgraded, &racked(&format!("{picture}1")));
        assert!(part < 2.0 / real(nodes + 1), "{picture} and a node: {part}");
    }
}

#[test]
fn a_write_log_has_one_copy_a_rack_wherever_the_data_survives_any_rack() {
    let most = |picture| most_in_a_rack(&placed_at(&racked(picture), LOG_INDEX));
    assert_eq!(most("111 11 11"), 1);
    assert_eq!(most("111 111"), 2);
    assert_eq!(most("11111 1 1"), 3, "two nodes do not take every log");
}

#[test]
fn fragments_are_spread_too_and_no_scheme_is_refused() {
    let (scheme, rules) = (Scheme::FourPlusTwo, Rules::of_policy(&Policy::default()));
    for (picture, most) in [("1111 1111 1111", 2), ("11111 1", 5)] {
        let stores = racked(picture);
        let placements = Vec::from_iter((0..100).map(|disk| {
            let companion = container(disk, ContainerIndex(0)).companion(scheme);
            let members = stripes::place(companion, scheme, &stores, &rules, &[]).unwrap();
            Vec::from_iter(members.iter().map(|it| stores.get(it.store).unwrap()))
        }));
        assert_eq!(most_in_a_rack(&placements), most, "{picture}");
    }
}

#[test]
fn a_node_that_is_down_is_replaced_in_its_rack_and_a_rack_by_both_others() {
    for (down, most) in [(1, 1), (3, 2)] {
        let mut topology = topology("111 111 111");
        for node in &mut topology.nodes[..down] {
            node.state = NodeState::Down;
        }
        let stores = at_level(topology, LEVEL_SAFE_DEFAULTS);
        let placements = placed(&stores);
        assert!(placements.iter().flatten().all(|it| it.is_up()));
        assert_eq!(most_in_a_rack(&placements), most);
    }
}
