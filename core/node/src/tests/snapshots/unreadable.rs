//! Flattening, conversions and exports of a disk with one unit that is corrupt in every copy.

use std::time::Duration;

use futures_util::TryStreamExt as _;
use hedgerow_admin::{FlatteningState, TaskKind};
use hedgerow_env::{ContainerId, ContainerIndex};
use hedgerow_protocol::{MapTarget, RootAnswer, RootQuery, ShardReply, ShardRequest};

use super::*;
use crate::tests::cluster::{A_WHILE, Cluster};

/// The blocks of a unit.
pub(super) const UNIT: usize = 16;
pub(super) const UNIT_BYTES: u64 = UNIT as u64 * BLOCK;
/// The fill of the corrupt unit.
const BAD: u8 = 0xa5;
/// Beyond the longest pause of a conversion or a flattening.
const RETRY: Duration = Duration::from_secs(130);

/// The disk `a` begins with one blob: the corrupt unit, and half a unit of ones.
pub(super) async fn damaged() -> (Cluster, [Machine; 3], Disk) {
    let (cluster, machines) = Cluster::of_three().await;
    let admin = machines[0].admin();
    let spec =
        json!({"name": "a", "size_bytes": 1 << 20, "block_size": BLOCK, "compression": false});
    let disk = admin.provision_disk(form(spec), None).await.unwrap().disk;
    write(
        &admin,
        &disk,
        0,
        &[&[BAD; UNIT][..], &[1; UNIT / 2]].concat(),
    )
    .await;
    cluster.env.sleep(A_WHILE).await;
    for machine in &machines {
        machine.corrupt_block_of(BAD).await;
    }
    (cluster, machines, disk)
}

/// The message of the disk's alert about its jobs.
async fn stalled(admin: &AdminClient, disk: &str) -> Option<String> {
    let mut alerts = admin.status().await.unwrap().alerts.into_iter();
    let id = format!("job_stalled:{disk}");
    alerts.find(|alert| alert.id == id).map(|it| it.message)
}

/// Where the blocks behind the corrupt unit of `a` lie.
async fn intact_target(machine: &Machine) -> MapTarget {
    let groups = machine.node.groups();
    let answer = groups.root_query(RootQuery::DiskByName("a".into()), A_WHILE);
    let Ok(RootAnswer::Disk(Some(record))) = answer.await else {
        panic!("no such disk");
    };
    let container = ContainerId {
        family: record.family,
        disk: record.disk,
        index: ContainerIndex(0),
    };
    let request = ShardRequest::Lookup {
        container,
        layers: record.layers,
        first_block: 128,
        blocks: 8,
    };
    let group = groups.directory().shard_of(container).unwrap();
    match groups.shard(group, request, A_WHILE).await {
        Ok(ShardReply::View(view)) => view.extents[0].target,
        other => panic!("{other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn flattening_leaves_only_the_corrupt_unit_says_so_and_ends_after_its_overwrite() {
    let (cluster, [n1, _n2, _n3], _) = damaged().await;
    let admin = n1.admin();
    let child = clone(&admin, "a", json!({"name": "b"})).await.unwrap().disk;
    admin.flatten_disk(&child).await.unwrap();
    cluster.env.sleep(2 * A_WHILE).await;
    let space = admin.disk_space("b").await.unwrap();
    assert_eq!(space.inherited_bytes, UNIT_BYTES);
    let message = stalled(&admin, "b").await.unwrap();
    assert!(message.contains("flattening") && message.contains("hedgerow disk damage"));
    let shown = admin.show_disk("b").await.unwrap();
    assert_eq!(shown.condition.unwrap().cause, "job");
    let task = admin.newest_task(TaskKind::Flatten, "b").await.unwrap();
    assert!(task.unwrap().progress.message.contains("stalled"));

    write(&admin, &child, 0, &[2; UNIT]).await;
    cluster.env.sleep(RETRY).await;
    let shown = admin.show_disk("b").await.unwrap();
    assert_ne!(shown.flattening, FlatteningState::Running);
    assert_eq!(stalled(&admin, "b").await, None);
}

#[tokio::test(start_paused = true)]
async fn a_conversion_skips_a_corrupt_unit_says_so_and_ends_after_its_overwrite() {
    let (cluster, [n1, _n2, _n3], disk) = damaged().await;
    let (admin, coded) = (
        n1.admin(),
        json!({"erasure": "2+1", "erasure_after_seconds": 1}),
    );
    let seen = admin.show_disk("a").await.unwrap();
    admin.change_disk(&seen, form(coded)).await.unwrap();
    cluster.env.sleep(A_WHILE).await;
    let target = intact_target(&n1).await;
    assert!(matches!(target, MapTarget::Data { blob, .. } if blob.container.scheme().is_some()));
    cluster.env.sleep(2 * A_WHILE).await;
    assert_eq!(intact_target(&n1).await, target, "it is coded once");
    let waiting_bytes = async || {
        admin
            .show_disk("a")
            .await
            .unwrap()
            .coding
            .unwrap()
            .waiting_bytes
    };
    assert!(waiting_bytes().await > 0);
    assert!(stalled(&admin, "a").await.unwrap().contains("conversion"));

    write(&admin, &disk, 0, &[2; UNIT]).await;
    cluster.env.sleep(2 * RETRY).await;
    assert_eq!(
        (waiting_bytes().await, stalled(&admin, "a").await),
        (0, None)
    );
}

#[tokio::test(start_paused = true)]
async fn an_export_skips_only_a_corrupt_unit_and_only_if_no_node_may_have_it() {
    let (cluster, [n1, _n2, n3], _) = damaged().await;
    let admin = n1.admin();
    let taken = snapshot(&admin, "a", "s").await;
    let refusal = admin.read_snapshot(&taken, 0, 1 << 20).await.unwrap_err();
    assert!(refusal.message.contains("--skip-lost"), "{refusal}");
    let export = || admin.salvage_data(&taken, &[]).try_collect::<Vec<_>>();
    let [(extent, corrupt_bytes)] = &export().await.unwrap()[..] else {
        panic!("one extent");
    };
    assert_eq!(
        fills(&extent.data),
        [&[0; UNIT][..], &[1; UNIT / 2]].concat()
    );
    assert_eq!(*corrupt_bytes, UNIT_BYTES);

    cluster.kill(3, n3);
    assert_eq!(code(export().await), ErrorCode::Unavailable);
}

/// As when a backup is restored after the damage.
#[tokio::test(start_paused = true)]
async fn a_write_is_not_deduplicated_against_corrupt_data() {
    let (cluster, machines) = Cluster::of_three().await;
    let (admin, volumes) = (machines[0].admin(), volumes(&machines[0]));
    for name in ["a", "b"] {
        let spec = json!({"name": name, "size_bytes": 1 << 20, "block_size": BLOCK,
            "compression": false, "deduplication": true});
        admin.provision_disk(form(spec), None).await.unwrap();
    }
    let fills = [BAD, 1, 2, 3, 4, 5, 6, 7];
    Host::open(&volumes, "a").await.write(0, &fills).await;
    cluster.env.sleep(A_WHILE).await;
    for machine in &machines {
        machine.corrupt_block_of(BAD).await;
    }
    admin.start_scrub(None).await.unwrap();
    cluster.env.sleep(A_WHILE).await;
    Host::open(&volumes, "b").await.write(0, &fills).await;
    cluster.env.sleep(A_WHILE).await;
    let taken = snapshot(&admin, "b", "s").await;
    assert_eq!(read(&admin, &taken, 0, 8).await, fills);
}
