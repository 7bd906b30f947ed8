//! A bucket's snapshot, copied by its ranges and rows into a younger cluster.

use bytes::Bytes;
use hedgerow_admin::{AdminClient, Disk, DiskSpec, ErrorCode, Snapshot};
use hedgerow_protocol::{
    ObjectError, ObjectHead, ObjectRange, RestoreStep, VersionChoice, Versioning,
};
use serde_json::{from_value, json};

use super::cluster::{A_WHILE, Cluster, Machine};

pub(super) const PARTITIONS: u16 = 2;

async fn put(machine: &Machine, key: &str, data: &[u8]) -> Result<ObjectHead, ObjectError> {
    let bucket = machine.node.objects().bucket("photos").await?;
    let mut staging = bucket.stage(None)?;
    staging.write(data).await?;
    let body = staging.finish().await?;
    (bucket.put(key, body, Default::default(), Default::default())).await
}

async fn get(machine: &Machine, key: &str, version: VersionChoice) -> Bytes {
    let bucket = machine.node.objects().bucket("photos").await.unwrap();
    let mut download = bucket.get(key, version, ObjectRange::All).await.unwrap();
    download.next().await.unwrap().unwrap()
}

pub(super) async fn steps(admin: &AdminClient, snapshot: &Snapshot) -> Vec<(RestoreStep, Bytes)> {
    let (mut steps, page) = (Vec::new(), admin.page_bucket_changes(snapshot, None, 0));
    for range in page.await.unwrap().ranges {
        let (offset, length) = (range.offset, u32::try_from(range.length).unwrap());
        let data = admin.read_bucket_snapshot(snapshot, offset, length).await;
        let ranges = Vec::from([range.offset..range.offset + range.length; 1]);
        steps.push((RestoreStep::Write(ranges), data.unwrap()));
    }
    for partition in 0..PARTITIONS {
        let page = admin.read_bucket_rows(snapshot, partition, Bytes::new());
        let rows = page.await.unwrap().rows;
        steps.push((RestoreStep::Rows { partition, rows }, Bytes::new()));
    }
    steps
}

async fn finish(admin: &AdminClient, bucket: &Disk) {
    let finishing = admin.restore_bucket(bucket, RestoreStep::Finish, Bytes::new());
    finishing.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_restored_bucket_serves_only_when_whole_and_its_new_versions_come_first() {
    let (_cluster, [old, _n2, _n3]) = Cluster::of_three().await;
    let admin = old.admin();
    let spec = json!({ "name": "photos", "partitions": PARTITIONS });
    (admin.create_bucket(from_value(spec).unwrap(), None).await).unwrap();
    let bucket = old.node.objects().bucket("photos").await.unwrap();
    let keep_versions = bucket.configure(|config| {
        config.versioning = Versioning::Enabled;
        Ok::<(), ObjectError>(())
    });
    keep_versions.await.unwrap();
    let take =
        |name| admin.create_snapshot("photos", from_value(json!({ "name": name })).unwrap(), None);
    // Each takes a writer id.
    for name in ["a", "b", "c", "d"] {
        take(name).await.unwrap();
    }
    let first = put(&old, "key", b"first").await.unwrap().stamp;
    put(&old, "zeros", &[0; 4096]).await.unwrap();
    let snapshot = take("e").await.unwrap();
    put(&old, "key", b"too late").await.unwrap();
    let steps = steps(&admin, &snapshot).await;

    let (cluster, [new, _n2, _n3]) = Cluster::of_three().await;
    let (admin, name) = (new.admin(), "photos".to_owned());
    let spec = DiskSpec {
        name,
        ..DiskSpec::default()
    };
    let creating = admin.create_incomplete_bucket(spec, PARTITIONS, snapshot.id);
    let bucket = creating.await.unwrap().disk;
    for (step, data) in steps.clone() {
        admin.restore_bucket(&bucket, step, data).await.unwrap();
        // Its holder is replaced, and the next one must not clean up either.
        cluster.env.sleep(2 * A_WHILE).await;
    }
    let early = put(&new, "key", b"too early").await;
    assert!(matches!(early, Err(ObjectError::Denied(_))), "{early:?}");
    finish(&admin, &bucket).await;
    finish(&admin, &bucket).await;

    assert!(put(&new, "key", b"second").await.unwrap().stamp > first);
    for (step, data) in steps {
        let late = admin.restore_bucket(&bucket, step, data).await;
        assert_eq!(late.unwrap_err().code, ErrorCode::Invalid);
    }
    cluster.env.sleep(2 * A_WHILE).await;
    assert_eq!(get(&new, "key", VersionChoice::Current).await, "second");
    assert_eq!(
        get(&new, "key", VersionChoice::Exactly(first)).await,
        "first"
    );
    assert_eq!(
        get(&new, "zeros", VersionChoice::Current).await,
        vec![0; 4096]
    );
    let shown = admin.find_bucket("photos").await.unwrap().totals;
    assert_eq!((shown.objects, shown.total_bytes), (2, 4096 + 11));
}
