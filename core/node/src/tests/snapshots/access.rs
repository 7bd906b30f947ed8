//! Who may do what with snapshots, what the audit log shows of it, and the feature level.

use futures_util::future::join_all;
use hedgerow_admin::{AdminClient, Disk, ErrorCode, RoleName, Snapshot};
use serde_json::json;

use super::{blocks, clone, code, create, form, names, read, snapshot, try_snapshot, write};
use crate::tests::access::{audited, log_in};
use crate::tests::cluster::Cluster;

/// The errors of the requests that only look at metadata.
async fn looks(client: &AdminClient, taken: &Snapshot) -> [Option<ErrorCode>; 5] {
    let disk = &taken.disk;
    let errors = [
        client.list_snapshots(disk, true).await.err(),
        client.find_snapshot(disk, &taken.name).await.err(),
        client.disk_space(disk).await.err(),
        client.disk_family(disk).await.err(),
        client.page_changes(taken, None, 0, 1).await.err(),
    ];
    errors.map(|error| error.map(|error| error.code))
}

/// The errors of the requests that change a disk or read its data, but for a deletion.
async fn uses(client: &AdminClient, disk: &Disk, taken: &Snapshot) -> [ErrorCode; 8] {
    let of_snapshot = json!({"name": "copy", "snapshot": taken.name});
    [
        code(try_snapshot(client, &disk.name, "other").await),
        code(client.set_hold(taken, "hold", true).await),
        code(client.revert_disk(disk, taken, None).await),
        code(clone(client, &disk.name, of_snapshot).await),
        code(clone(client, &disk.name, json!({"name": "copy"})).await),
        code(client.flatten_disk(disk).await),
        code(client.read_snapshot(taken, 0, 512).await),
        code(client.write_disk(disk, 0, blocks(&[2])).await),
    ]
}

#[tokio::test(start_paused = true)]
async fn a_viewer_only_looks_and_a_tenant_reaches_only_its_own() {
    let (_cluster, [n1, _n2, _n3]) = Cluster::of_three().await;
    let admin = n1.admin();
    let acme = log_in(&n1, "acme", RoleName::Tenant).await;
    let other = log_in(&n1, "other", RoleName::Tenant).await;
    let viewer = log_in(&n1, "viewer", RoleName::Viewer).await;
    let disk = create(&acme, "a").await;
    join_all((0..4).map(|block| write(&acme, &disk, block, &[1]))).await;
    let taken = snapshot(&acme, "a", "s").await;
    acme.read_snapshot(&taken, 1, 512).await.unwrap_err();
    for block in 0..4 {
        assert_eq!(read(&acme, &taken, block, 1).await, [1]);
    }
    let own = clone(&acme, "a", json!({"name": "own"})).await.unwrap();
    assert_eq!(own.tenant.as_deref(), Some("acme"));
    assert_eq!(own.parent.unwrap().disk, "a");
    let expected = [
        "disk.create a done",
        "disk.write a done",
        "snapshot.create a done",
        "snapshot.read a refused",
        "snapshot.read a done",
        "disk.clone own done",
    ];
    let expected = expected.map(|entry| format!("token:acme {entry}"));
    // The first entry is the creation of its token.
    assert_eq!(audited(&acme).await[1..], expected);
    let gift = json!({"name": "gift", "snapshot": "s", "tenant": "other", "keep_access": true});
    let refused = clone(&acme, "a", gift.clone()).await;
    assert_eq!(code(refused), ErrorCode::Forbidden);

    assert_eq!(looks(&viewer, &taken).await, [None; 5]);
    let refused = uses(&viewer, &disk, &taken).await;
    assert_eq!(refused, [ErrorCode::Forbidden; 8]);
    let refused = viewer.delete_snapshot(&taken, true).await;
    assert_eq!(code(refused), ErrorCode::Forbidden);

    assert_eq!(looks(&other, &taken).await, [Some(ErrorCode::NotFound); 5]);
    assert_eq!(uses(&other, &disk, &taken).await, [ErrorCode::NotFound; 8]);
    other.delete_snapshot(&taken, true).await.ok();
    let (seen, hourly) = (
        admin.show_disk("a").await.unwrap(),
        json!({"every_seconds": 3600, "keep_seconds": 3600}),
    );
    let refused = other.set_schedule(&seen, form(hourly)).await;
    assert_eq!(code(refused), ErrorCode::NotFound);
    assert_eq!(names(&acme, "a").await, ["s"]);

    clone(&admin, "a", gift).await.unwrap();
    let [member] = &other.disk_family("gift").await.unwrap()[..] else {
        panic!("a family has only the tenant's disks");
    };
    let shown = other.show_disk("gift").await.unwrap();
    for parent in [member.parent.clone().unwrap(), shown.parent.unwrap()] {
        assert_eq!([parent.disk, parent.snapshot], ["", ""]);
    }
    assert_eq!(acme.disk_family("a").await.unwrap().len(), 2);
}
