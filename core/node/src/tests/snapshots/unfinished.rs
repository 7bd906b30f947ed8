//! A disk whose import or restore has not finished.

use futures_util::{StreamExt as _, TryStreamExt as _};
use hedgerow_admin::DiskChange;
use hedgerow_env::WallTime;
use hedgerow_ports::OpenError;
use hedgerow_protocol::{NewSnapshots, RootCommand, SnapshotCommand};

use super::*;
use crate::tests::cluster::{A_WHILE, Cluster};

const ADVICE: &str = "the import or restore of img has not finished";

#[tokio::test(start_paused = true)]
async fn nothing_uses_a_disk_until_its_import_has_finished() {
    let (_cluster, [n1, n2, _n3]) = Cluster::of_three().await;
    let (admin, volumes) = (n1.admin(), volumes(&n2));
    let spec = json!({"name": "img", "size_bytes": 64 * BLOCK, "block_size": BLOCK});
    let creating = admin.create_incomplete_disk(form(spec), "import");
    let new = creating.await.unwrap();
    admin.fill_disk(&new.disk, 0, blocks(&[1])).await.unwrap();
    let warned = async || {
        let shown = admin.show_disk("img").await.unwrap();
        let all = [shown.warnings, admin.status().await.unwrap().warnings];
        all.map(|warnings| warnings.iter().any(|it| it.contains(ADVICE)))
    };

    let opened = volumes.catalog(|_| true).open("img", "host").await;
    assert!(matches!(opened, Err(OpenError::NotFound)));
    let refusals = [
        try_snapshot(&admin, "img", "half").await.unwrap_err(),
        (admin.create_temporary_snapshot("img", "export").await).unwrap_err(),
        (clone(&admin, "img", json!({"name": "copy"})).await).unwrap_err(),
    ];
    for refusal in refusals {
        assert!(refusal.message.contains(ADVICE), "{refusal}");
    }
    assert_eq!(warned().await, [true; 2]);

    admin.complete_disk(&new).await.unwrap();
    assert_eq!(Host::open(&volumes, "img").await.read(0, 2).await, [1, 0]);
    clone(&admin, "img", json!({"name": "copy"})).await.unwrap();
    assert_eq!(warned().await, [false; 2]);
}

#[tokio::test(start_paused = true)]
async fn no_description_cuts_the_hosts_of_a_finished_disk_off() {
    let (_cluster, [n1, _n2, _n3]) = Cluster::of_three().await;
    let admin = n1.admin();
    create(&admin, "db").await;
    let seen = admin.show_disk("db").await.unwrap();
    // A change of limits takes another request than one of the policy.
    for change in [
        json!({"description": "INCOMPLETE migration"}),
        json!({"description": "INCOMPLETE migration", "qos": {"max_iops": 100}}),
    ] {
        let changing = admin.change_disk(&seen, form::<DiskChange>(change));
        let refusal = changing.await.unwrap_err();
        assert!(refusal.message.contains("choose another"), "{refusal}");
    }
}

/// Takes the snapshot `img@half` without this release's check.
async fn snapshot_as_earlier_release(machine: &Machine) -> Snapshot {
    let (proxy, groups) = (machine.node.proxy().unwrap(), machine.node.groups());
    let held = proxy.attach("img").await.unwrap();
    // The shards have fenced every earlier writer by then.
    machine.node.env().sleep(A_WHILE).await;
    let mut listed = groups.disk_entries(Some("img"), A_WHILE).await.unwrap();
    let record = listed.entries.remove(0).record;
    let new = NewSnapshots {
        disks: vec![(record.disk, record.generation)],
        nonce: 1,
        name: "half".into(),
        owner: None,
        created: WallTime(0),
        expires: None,
        is_scheduled: false,
        description: String::new(),
    };
    let take = RootCommand::Snapshots(SnapshotCommand::Create(Box::new(new)));
    groups.root_command(take, A_WHILE).await.unwrap();
    proxy.detach(&held).await.unwrap();
    machine.admin().find_snapshot("img", "half").await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_from_the_middle_of_an_import_stays_unusable() {
    let (cluster, [n1, _n2, _n3]) = Cluster::of_three().await;
    let admin = n1.admin();
    let spec = json!({"name": "img", "size_bytes": 64 * BLOCK, "block_size": BLOCK});
    let creating = admin.create_incomplete_disk(form(spec), "import");
    let new = creating.await.unwrap();
    let half = snapshot_as_earlier_release(&n1).await;

    // Nobody would see a warning about the hold.
    admin.set_hold(&half, "audit", true).await.unwrap();
    let kept = admin.abandon_disk(&new).await.unwrap_err();
    assert!(kept.message.contains("held by audit"), "{kept}");

    admin.complete_disk(&new).await.unwrap();
    cluster.env.sleep(A_WHILE).await;
    let early = json!({"name": "early", "snapshot": "half"});
    let refusals = [
        clone(&admin, "img", early).await.unwrap_err(),
        admin.read_snapshot(&half, 0, 4096).await.unwrap_err(),
        (admin
            .read_data(&half, 0..BLOCK)
            .boxed_local()
            .try_next()
            .await)
            .unwrap_err(),
        admin.revert_to(&half, None).await.unwrap_err(),
    ];
    for refusal in refusals {
        assert!(refusal.message.contains("may lack data"), "{refusal}");
    }
}
