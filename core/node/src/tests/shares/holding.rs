//! Which node holds a share, and for how long.

use futures_util::future::join_all;
use hedgerow_namespace::files::Removal;

use super::*;
use crate::tests::cluster::{A_WHILE, Cluster};

#[tokio::test(start_paused = true)]
async fn a_share_is_attached_once_by_its_first_requests_and_released_when_idle() {
    let (cluster, [n1, n2, _n3]) = Cluster::of_three().await;
    let admin = n1.admin();
    create(&admin, "home").await;
    let mount = Mount::of(&n2, "home").await;
    assert_eq!(holders(&admin, "home").await, [""; 0]);
    let opened = join_all((0..8).map(|_| mount.files())).await;
    let verifier = mount.files().await.unwrap().verifier();
    assert!((opened.into_iter()).all(|files| files.unwrap().verifier() == verifier));
    mount.write("a", "text").await;
    assert_eq!(holders(&admin, "home").await, ["n2"]);

    cluster.env.sleep(2 * A_WHILE).await;
    let released = admin.show_disk("home").await.unwrap();
    assert_eq!(released.attached_to, [""; 0]);
    // It is settled, so nobody visits it.
    cluster.env.sleep(A_WHILE).await;
    let later = admin.find_disk("home").await.unwrap();
    assert_eq!(later, released.disk, "its generation has changed");
    assert_eq!(mount.read("a").await, "text");
    assert_ne!(mount.files().await.unwrap().verifier(), verifier);
}

#[tokio::test(start_paused = true)]
async fn a_holder_hands_a_share_over_and_lets_it_be_deleted_unless_it_is_in_use() {
    let (cluster, [n1, n2, _n3]) = Cluster::of_three().await;
    let admin = n1.admin();
    let home = create(&admin, "home").await;
    let (first, second) = (Mount::of(&n1, "home").await, Mount::of(&n2, "home").await);
    first.write("a", "first").await;
    let handle = first.find("a").await.unwrap();
    assert_eq!(second.read("a").await, "first");
    assert_eq!(second.find("a").await, Ok(handle));

    let locks = second.files().await.unwrap().keep_attached();
    cluster.env.sleep(2 * A_WHILE).await;
    let busy = first.try_read("a").await;
    assert!(matches!(busy, Err(FileError::Unavailable(_))), "{busy:?}");
    let in_use = admin.delete_disk(&home).await;
    assert_eq!(code(in_use), ErrorCode::InUse);
    drop(locks);

    second.write("a", "again").await;
    admin.delete_disk(&home).await.unwrap();
    create(&admin, "home").await;
    assert_eq!(second.try_read("a").await, Err(FileError::Stale));
    let successor = Mount::of(&n2, "home").await;
    assert_eq!(successor.try_read("a").await, Err(FileError::NotFound));
}

#[tokio::test(start_paused = true)]
async fn a_forced_deletion_ends_the_attachment() {
    let (cluster, [n1, n2, _n3]) = Cluster::of_three().await;
    let home = create(&n1.admin(), "home").await;
    let mount = Mount::of(&n2, "home").await;
    mount.write("a", "text").await;
    let files = mount.files().await.unwrap();
    let _locks = files.keep_attached();
    n1.admin()
        .delete_disk_with(&home, crate::tests::FORCE)
        .await
        .unwrap();
    cluster.env.sleep(A_WHILE).await;
    assert!(files.is_lost());
    assert_eq!(mount.try_read("a").await, Err(FileError::Stale));
}

#[tokio::test(start_paused = true)]
async fn what_a_dead_holder_left_is_freed_without_a_client_and_its_files_are_kept() {
    let (cluster, [n1, n2, _n3]) = Cluster::of_three().await;
    cluster.env.sleep(A_WHILE).await;
    let admin = n1.admin();
    create(&admin, "home").await;
    let mount = Mount::of(&n2, "home").await;
    mount.write("kept", "text").await;
    for offset in [0, 1, 2, 3].map(|piece| piece << 14) {
        mount.write_at("open", offset, &[7; 1 << 14]).await.unwrap();
    }
    let (files, caller) = (mount.files().await.unwrap(), Caller::default());
    let open = files.keep_open(mount.find("open").await.unwrap()).await;
    let removed = files.remove(&caller, mount.root, b"open", Removal::File);
    removed.await.unwrap();
    n2.process.kill();
    drop(open.unwrap());

    cluster.env.sleep(10 * A_WHILE).await;
    let shown = admin.show_disk("home").await.unwrap();
    assert_eq!((shown.used_bytes, shown.attached_to), (Some(4096), vec![]));
    assert_eq!(shown.share.unwrap().files, Some(2));
    assert_eq!(Mount::of(&n1, "home").await.read("kept").await, "text");
}

#[tokio::test(start_paused = true)]
async fn a_clean_stop_releases_a_share_and_a_lost_attachment_is_made_again() {
    let (cluster, [n1, n2, n3]) = Cluster::of_three().await;
    let admin = n1.admin();
    create(&admin, "home").await;
    Mount::of(&n3, "home").await.write("a", "first").await;
    let _n3 = cluster.restart(3, n3).await;
    assert_eq!(holders(&admin, "home").await, [""; 0]);

    let mount = Mount::of(&n2, "home").await;
    let before = mount.files().await.unwrap();
    n2.node.proxy().unwrap().attached()[0].lose("the test ends it");
    assert_eq!(mount.read("a").await, "first");
    assert!(before.is_lost());
    assert_ne!(mount.files().await.unwrap().verifier(), before.verifier());
    assert!(n2.node.release_share(mount.root.share).await);
    assert_eq!(holders(&admin, "home").await, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_full_node_passes_a_share_on_and_does_not_take_it_back() {
    use hedgerow_namespace::files::Route;
    hedgerow_env::Knob::HeldDisks.set(Some(1));
    let (mut cluster, mut nodes) = (Cluster::empty(), Vec::new());
    for number in 1..=3 {
        cluster.nfs = Some(crate::NfsConfig::new(format!("n{number}:2049")));
        nodes.push(cluster.add(number).await);
    }
    let (n1, admin) = (&nodes[0], nodes[0].admin());
    let (_, second) = (
        create(&admin, "first").await,
        create(&admin, "second").await,
    );
    let first = Mount::of(n1, "first").await;
    let _in_use = first.files().await.unwrap().keep_attached();
    let mount = Mount::of(n1, &second.name).await;
    for _ in 0..4 {
        let route = mount.service.route(mount.root.share).await.unwrap();
        assert!(matches!(route, Route::Away(_)));
        assert_ne!(holders(&admin, "second").await, ["n1"]);
        cluster.env.sleep(A_MOMENT).await;
    }
    assert_eq!(holders(&admin, "first").await, ["n1"]);
}
