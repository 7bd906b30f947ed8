//! Starts of a node whose pools are empty, missing or replaced.

use std::sync::Arc;

use hedgerow_disk::testing::{ProcessDisk, World};
use hedgerow_env::ClusterId;

use super::*;
use crate::marker::{MARKER_FILE, MARKER_OF_JOINED};
use crate::stores::Stores;
use crate::tests::config;

const MOUNTED: [Option<&str>; 2] = [Some("/mnt/a"), Some("/mnt/b")];

/// A node's disk and what its configuration says of seeds.
struct Machine {
    world: World,
    has_other_seeds: bool,
}

/// What a start came to: how many pools are open, and why the node would not found a cluster.
type Started = Result<(usize, Option<String>), String>;

impl Machine {
    /// One with two pools, each on a mount of its own, that has been in a cluster.
    fn member(has_other_seeds: bool) -> Self {
        let world = World::new(1);
        let machine = Self {
            world,
            has_other_seeds,
        };
        assert_eq!(machine.start(MOUNTED, true), Ok((2, None)));
        machine
    }

    fn start(&self, mounts: [Option<&'static str>; 2], enters: bool) -> Started {
        self.world.power_cut();
        let (disk, env) = ProcessDisk::above(&self.world.env());
        disk.mount("pool-0", mounts[0]);
        disk.mount("pool-1", mounts[1]);
        disk.grant_one_in(2);
        let mut config = config();
        config
            .seeds
            .extend(self.has_other_seeds.then(|| "other:1".to_owned()));
        self.world.run(async move {
            let opened = Stores::open(&env, &config).await;
            let stores = Arc::new(opened.map_err(|error| error.to_string())?.0);
            if enters {
                stores.enter(ClusterId(7), Vec::new()).await.unwrap();
                stores.record_membership(ClusterId(7)).await;
            }
            Ok((stores.all().len(), stores.why_not_founding()))
        })
    }

    fn remove(&self, prefix: &str) {
        let (env, paths) = (self.world.env(), self.world.disk().paths(prefix));
        self.world.run(async move {
            for path in paths {
                env.disk().remove(&path).await.unwrap();
                let directory = path.rsplit_once('/').map_or("", |(above, _)| above);
                env.disk().sync_directory(directory).await.unwrap();
            }
        });
    }

    fn is_empty(&self, pool: &str) -> bool {
        self.world.disk().paths(pool).is_empty()
    }

    fn log(&self) -> String {
        self.world.events().join("\n")
    }
}

#[test]
fn the_only_seed_founds_no_second_cluster_until_the_marker_is_removed() {
    let machine = Machine::member(false);
    machine.remove("pool-");
    let refusal = machine.start(MOUNTED, false).unwrap_err();
    assert!(refusal.contains("pool pool-0 is empty"), "{refusal}");
    assert!(refusal.contains(&ClusterId(7).to_string()), "{refusal}");
    machine.world.disk().rot(MARKER_FILE, 0, 4);
    let refusal = machine.start(MOUNTED, false).unwrap_err();
    assert!(refusal.contains("has been in a cluster"), "{refusal}");
    assert!(machine.is_empty("pool-"));
    machine.remove(MARKER_FILE);
    assert_eq!(machine.start(MOUNTED, false), Ok((2, None)));
}

#[test]
fn a_node_with_replaced_disks_may_rejoin_but_not_found_even_after_a_restart() {
    let machine = Machine::member(true);
    machine.remove("pool-");
    for _ in 0..2 {
        let (_, why_not) = machine.start(MOUNTED, false).unwrap();
        assert!(why_not.unwrap().contains("will not found"));
    }
    assert!(machine.log().contains("pool pool-0 is empty, but held"));
    assert_eq!(machine.start(MOUNTED, true), Ok((2, None)));
}

#[test]
fn a_node_that_has_joined_founds_nothing_even_as_its_own_only_seed() {
    let machine = Machine {
        world: World::new(1),
        has_other_seeds: false,
    };
    assert_eq!(machine.start(MOUNTED, false), Ok((2, None)));
    let (env, joined) = (machine.world.env(), serde_json::from_str(MARKER_OF_JOINED));
    let joined: Marker = joined.unwrap();
    (machine.world).run(async move { joined.write(&env).await.unwrap() });
    let (_, why_not) = machine.start(MOUNTED, false).unwrap();
    assert!(why_not.unwrap().contains("list running nodes in `seeds`"));
    assert_eq!(machine.start(MOUNTED, true), Ok((2, None)));
}

#[test]
fn nothing_is_written_into_the_mount_point_of_a_first_pool() {
    let machine = Machine::member(true);
    machine.remove("pool-0");
    for (mount, said) in [
        (Some("/"), "\"/mnt/a\", which held it, is not mounted"),
        (None, "link leads nowhere"),
    ] {
        let refusal = machine.start([mount, MOUNTED[1]], false).unwrap_err();
        assert!(refusal.contains(said), "{refusal}");
        assert!(machine.is_empty("pool-0"));
    }
    // Nothing says any more where it was mounted.
    machine.remove(MARKER_FILE);
    let refusal = machine.start(MOUNTED, false).unwrap_err();
    assert!(refusal.contains("pool pool-1 holds a store"), "{refusal}");
    assert!(machine.is_empty("pool-0"));
}

#[test]
fn a_replaced_first_pool_takes_over_the_pools_of_its_predecessor_and_no_others() {
    type Change = fn(&mut Marker);
    let changes: [(Change, bool); 4] = [
        (|_| {}, true),
        (|marker| *marker = Marker::default(), true),
        (|marker| marker.pool_owner = Some("5".into()), false),
        (
            |marker| (marker.pool_owner, marker.cluster) = (None, ClusterId(8).to_string()),
            false,
        ),
    ];
    for (change, is_taken) in changes {
        let machine = Machine::member(true);
        let env = machine.world.env();
        machine.world.run(async move {
            let mut marker = Marker::read(&env).await.unwrap().unwrap();
            change(&mut marker);
            marker.write(&env).await.unwrap();
        });
        // Also the successor's successor.
        for _ in 0..2 {
            machine.remove("pool-0");
            let (pools, obstacle) = machine.start(MOUNTED, false).unwrap();
            // Another's pool is left out, and does not stop the node.
            assert_eq!(
                (pools, obstacle.is_none()),
                (1 + usize::from(is_taken), is_taken)
            );
            assert_eq!(machine.log().contains("belongs to"), !is_taken);
        }
    }
}

#[test]
fn a_pool_that_is_absent_while_the_first_is_replaced_is_taken_over_later() {
    let machine = Machine::member(true);
    machine.remove("pool-0");
    let disk = machine.world.disk();
    let superblock = disk.content("pool-1/superblock");
    machine.remove("pool-1/superblock");
    assert_eq!(machine.start([MOUNTED[0], None], true), Ok((1, None)));
    let env = machine.world.env();
    machine.world.run(async move {
        let mode = hedgerow_env::OpenMode::Create;
        let file = env.disk().open("pool-1/superblock", mode).await.unwrap();
        file.write_at(0, vec![superblock.into()]).await.unwrap();
        file.sync().await.unwrap();
        env.disk().sync_directory("pool-1").await.unwrap();
    });
    assert_eq!(machine.start(MOUNTED, false), Ok((2, None)));
}

#[test]
fn a_data_pool_is_left_out_while_its_mount_is_missing_and_replaced_once_it_is_there() {
    let machine = Machine::member(false);
    machine.remove("pool-1");
    for _ in 0..2 {
        assert_eq!(machine.start([MOUNTED[0], Some("/")], true), Ok((1, None)));
        assert!(machine.is_empty("pool-1"));
    }
    assert!(machine.log().contains("\"/mnt/b\", which held it"));
    let elsewhere = [MOUNTED[0], Some("/mnt/new")];
    assert_eq!(machine.start(elsewhere, true), Ok((2, None)));
    assert!(machine.log().contains("pool pool-1 is empty, but held"));
}

/// As in a data directory of a release that wrote none.
#[test]
fn a_member_without_a_marker_gets_one_when_it_opens_its_pools() {
    let machine = Machine::member(false);
    machine.remove(MARKER_FILE);
    assert_eq!(machine.start(MOUNTED, false), Ok((2, None)));
    machine.remove("pool-");
    assert!(machine.start(MOUNTED, false).is_err());
}
