//! Changes that are conditional on an entity tag, sent to several nodes at once.

use futures_util::future::join;
use hedgerow_admin::{AdminClient, AdminError, BucketSetting, ErrorCode};
use serde_json::json;

use super::bucket_management::{code, form, put};
use super::cluster::Cluster;
use super::pools::{add, mount, written};

/// Checks that one of two changes with the same expectation was made, and the other refused.
fn check_one_wins<T>((first, second): (Result<T, AdminError>, Result<T, AdminError>)) {
    let mut codes = [first, second].map(|result| result.err().map(|error| error.code));
    codes.sort();
    assert_eq!(codes, [None, Some(ErrorCode::Changed)]);
}

#[tokio::test(start_paused = true)]
async fn of_two_changes_that_expect_the_same_only_one_is_made() {
    let (_cluster, [n1, n2, n3]) = Cluster::of_three().await;
    let both = |etag: Option<&str>| [&n1, &n3].map(|node| node.admin().if_unchanged(etag));

    let [a, b]: [AdminClient; 2] = both(None);
    let silence = |seconds: u64| form(json!({ "pattern": "*", "duration_seconds": seconds }));
    check_one_wins(join(a.silence(silence(600)), b.silence(silence(900))).await);

    mount(&n2.disk, "new").await;
    let first = a.change_pool("n2", "new", add(Some(64 << 20)));
    let second = b.change_pool("n2", "new", add(Some(128 << 20)));
    check_one_wins(join(first, second).await);

    let admin = n1.admin();
    let creating = admin.create_bucket(form(json!({ "name": "photos" })), None);
    let bucket = creating.await.unwrap();
    let [a, b] = both(Some(&admin.bucket_settings("photos").await.unwrap().etag));
    put(&n2, "photos", "an object changes no tag").await;
    let first = a.configure_bucket(&bucket, BucketSetting::Versioning(true));
    let second = b.configure_bucket(&bucket, BucketSetting::EventQueueLimit(7));
    check_one_wins(join(first, second).await);

    let [a, b] = both(Some(
        &admin.show_bucket("photos").await.unwrap().bucket.etag,
    ));
    let quota = |objects: u64| form(json!({ "quota_objects": objects }));
    let first = a.change_bucket(&bucket, quota(5));
    check_one_wins(join(first, b.change_bucket(&bucket, quota(6))).await);
}

#[tokio::test(start_paused = true)]
async fn an_expired_silence_counts_as_absent() {
    let (_cluster, [n1, _n2, _n3]) = Cluster::of_three().await;
    let (admin, creator) = (n1.admin(), n1.admin().if_unchanged(None));
    let silence = || form(json!({ "pattern": "*", "duration_seconds": 5 }));
    let first = creator.silence(silence()).await.unwrap();
    assert_eq!(code(creator.silence(silence()).await), ErrorCode::Changed);
    while !admin.silences().await.unwrap().is_empty() {
        n1.node.env().sleep(super::cluster::A_WHILE).await;
    }
    let replacer = admin.if_unchanged(Some(&first.etag));
    assert_eq!(code(replacer.silence(silence()).await), ErrorCode::Changed);
    creator.silence(silence()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_host_changes_no_tag_of_a_disk_or_pool() {
    let (_cluster, [n1, _n2, _n3]) = Cluster::of_three().await;
    let admin = n1.admin();
    let pool = admin.pool("n2", "pool-1").await.unwrap().etag;
    let session = written(&n1).await;
    let attached = admin.show_disk("db").await.unwrap();
    assert!(!attached.attached_to.is_empty() && pool.is_some());
    assert_eq!(admin.pool("n2", "pool-1").await.unwrap().etag, pool);
    drop(session);
    while !admin.show_disk("db").await.unwrap().attached_to.is_empty() {
        n1.node.env().sleep(super::cluster::A_WHILE).await;
    }
    assert_eq!(admin.show_disk("db").await.unwrap().etag, attached.etag);
}
