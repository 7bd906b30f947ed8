//! Requests of an import or a shrink that arrive after it has ended.

use hedgerow_admin::{DiskChange, IncompleteDisk};
use hedgerow_net::VersionRange;
use hedgerow_protocol::{LEVEL_SAFE_DEFAULTS, protocol_version_of};

use super::*;
use crate::tests::cluster::{A_WHILE, Cluster};

async fn begin_import(client: &AdminClient, is_clustered: bool) -> IncompleteDisk {
    let spec = json!({"name": "img", "size_bytes": 64 * BLOCK, "block_size": BLOCK,
        "clustered": is_clustered, "description": "golden"});
    (client.create_incomplete_disk(form(spec), "import").await).unwrap()
}

async fn fill(client: &AdminClient, new: &IncompleteDisk, value: u8) -> Result<(), AdminError> {
    client.fill_disk(&new.disk, 0, blocks(&[value])).await
}

/// Reads the first block without a host.
async fn first_block(client: &AdminClient) -> Vec<u8> {
    read(client, &snapshot(client, "img", "now").await, 0, 1).await
}

#[tokio::test(start_paused = true)]
async fn a_fill_that_attaches_a_completed_disk_is_refused() {
    let (cluster, [n1, n2, n3]) = Cluster::of_three().await;
    let (stuck, admin) = (n3.admin(), n1.admin());
    let new = begin_import(&stuck, false).await;
    // `n3` now takes itself for the holder, and no longer looks the disk up.
    fill(&stuck, &new, 1).await.unwrap();
    cluster.env.sleep(A_WHILE).await;
    let completed = admin.complete_disk(&new).await.unwrap();
    assert_eq!(completed.disk.description, "golden");
    write(&n2.admin(), &completed.disk, 0, &[2]).await;
    cluster.env.sleep(A_WHILE).await;

    assert_eq!(code(fill(&stuck, &new, 1).await), ErrorCode::Changed);
    assert_eq!(first_block(&admin).await, [2]);
}

#[tokio::test(start_paused = true)]
async fn a_holder_that_outlasts_the_import_refuses_its_fills() {
    for is_clustered in [false, true] {
        // From the next level on, no host can hold an unfinished disk.
        let mut cluster = Cluster::empty();
        cluster.versions.newest = protocol_version_of(LEVEL_SAFE_DEFAULTS - 1);
        let (_cluster, [n1, n2, n3]) = cluster.with_three().await;
        let (stuck, admin) = (n3.admin(), n1.admin());
        let new = begin_import(&stuck, is_clustered).await;
        let (first, second) = (volumes(&n2), volumes(&n1));
        let mut host = Host::open(&first, "img").await;
        assert_eq!(host.read(0, 1).await, [0]);
        fill(&stuck, &new, 1).await.unwrap();
        let _other = match is_clustered {
            true => Some(std::mem::replace(
                &mut host,
                Host::open(&second, "img").await,
            )),
            false => None,
        };
        assert_eq!(host.read(0, 1).await, [1]);
        // As `disk set` and the REST API do it.
        let change = DiskChange {
            description: Some(String::new()),
            ..DiskChange::default()
        };
        let seen = admin.show_disk("img").await.unwrap();
        admin.change_disk(&seen, change).await.unwrap();
        host.write(0, &[2]).await;

        assert_eq!(code(fill(&stuck, &new, 1).await), ErrorCode::Changed);
        assert_eq!(host.read(0, 1).await, [2]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_disk_stays_incomplete_until_its_dead_holder_is_fenced() {
    let (cluster, [n1, _n2, n3]) = Cluster::of_three().await;
    let admin = n1.admin();
    let new = begin_import(&admin, false).await;
    fill(&n3.admin(), &new, 1).await.unwrap();
    cluster.kill(3, n3);
    let mut completing = Box::pin(admin.complete_disk(&new));
    while (cluster.env.timeout(A_WHILE / 50, &mut completing).await).is_err() {
        let shown = admin.with_retries(|| admin.show_disk("img")).await.unwrap();
        let is_held = shown.attached_to.iter().any(|node| node == "n3");
        assert!(!is_held || shown.disk.description.starts_with("INCOMPLETE"));
    }
    let shown = admin.show_disk("img").await.unwrap();
    assert_eq!(shown.disk.description, "golden");
    assert!(!shown.attached_to.iter().any(|node| node == "n3"));
    assert_eq!(first_block(&admin).await, [1]);
}

#[tokio::test(start_paused = true)]
async fn no_request_of_a_failed_import_reaches_its_retry() {
    let (cluster, [n1, _n2, n3]) = Cluster::of_three().await;
    let (stuck, admin) = (n3.admin(), n1.admin());
    let failed = begin_import(&stuck, false).await;
    fill(&stuck, &failed, 1).await.unwrap();
    cluster.env.sleep(A_WHILE).await;
    admin.abandon_disk(&failed).await.unwrap();
    let retry = begin_import(&admin, false).await;

    assert_eq!(code(fill(&stuck, &failed, 1).await), ErrorCode::NotFound);
    assert_eq!(
        code(stuck.complete_disk(&failed).await),
        ErrorCode::NotFound
    );
    stuck.abandon_disk(&failed).await.unwrap();
    admin.complete_disk(&retry).await.unwrap();
    assert_eq!(first_block(&admin).await, [0]);
}

#[tokio::test(start_paused = true)]
async fn an_import_works_through_an_older_node_and_with_an_older_holder() {
    let mut cluster = Cluster::empty();
    cluster.versions.newest = VersionRange::SPOKEN.oldest;
    let (mut cluster, [n1, n2, _n3]) = cluster.with_three().await;
    cluster.versions = VersionRange::SPOKEN;
    let (n1, _n2) = (cluster.restart(1, n1).await, cluster.restart(2, n2).await);
    let through_older = AdminClient::new(cluster.env.clone(), vec!["n3:1".into()]).unwrap();
    for completer in [&through_older, &n1.admin()] {
        let new = begin_import(&through_older, false).await;
        fill(&through_older, &new, 1).await.unwrap();
        assert_eq!(
            completer.show_disk("img").await.unwrap().attached_to,
            ["n3"]
        );
        fill(&n1.admin(), &new, 2).await.unwrap();
        let beyond = through_older.fill_disk(&new.disk, 64 * BLOCK, blocks(&[1]));
        assert_eq!(code(beyond.await), ErrorCode::Invalid);
        let completed = completer.complete_disk(&new).await.unwrap();
        assert_eq!(completed.disk.description, "golden");
        assert_eq!(first_block(completer).await, [2]);
        cluster.env.sleep(A_WHILE).await;
        completer.delete_disk(&completed.disk).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_delayed_shrink_zeroes_nothing_of_a_disk_that_has_grown_again() {
    let (cluster, [n1, n2, _n3]) = Cluster::of_three().await;
    let admin = n1.admin();
    let disk = create(&admin, "db").await;
    admin.resize_disk(&disk, BORDER * BLOCK).await.unwrap();
    let volumes = volumes(&n2);
    let host = Host::open(&volumes, "db").await;
    host.write(0, &[1]).await;
    let shrunk = admin.find_disk("db").await.unwrap();
    admin.resize_disk(&shrunk, disk.size_bytes).await.unwrap();
    cluster.env.sleep(A_WHILE).await;
    host.write(BORDER, &[2]).await;

    // `n2` got the shrink first, and was slow to attach the disk.
    let attached = n2.node.proxy().unwrap().attach("db").await.unwrap();
    let late = n2
        .service()
        .disks()
        .clear_attached(&attached, disk.size_bytes)
        .await;
    assert_eq!(host.read(BORDER, 1).await, [2], "{late:?}");
}

#[tokio::test(start_paused = true)]
async fn a_stalled_import_never_deletes_a_disk_that_was_taken_into_use() {
    let (_cluster, [n1, _n2, _n3]) = Cluster::of_three().await;
    let admin = n1.admin();
    let stalled = begin_import(&admin, false).await;
    let change = DiskChange {
        description: Some("web server".into()),
        ..DiskChange::default()
    };
    let seen = admin.show_disk("img").await.unwrap();
    admin.change_disk(&seen, change).await.unwrap();
    write(&admin, &stalled.disk, 0, &[2]).await;
    assert_eq!(code(admin.abandon_disk(&stalled).await), ErrorCode::Changed);
    assert_eq!(first_block(&admin).await, [2]);
}
