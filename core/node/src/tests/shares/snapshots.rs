//! Snapshots of shares: browsing, schedules, clones, flattening and reverts.

use super::*;
use crate::tests::PURGE;
use crate::tests::cluster::{A_WHILE, Cluster};

#[tokio::test(start_paused = true)]
async fn a_snapshot_is_browsed_until_it_is_deleted_and_a_schedule_takes_more() {
    let (cluster, [n1, n2, _n3]) = Cluster::of_three().await;
    let admin = n1.admin();
    create(&admin, "home").await;
    let mount = Mount::of(&n2, "home").await;
    mount.write("a", "old").await;
    mount.write("unread", "old").await;
    assert_eq!(mount.find(".snapshot/s").await, Err(FileError::NotFound));
    let taken = snapshot(&admin, "home", "s").await;
    mount.write("a", "new").await;
    mount.write("b", "new").await;
    assert_eq!(mount.read(".snapshot/s/a").await, "old");
    assert_eq!(mount.find(".snapshot/s/b").await, Err(FileError::NotFound));

    let unread = mount.find(".snapshot/s/unread").await.unwrap();
    admin.delete_snapshot(&taken, false).await.unwrap();
    cluster.env.sleep(A_MOMENT).await;
    let (files, caller) = (mount.files().await.unwrap(), Caller::default());
    let gone = files.read(&caller, unread, 0, 3).await;
    assert_eq!(gone, Err(FileError::Stale));

    let seen = admin.show_disk("home").await.unwrap();
    let schedule = form(json!({"every_seconds": 20, "keep_seconds": 3600}));
    admin.set_schedule(&seen, Some(schedule)).await.unwrap();
    cluster.env.sleep(2 * A_WHILE).await;
    let scheduled = admin.list_snapshots("home", false).await.unwrap();
    let path = format!(".snapshot/{}/b", scheduled[1].name);
    assert_eq!(mount.read(&path).await, "new");
}

#[tokio::test(start_paused = true)]
async fn a_clone_has_its_parents_files_size_and_exports_also_once_it_is_flattened() {
    let (cluster, [n1, n2, n3]) = Cluster::of_three().await;
    let admin = n1.admin();
    let exported = json!({"access": {"exports": [{"clients": "10.0.0.0/8"}]}});
    let home = try_create(&admin, "home", exported).await.unwrap();
    let parent = Mount::of(&n2, "home").await;
    parent.write("a", "old").await;
    parent.write("b", "old").await;
    snapshot(&admin, "home", "s").await;
    let clone = |spec| admin.clone_disk("home", form(spec), None);
    let small = clone(json!({"name": "copy", "size_bytes": MIB})).await;
    assert_eq!(code(small), ErrorCode::Invalid);
    let copy = clone(json!({"name": "copy", "size_bytes": 96 * MIB}));
    let copy = copy.await.unwrap();
    assert_eq!(copy.access.exports[0].clients, "10.0.0.0/8");
    let frozen = json!({"name": "frozen", "snapshot": "s", "read_only": true});
    assert_eq!(clone(frozen).await.unwrap().disk.size_bytes, 64 * MIB);

    let mount = Mount::of(&n3, "copy").await;
    mount.write("a", "own").await;
    parent.write("b", "new").await;
    assert_eq!(parent.read("a").await, "old");
    assert_eq!(mount.total_bytes().await, 96 * MIB);
    let frozen = Mount::of(&n1, "frozen").await;
    assert_eq!(frozen.read("b").await, "old");
    assert_eq!(
        frozen.write_at("a", 0, b"x").await,
        Err(FileError::ReadOnly)
    );

    admin.flatten_disk(&copy.disk).await.unwrap();
    cluster.env.sleep(3 * A_WHILE).await;
    let flat = admin.show_disk("copy").await.unwrap();
    assert_eq!(flat.parent, None);
    let frozen = admin.show_disk("frozen").await.unwrap();
    assert_eq!(frozen.attached_to, [""; 0]);
    admin.delete_disk(&frozen.disk).await.unwrap();
    admin.delete_disk_with(&home, PURGE).await.unwrap();
    cluster.env.sleep(2 * A_WHILE).await;
    assert_eq!(
        [mount.read("a").await, mount.read("b").await],
        ["own", "old"]
    );
}

#[tokio::test(start_paused = true)]
async fn a_revert_brings_back_files_and_size_once_the_share_is_not_in_use() {
    let (_cluster, [n1, n2, _n3]) = Cluster::of_three().await;
    let admin = n1.admin();
    create(&admin, "home").await;
    let mount = Mount::of(&n2, "home").await;
    mount.write("a", "old").await;
    let taken = snapshot(&admin, "home", "s").await;
    mount.write("a", "new").await;
    mount.write("b", "new").await;
    resize(&admin, "home", 128 * MIB).await.unwrap();

    let locks = mount.files().await.unwrap().keep_attached();
    assert_eq!(code(admin.revert_to(&taken, None).await), ErrorCode::InUse);
    drop(locks);
    let later = mount.find("b").await.unwrap();
    let reverted = admin.revert_to(&taken, None).await.unwrap();
    assert_eq!(reverted.disk.size_bytes, 64 * MIB);
    assert_eq!(mount.try_read("a").await, Err(FileError::Stale));
    let mount = Mount::of(&n2, "home").await;
    assert_eq!(mount.read("a").await, "old");
    assert_eq!(mount.total_bytes().await, 64 * MIB);
    mount.write("c", "newer").await;
    let files = mount.files().await.unwrap();
    assert_eq!(files.attributes(later).await, Err(FileError::Stale));
}

#[tokio::test(start_paused = true)]
async fn each_revert_makes_handles_stale_at_every_node_also_after_a_restart() {
    let (cluster, [n1, n2, n3]) = Cluster::of_three().await;
    let admin = n1.admin();
    create(&admin, "home").await;
    let mut mount = Mount::of(&n2, "home").await;
    assert_eq!(mount.root, FileHandle::root(mount.root.share));
    mount.write("log", "one").await;
    let (taken, mut handles) = (snapshot(&admin, "home", "s").await, Vec::new());
    for _ in 0..2 {
        mount.write("log", "two").await;
        handles.extend([mount.root, mount.find("log").await.unwrap()]);
        admin.revert_to(&taken, None).await.unwrap();
        mount = Mount::of(&n2, "home").await;
        assert_eq!(mount.read("log").await, "one");
    }
    let n3 = cluster.restart(3, n3).await;
    for node in [&n2, &n3] {
        let (service, caller) = (service(node), Caller::default());
        let files = service.open(mount.root.share).await.unwrap();
        for &handle in &handles {
            assert_eq!(service.share_of(handle).await, Err(FileError::Stale));
            let write = files.write(&caller, handle, 0, "six".into(), Stability::Unstable);
            assert_eq!(write.await, Err(FileError::Stale));
        }
    }
    assert_eq!(mount.read("log").await, "one");
}
