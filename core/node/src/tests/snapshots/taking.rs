//! Taking snapshots of disks in use, alone and in groups, with retries and dead holders.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all};
use hedgerow_admin::ErrorCode;
use hedgerow_protocol::{AdminReply, AdminRequest, Principal, SnapshotRequest};
use serde_json::json;

use super::{BORDER, Host, code, create, form, names, read, snapshot, try_snapshot, volumes};
use crate::tests::cluster::Cluster;

#[tokio::test(start_paused = true)]
async fn a_group_under_writes_at_other_nodes_is_of_one_instant_and_never_changes() {
    let (cluster, [n1, n2, n3]) = Cluster::of_three().await;
    let admin = n1.admin();
    for name in ["log", "data"] {
        create(&admin, name).await;
    }
    let log = Host::open(&volumes(&n2), "log").await;
    let data = Host::open(&volumes(&n3), "data").await;
    let (acknowledged, is_done) = (Cell::new(0), Cell::new(false));
    // As a database does: the log first, then the data.
    let writing = async {
        while !is_done.get() {
            let round = acknowledged.get() + 1;
            log.write(0, &[round]).await;
            data.write(BORDER, &[round]).await;
            acknowledged.set(round);
            cluster.env.sleep(Duration::from_millis(20)).await;
        }
    };
    let taking = async {
        let mut taken = Vec::new();
        for number in 0..5 {
            cluster.env.sleep(Duration::from_millis(47)).await;
            let (before, began) = (acknowledged.get(), cluster.env.now());
            let (disks, new) = (["log", "data"], json!({"name": format!("s{number}")}));
            let group = admin.create_snapshots(disks.map(Into::into).into(), form(new), None);
            let group = group.await.unwrap();
            let took = cluster.env.now().since(began);
            assert!(number == 0 || took < Duration::from_millis(50), "{took:?}");
            taken.push((before..=acknowledged.get() + 1, group));
        }
        is_done.set(true);
        taken
    };
    let ((), taken) = join(writing, taking).await;
    assert!(acknowledged.get() >= 5, "writes went on");
    log.write(0, &[255]).await;
    for (possible, group) in taken {
        let logged = read(&admin, &group[0], 0, 1).await[0];
        let stored = read(&admin, &group[1], BORDER, 1).await[0];
        assert!(possible.contains(&stored), "{stored} of {possible:?}");
        assert!([stored, stored + 1].contains(&logged), "{logged}, {stored}");
    }

    // Each coordinator reaches another holder first.
    let overlapping = [(&n2, "x"), (&n3, "y"), (&n1, "z")].map(async |(machine, name)| {
        let (disks, new) = (vec!["data".into(), "log".into()], json!({"name": name}));
        let admin = machine.admin();
        admin.create_snapshots(disks, form(new), None).await
    });
    for group in join_all(overlapping).await {
        assert_eq!(group.unwrap().len(), 2);
    }
}

#[tokio::test(start_paused = true)]
async fn a_retry_returns_its_snapshot_and_a_dead_holder_is_waited_out() {
    let (cluster, [n1, n2, n3]) = Cluster::of_three().await;
    let (here, there) = (n1.admin(), n2.admin());
    create(&here, "a").await;
    let new = || form(json!({"name": "s"}));
    let (first, second) = join(
        here.create_snapshot("a", new(), Some(7)),
        there.create_snapshot("a", new(), Some(7)),
    )
    .await;
    let first = first.unwrap();
    assert_eq!(first, second.unwrap());

    // Neither a retry nor a refusal attaches the disk.
    cluster.env.sleep(Duration::from_secs(3)).await;
    let before = here.find_disk("a").await.unwrap();
    let retried = there.create_snapshot("a", new(), Some(7)).await;
    assert_eq!(retried.unwrap(), first);
    assert_eq!(code(try_snapshot(&here, "a", "s").await), ErrorCode::Exists);
    assert_eq!(
        code(try_snapshot(&here, "a", "@").await),
        ErrorCode::Invalid
    );
    for (disks, expected) in [
        (vec!["a".into(), "a".into()], ErrorCode::Invalid),
        (vec!["a".into(), "b".into()], ErrorCode::NotFound),
        (Vec::new(), ErrorCode::Invalid),
    ] {
        let refused = here.create_snapshots(disks, form(json!({"name": "t"})), None);
        assert_eq!(code(refused.await), expected);
    }
    assert_eq!(here.find_disk("a").await.unwrap(), before);

    let without_proxy = Arc::new(n1.service());
    let request = AdminRequest::Snapshots(SnapshotRequest::Create {
        nonce: 8,
        disks: vec!["a".into()],
        name: "remote".into(),
        description: String::new(),
        keep_ms: None,
    });
    let reply = without_proxy.reply(&Principal::local(), request).await;
    assert!(matches!(reply, AdminReply::Snapshots(_)), "{reply:?}");

    let host = Host::open(&volumes(&n3), "a").await;
    host.write(0, &[9]).await;
    n3.process.kill();
    cluster.network.unlisten("n3:1");
    let orphaned = snapshot(&here, "a", "orphaned").await;
    assert_eq!(read(&there, &orphaned, 0, 2).await, [9, 0]);
    assert_eq!(names(&here, "a").await, ["s", "remote", "orphaned"]);
}
