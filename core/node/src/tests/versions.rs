//! Restores of earlier versions, and the steps of an import, on whole nodes.

use std::time::Duration;

use hedgerow_admin::{AdminClient, Bucket, BucketSetting, ErrorCode, ObjectFilter, VersionRestore};
use hedgerow_protocol::{
    DeleteObject, ImportReply, ImportStep, ImportedBody, ImportedVersion, Stamp, VersionChoice,
};
use serde_json::{Value, from_value, json};

use super::cluster::{Cluster, Machine};

async fn versioned(admin: &AdminClient) -> Bucket {
    let spec = json!({ "name": "photos", "description": "imported from a test" });
    let bucket = admin.create_bucket(from_value(spec).unwrap(), None);
    let bucket = bucket.await.unwrap();
    let on = admin.configure_bucket(&bucket, BucketSetting::Versioning(true));
    on.await.unwrap();
    bucket
}

/// Each word is `KEY=TEXT`, or `KEY` for a deletion.
async fn write(machine: &Machine, words: &str) {
    let bucket = machine.node.objects().bucket("photos").await.unwrap();
    for word in words.split(' ') {
        let Some((key, text)) = word.split_once('=') else {
            let (key, rest) = (word.into(), DeleteObject::default());
            bucket.delete(DeleteObject { key, ..rest }).await.unwrap();
            continue;
        };
        let mut staging = bucket.stage(None).unwrap();
        staging.write(text.as_bytes()).await.unwrap();
        let body = staging.finish().await.unwrap();
        let put = bucket.put(key, body, Default::default(), Default::default());
        put.await.unwrap();
    }
}

/// Every entry in the form of [`write`], newest first. It lists two at a time.
async fn history(admin: &AdminClient, bucket: &Bucket) -> String {
    let (mut filter, mut words) = (ObjectFilter::default(), Vec::new());
    filter.limit = Some(2);
    loop {
        let page = admin.page_versions("photos", filter.clone()).await.unwrap();
        for entry in page.versions {
            let version = (
                entry.key.as_str(),
                VersionChoice::parse(&entry.version).unwrap(),
            );
            words.push(match admin.read_version(bucket, version, 0).await {
                Ok((_, data)) => format!("{}={}", entry.key, String::from_utf8_lossy(&data)),
                Err(_) => entry.key,
            });
        }
        filter.after = page.next;
        if filter.after.is_none() {
            return words.join(" ");
        }
    }
}

async fn restore(admin: &AdminClient, bucket: &Bucket, json: Value) -> Result<String, ErrorCode> {
    let request: VersionRestore = from_value(json).unwrap();
    let restored = admin.restore_versions(bucket, &request, "").await;
    let (keys, next) = restored.map_err(|error| error.code)?;
    assert_eq!(next, None);
    let words = keys.iter().map(|it| format!("{}:{}", it.key, it.action));
    Ok(Vec::from_iter(words).join(" "))
}

#[tokio::test(start_paused = true)]
async fn a_prefix_returns_to_its_time_once_and_loses_no_version() {
    let (cluster, [one, two, _three]) = Cluster::of_three().await;
    let (admin, second) = (two.admin(), Duration::from_secs(10));
    let bucket = versioned(&admin).await;
    write(&one, "a/1=old a/2=old a/3=same a/4=old a/4 b=old").await;
    cluster.env.sleep(second).await;
    let then = one.node.objects().env().cluster_time().estimate.to_string();
    cluster.env.sleep(second).await;
    write(&one, "a/1=bad a/2 a/2 a/4=new a/5=new b=bad").await;
    let before = history(&admin, &bucket).await;
    cluster.env.sleep(second).await;
    let later = one.node.objects().env().cluster_time().estimate.to_string();
    cluster.env.sleep(second).await;

    let changes = "a/1:copied a/2:undeleted a/4:newer a/5:newer";
    let dry = json!({ "prefix": "a/", "as_of": then, "dry_run": true });
    assert_eq!(restore(&admin, &bucket, dry).await.unwrap(), changes);
    assert_eq!(history(&admin, &bucket).await, before);
    let wanted = json!({ "prefix": "a/", "as_of": then });
    assert_eq!(restore(&admin, &bucket, wanted).await.unwrap(), changes);
    let all = json!({ "prefix": "a/", "as_of": then, "delete_newer": true });
    let hidden = restore(&admin, &bucket, all.clone()).await.unwrap();
    assert_eq!(hidden, "a/4:deleted a/5:deleted");
    assert_eq!(restore(&admin, &bucket, all).await.unwrap(), "");
    assert_eq!(
        history(&admin, &bucket).await,
        "a/1=old a/1=bad a/1=old a/2=old a/3=same a/4 a/4=new a/4 a/4=old a/5 a/5=new b=bad b=old"
    );

    let again = json!({ "key": "a/2", "as_of": later, "delete_newer": true });
    let again = restore(&admin, &bucket, again).await.unwrap();
    assert_eq!(again, "a/2:deleted", "its markers are gone");

    let off = admin.configure_bucket(&bucket, BucketSetting::Versioning(false));
    off.await.unwrap();
    for (request, outcome) in [
        (json!({ "key": "a/5" }), Ok("a/5:undeleted".into())),
        (json!({ "key": "a/" }), Err(ErrorCode::NotFound)),
        (json!({ "prefix": "a/" }), Err(ErrorCode::Invalid)),
        (
            json!({ "key": "b", "as_of": then }),
            Err(ErrorCode::Invalid),
        ),
    ] {
        assert_eq!(restore(&admin, &bucket, request).await, outcome);
    }
}

#[tokio::test(start_paused = true)]
async fn a_repeated_or_late_step_of_an_import_adds_nothing() {
    let (_cluster, [one, _two, _three]) = Cluster::of_three().await;
    let admin = one.admin();
    let bucket = versioned(&admin).await;
    let put = |text: &'static str, newest: Option<Stamp>, md5: Option<&str>| ImportStep::Write {
        body: ImportedBody {
            nonce: 1,
            version: ImportedVersion {
                key: "k".into(),
                origin: text.into(),
                attributes: Default::default(),
                is_encrypted: false,
                newest,
            },
            part: None,
            size: text.len() as u64,
            md5: md5.map(Into::into),
        },
        offset: 0,
        data: text.into(),
    };
    let step = async |step| admin.import_step(&bucket, step).await.map_err(|it| it.code);
    let wrong = step(put("one", None, Some("0"))).await;
    assert!(matches!(wrong, Ok(ImportReply::Mismatch(_))), "{wrong:?}");
    let Ok(ImportReply::Stamp(first)) = step(put("one", None, None)).await else {
        panic!("it was not written");
    };
    assert_eq!(
        step(put("one", None, None)).await,
        Ok(ImportReply::Stamp(first))
    );
    let (key, origin, newest) = ("k".into(), "gone".into(), Some(first));
    let mark = ImportStep::Mark {
        key,
        origin,
        newest,
    };
    assert_eq!(step(mark.clone()).await, step(mark).await);
    assert_eq!(step(put("one", None, None)).await, Err(ErrorCode::Changed));
    assert_eq!(history(&admin, &bucket).await, "k k=one");
}
