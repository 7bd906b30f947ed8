//! Expiry: of single objects, and by rules.

use super::*;

fn expiring(seconds: u64) -> Attributes {
    Attributes {
        expires: Some(after(Duration::from_secs(seconds))),
        ..Attributes::default()
    }
}

#[tokio::test(start_paused = true)]
async fn an_object_is_hidden_when_it_expires_and_freed_by_whoever_holds_it_then() {
    let bed = Bed::new();
    bed.put_having("soon", expiring(10)).await;
    bed.put_having("later", expiring(1000)).await;
    bed.put_having("rewritten", expiring(10)).await;
    bed.put("rewritten", b"stays").await;
    bed.sleep(Duration::from_secs(13)).await;
    assert_eq!(bed.stored_bytes(), 2 * 4096);
    assert_eq!(bed.release().await, expiring(1000).expires);

    bed.sleep(Duration::from_secs(1000)).await;
    bed.world().geometry.is_read_only = true;
    assert_eq!(bed.get("later").await, Err(ObjectError::NoSuchKey));
    assert_eq!(bed.keys().await, ["rewritten"]);
    bed.crash();
    bed.world().geometry.is_read_only = false;
    assert_eq!(bed.release().await, None);
    assert_eq!(bed.stored_bytes(), 4096);
}

#[tokio::test(start_paused = true)]
async fn an_expired_version_does_not_bring_an_older_one_back() {
    let bed = Bed::new();
    bed.set_versioning(Versioning::Enabled).await;
    bed.put("k", b"old").await;
    bed.put_having("k", expiring(1)).await;
    bed.rest().await;
    assert_eq!(bed.versions().await, "k:-* k:3");
}

#[tokio::test(start_paused = true)]
async fn rules_delete_what_they_name_at_midnight() {
    let bed = Bed::new();
    let mut tagged = Attributes::default();
    tagged.tags.insert("class".into(), "scratch".into());
    bed.put_having("tagged", tagged.clone()).await;
    tagged.legal_hold = Some(true);
    bed.put_having("held", tagged).await;
    bed.put("log/small", b"1").await;
    bed.put("log/large", b"123").await;
    bed.put("other", b"123").await;
    let id = bed.create_upload("log/upload").await;
    bed.put_part(("log/upload", id), 1, b"part").await.unwrap();
    let logs = ExpiryRule {
        prefix: "log/".into(),
        larger_than: Some(1),
        days: Some(1),
        upload_days: Some(2),
        ..ExpiryRule::default()
    };
    let scratch = ExpiryRule {
        tags: vec![("class".into(), "scratch".into())],
        date: Some(after(Duration::from_secs(60))),
        ..ExpiryRule::default()
    };
    let rules = vec![logs, scratch.clone()];
    bed.configure(|config| config.expiry = rules.clone()).await;
    assert_eq!(bed.release().await, scratch.date);
    bed.sleep(DAY).await;
    assert_eq!(bed.release().await, Some(after(DAY * 3 / 2)));
    assert_eq!(
        bed.keys().await,
        ["held", "log/large", "log/small", "other"]
    );
    bed.sleep(DAY).await;
    assert_eq!(bed.keys().await, ["held", "log/small", "other"]);
    bed.bucket.upload("log/upload", id).await.unwrap();
    bed.sleep(DAY).await;
    assert_eq!(bed.stored_bytes(), 3 * 4096);
    bed.configure(|config| config.expiry.clear()).await;
    assert_eq!(bed.release().await, None);
}

#[tokio::test(start_paused = true)]
async fn rules_keep_the_newest_noncurrent_versions_and_remove_lone_markers() {
    let bed = Bed::new();
    bed.set_versioning(Versioning::Enabled).await;
    for size in 1..=4 {
        bed.put("kept/k", &vec![0; size]).await;
    }
    bed.delete("kept/k").await;
    bed.delete("kept/lone").await;
    bed.put("old", b"x").await;
    let rule = |prefix: &str| ExpiryRule {
        prefix: prefix.into(),
        noncurrent_days: Some(1),
        ..ExpiryRule::default()
    };
    let kept = ExpiryRule {
        noncurrent_kept: 2,
        lone_markers: true,
        ..rule("kept/")
    };
    let old = ExpiryRule {
        days: Some(1),
        ..rule("old")
    };
    bed.configure(|config| config.expiry = vec![kept.clone(), old.clone()])
        .await;
    bed.sleep(2 * DAY).await;
    let left = "kept/k:-* kept/k:4 kept/k:3";
    assert_eq!(bed.versions().await, format!("{left} old:-* old:1"));
    bed.sleep(2 * DAY).await;
    assert_eq!(bed.versions().await, left);
}
