//! Several disks in a node: each holds what lies below its directory, and fails by itself.

use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::{DiskError, Env, OpenMode};
use hedgerow_sim::world::{
    Crash, DiskArea, DiskFaults, DiskIndex, FaultAction, FaultNumber, NodeIndex, NodeSpec,
    Survival, World,
};

use crate::check;

/// The one that is mounted at `data`.
const DATA: DiskIndex = DiskIndex(1);

async fn write(env: &Env, path: &str, byte: u8) -> Result<(), DiskError> {
    let file = env.disk().open(path, OpenMode::Create).await?;
    let parts = vec![Bytes::from(vec![byte; 4_096])];
    file.write_at(0, parts).await?;
    file.sync().await?;
    let directory = path.rsplit_once('/').map_or("", |(directory, _)| directory);
    env.disk().sync_directory(directory).await
}

async fn first_byte(env: &Env, path: &str) -> Result<u8, DiskError> {
    let file = env.disk().open(path, OpenMode::Existing).await?;
    Ok(file.read_at(0, 1).await?[0])
}

/// A node with a second disk, and a file on each.
async fn start(world: &World) -> (NodeIndex, Env) {
    let spec = NodeSpec::new("a", "rack", "dc").with_disks_at(vec!["data".to_owned()]);
    let a = world.add_node(spec);
    let env = world.start_idle(a);
    for (path, byte) in [("own/f", 1), ("data/f", 2), ("database", 3)] {
        write(&env, path, byte).await.expect("both disks work");
    }
    (a, env)
}

fn on_data(op: FaultAction) -> FaultAction {
    FaultAction::OnDisk(DATA, Box::new(op))
}

#[test]
fn two_disks_of_a_node_fail_apart() {
    check(1, |world| async move {
        let (a, env) = start(&world).await;
        let lost = DiskFaults {
            lost: true,
            ..DiskFaults::default()
        };
        let dies = on_data(FaultAction::Disk(a, lost));
        let number = FaultNumber(1);
        assert!(world.apply(&FaultAction::Begin(number, Box::new(dies))));
        assert!(first_byte(&env, "data/f").await.is_err());
        assert!(write(&env, "data/g", 4).await.is_err());
        assert_eq!(first_byte(&env, "own/f").await, Ok(1));
        assert_eq!(write(&env, "database", 5).await, Ok(()), "not below data");
        assert!(world.disk_failed(a.disk(DATA)) && !world.disk_failed(a.disk(DiskIndex(0))));
        assert!(world.apply(&FaultAction::End(number)));
        assert_eq!(first_byte(&env, "data/f").await, Ok(2));
        // What names no disk strikes both.
        world.set_disk_faults(a, lost);
        assert!(
            first_byte(&env, "own/f").await.is_err() && write(&env, "data/g", 4).await.is_err()
        );
    });
}

#[test]
fn a_stuck_disk_holds_nobody_else_up() {
    check(2, |world| async move {
        let (a, env) = start(&world).await;
        let stuck = DiskFaults {
            stuck: true,
            ..DiskFaults::default()
        };
        world.set_disk_faults(a.disk(DATA), stuck);
        let second = Duration::from_secs(1);
        assert!(
            env.timeout(second, first_byte(&env, "data/f"))
                .await
                .is_err()
        );
        assert_eq!(
            env.timeout(second, first_byte(&env, "own/f")).await,
            Ok(Ok(1))
        );
    });
}

#[test]
fn two_hangs_are_one_only_if_both_hold_the_same_call() {
    check(2, |world| async move {
        let (a, env) = start(&world).await;
        let file = env.disk().open("data/f", OpenMode::Existing).await.unwrap();
        let hang = |stuck| {
            let sound = DiskFaults::default();
            world.set_disk_faults(a.disk(DATA), DiskFaults { stuck, ..sound });
        };
        let hung_s = || world.disk_hung(a.disk(DATA)).as_secs();
        let time = Duration::from_millis(5_100);
        hang(true);
        let (mut one, mut other) = (file.read_at(0, 1), file.read_at(0, 1));
        assert!(env.timeout(time, &mut one).await.is_err());
        assert!(env.timeout(time, &mut other).await.is_err());
        hang(false);
        one.await.unwrap();
        hang(true);
        assert!(env.timeout(time, &mut other).await.is_err());
        assert_eq!(hung_s(), 15, "one got through, the other did not");
        hang(false);
        other.await.unwrap();
        hang(true);
        assert!(env.timeout(time, file.read_at(0, 1)).await.is_err());
        assert_eq!(hung_s(), 15, "this is another hang");
    });
}

#[test]
fn a_disk_is_replaced_alone_and_power_fails_for_all() {
    check(3, |world| async move {
        let (a, env) = start(&world).await;
        assert!(
            !world.apply(&on_data(FaultAction::WipeDisk(a))),
            "the node is up"
        );
        let nothing = DiskFaults {
            survival: Some(Survival::Nothing),
            ..DiskFaults::default()
        };
        world.set_disk_faults(a, nothing);
        for path in ["own/late", "data/late"] {
            let opened = env.disk().open(path, OpenMode::Create).await;
            drop(opened.expect("both disks work"));
        }
        world.crash(a, Crash::POWER);
        let env = world.restart(a);
        for path in ["own/late", "data/late"] {
            assert!(
                first_byte(&env, path).await.is_err(),
                "its name was never synced"
            );
        }
        assert_eq!(first_byte(&env, "data/f").await, Ok(2));
        world.crash(a, Crash::KILL);
        assert!(world.apply(&on_data(FaultAction::WipeDisk(a))));
        let env = world.restart(a);
        assert_eq!(env.disk().list("data").await, Ok(Vec::new()));
        assert_eq!(first_byte(&env, "own/f").await, Ok(1));
        let everything = DiskArea::Everything;
        assert!(
            !world.rot_somewhere(a.disk(DATA), everything, 1),
            "it is empty"
        );
        assert!(world.rot_somewhere(a, everything, 1), "the other is not");
    });
}

#[test]
fn no_file_moves_from_disk_to_disk_by_its_name() {
    check(4, |world| async move {
        let (_, env) = start(&world).await;
        assert!(env.disk().rename("own/f", "data/moved").await.is_err());
        assert_eq!(env.disk().rename("data/f", "data/moved").await, Ok(()));
        assert_eq!(first_byte(&env, "data/moved").await, Ok(2));
    });
}
