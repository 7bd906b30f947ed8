//! Single objects: ranges, versions, preconditions, locks, quotas, and the bucket as a whole.

use futures_util::future::{join, join_all};

use super::*;

#[tokio::test(start_paused = true)]
async fn every_size_and_range_comes_back_at_any_block_size() {
    for (block_bytes, container_bytes) in [(512, 1 << 16), (65_536, 1 << 30)] {
        let geometry = Geometry {
            block_bytes,
            container_bytes,
            ..GEOMETRY
        };
        let bed = Bed::with(geometry, 1);
        for size in [0, 1, 513, 200_000, MIB, MIB + 2, 4 * MIB + 1] {
            let data = pattern(size as u64, size);
            assert_eq!(bed.put("key", &data).await.size, size as u64);
            for (range, wanted) in [
                (ObjectRange::All, 0..size),
                (ObjectRange::Between(7, u64::MAX), 7.min(size)..size),
                (ObjectRange::Between(9, 3), 0..0),
                (ObjectRange::Suffix(600), size.saturating_sub(600)..size),
                (ObjectRange::Part(1), 0..size),
                (ObjectRange::Part(2), 0..0),
            ] {
                let read = bed.read("key", VersionChoice::Current, range).await;
                assert!(read.unwrap() == data[wanted], "{size} {range:?}");
            }
        }
        bed.release().await;
    }
}

#[tokio::test(start_paused = true)]
async fn versioning_keeps_versions_and_one_null_version() {
    let bed = Bed::new();
    bed.put("k", b"1").await;
    bed.put("k", b"22").await;
    assert_eq!(bed.versions().await, "k:2n*");
    bed.set_versioning(Versioning::Enabled).await;
    let third = bed.put("k", b"333").await;
    let marker = bed.delete("k").await.marker.unwrap();
    assert_eq!(bed.versions().await, "k:-* k:3 k:2n");
    let deleted = ObjectError::DeleteMarker {
        stamp: marker.stamp,
        is_null: false,
    };
    assert_eq!(bed.get("k").await, Err(deleted));
    assert_eq!(bed.keys().await, [""; 0]);
    let null = bed.read("k", VersionChoice::Null, ObjectRange::All);
    assert_eq!(null.await.unwrap(), b"22");

    bed.set_versioning(Versioning::Suspended).await;
    bed.put("k", b"4444").await;
    assert_eq!(bed.versions().await, "k:4n* k:- k:3");
    assert!(bed.delete("k").await.found);
    assert_eq!(bed.versions().await, "k:-n* k:- k:3");
    bed.remove("k", VersionChoice::Null).await.unwrap();
    let exactly = VersionChoice::Exactly(marker.stamp);
    assert!(bed.remove("k", exactly).await.unwrap().marker.is_some());
    assert_eq!(
        bed.bucket.head("k", VersionChoice::Current).await,
        Ok(third)
    );
    let gone = bed.bucket.head("k", exactly).await;
    assert_eq!(gone, Err(ObjectError::NoSuchVersion));

    let off = bed.bucket.configure(|config| {
        config.versioning = Versioning::Off;
        Ok(())
    });
    assert!(matches!(off.await, Err(ObjectError::Invalid(_))));
    bed.release().await;
}

#[tokio::test(start_paused = true)]
async fn of_racing_conditional_puts_one_wins() {
    let bed = Bed::new();
    let put_if = |data: &'static [u8], precondition| {
        bed.put_with("k", data, Attributes::default(), precondition)
    };
    let matching = |etag: &str| Precondition {
        etag_in: Some(vec![etag.into()]),
        ..Precondition::default()
    };
    let absent = Precondition {
        absent: true,
        ..Precondition::default()
    };
    let missing = put_if(b"x", matching("*")).await;
    assert_eq!(missing, Err(ObjectError::NoSuchKey));
    let racing = join_all([b"a", b"b", b"c"].map(|data| put_if(data, absent.clone()))).await;
    let won: Vec<_> = racing.into_iter().flatten().collect();
    assert_eq!(won.len(), 1);
    put_if(b"d", matching(&won[0].etag)).await.unwrap();
    let stale = put_if(b"e", matching(&won[0].etag)).await;
    assert_eq!(stale, Err(ObjectError::PreconditionFailed));
    let mut request = DeleteObject {
        key: "k".into(),
        precondition: matching("other"),
        ..DeleteObject::default()
    };
    let refused = bed.bucket.delete(request.clone()).await;
    assert_eq!(refused, Err(ObjectError::PreconditionFailed));
    request.key = "missing".into();
    assert_eq!(bed.bucket.delete(request).await, Ok(Deletion::default()));
    assert_eq!(bed.get("k").await.unwrap(), b"d");
    bed.release().await;
}

#[tokio::test(start_paused = true)]
async fn a_put_that_loses_its_attachment_is_unknown_unless_it_had_no_effect() {
    for seed in 0..12 {
        let bed = Bed::with(GEOMETRY, seed);
        // The holder's first load is a change too.
        assert_eq!(bed.keys().await, [""; 0]);
        bed.world().changes_until_loss = Some(seed % 3);
        match bed.try_put("k", b"data").await {
            Err(ObjectError::Unknown(_)) => assert_eq!(seed % 3, 2, "only the last step shows"),
            Err(ObjectError::Unavailable(_)) => assert_eq!(bed.keys().await, [""; 0]),
            other => panic!("{other:?}"),
        }
        bed.release().await;
    }
}

#[tokio::test(start_paused = true)]
async fn locks_keep_a_version_until_they_end() {
    let bed = Bed::new();
    let retained = |is_compliance| Attributes {
        retention: Some(ObjectRetention {
            until: after(Duration::from_secs(100)),
            is_compliance,
        }),
        ..Attributes::default()
    };
    let held = Attributes {
        legal_hold: Some(true),
        expires: Some(START),
        ..Attributes::default()
    };
    bed.put_having("governed", retained(false)).await;
    bed.put_having("compliant", retained(true)).await;
    bed.put_having("held", held).await;
    for (key, can_bypass) in [("governed", true), ("compliant", false), ("held", false)] {
        assert_eq!(bed.try_put(key, b"x").await, Err(ObjectError::Locked));
        let removed = bed.remove(key, VersionChoice::Null).await;
        assert_eq!(removed, Err(ObjectError::Locked));
        let bypassing = DeleteObject {
            key: key.into(),
            bypass_retention: true,
            ..DeleteObject::default()
        };
        assert_eq!(bed.bucket.delete(bypassing).await.is_ok(), can_bypass);
    }
    let unlock = |key| {
        (bed.bucket).update(key, VersionChoice::Current, false, |head| {
            (head.attributes.retention, head.attributes.legal_hold) = (None, None);
            Ok(())
        })
    };
    assert_eq!(unlock("compliant").await, Err(ObjectError::Locked));
    bed.sleep(Duration::from_secs(100)).await;
    assert!(bed.delete("compliant").await.found);
    assert_eq!(unlock("held").await.unwrap().revision, 1);
    bed.release().await;
    assert_eq!(bed.stored_bytes(), 0, "without its hold it has expired");
}

#[tokio::test(start_paused = true)]
async fn racing_updates_all_take_effect() {
    let bed = Bed::new();
    bed.put("k", b"data").await;
    let tag = |name: &'static str| {
        (bed.bucket).update("k", VersionChoice::Current, true, |head| {
            head.attributes.tags.insert(name.into(), String::new());
            Ok::<(), ObjectError>(())
        })
    };
    join_all(["a", "b", "c"].map(tag)).await;
    let head = bed.bucket.head("k", VersionChoice::Current).await.unwrap();
    assert_eq!((head.revision, head.attributes.tags.len()), (3, 3));
}

#[tokio::test(start_paused = true)]
async fn quotas_hold_against_racing_puts_and_never_stop_a_deletion() {
    let is_over = |put: Result<_, _>| matches!(put, Err(ObjectError::QuotaExceeded(_)));
    let bed = Bed::new();
    let keys = ["a", "b", "c", "d", "e"];
    bed.configure(|config| config.quota_bytes = Some(30)).await;
    join_all(keys.map(|key| bed.try_put(key, &[0; 10]))).await;
    assert_eq!(bed.bucket.usage().await.unwrap().total_bytes, 30);
    bed.configure(|config| (config.quota_bytes, config.quota_objects) = (None, Some(4)))
        .await;
    join_all(keys.map(|key| bed.try_put(key, &[0; 10]))).await;
    assert_eq!(bed.keys().await.len(), 4);
    bed.put("a", b"an overwrite adds no object").await;

    bed.node.quota.0.store(2 << 20, Ordering::SeqCst);
    assert!(is_over(bed.try_put("a", &vec![0; 3 * MIB]).await));
    assert!(is_over(bed.try_put("a", &vec![0; 3 * MIB + 1]).await));
    bed.node.quota.0.store(0, Ordering::SeqCst);
    assert!(is_over(bed.try_put("a", &[0; 28]).await));
    join_all(keys.map(|key| bed.delete(key))).await;
    bed.release().await;
    assert_eq!(bed.stored_bytes(), 0);
}

#[tokio::test(start_paused = true)]
async fn memory_answers_only_under_the_lease() {
    let bed = Bed::new();
    bed.put("k", b"data").await;
    for (has_lease, look_ups) in [(true, 0), (false, 6)] {
        bed.rest().await;
        bed.world().has_lease = has_lease;
        bed.counts();
        bed.get("k").await.unwrap();
        bed.bucket.usage().await.unwrap();
        let describe = ObjectAction::Describe { known: Some(0) };
        assert_eq!(bed.ask(describe, &[]).await, Ok(ObjectReply::Config(None)));
        assert_eq!(bed.counts().look_ups, look_ups);
    }
}

#[tokio::test(start_paused = true)]
async fn revisions_and_stamps_do_not_repeat_after_a_revert() {
    let bed = Bed::new();
    let change = async || {
        bed.set_versioning(Versioning::Enabled).await;
        let described = bed.bucket.store().describe(entry().into()).await.unwrap();
        (described.config().revision, bed.put("k", b"x").await.stamp)
    };
    change().await;
    let snapshot = bed.snapshot();
    let undone = change().await;
    bed.revert(snapshot);
    let again = change().await;
    assert!(again.0 > undone.0 && again.1 > undone.1);
    assert_eq!(bed.versions().await, "k:1* k:1");
    bed.release().await;
}

#[tokio::test(start_paused = true)]
async fn a_read_only_bucket_is_read_and_never_written() {
    let bed = Bed::new();
    bed.put("k", b"old").await;
    bed.put("k", b"new").await;
    bed.crash();
    bed.world().geometry.is_read_only = true;
    assert_eq!(bed.get("k").await.unwrap(), b"new");
    let denied = ObjectError::Denied("bucket test is read-only".into());
    assert_eq!(bed.try_put("k", b"x").await, Err(denied.clone()));
    assert_eq!(bed.begin(None).await, Err(denied));
    bed.rest().await;
    assert!(bed.node.held().is_idle());
    assert_eq!(bed.node.held().settle().await, Ok(None));
}

#[tokio::test(start_paused = true)]
async fn a_bucket_is_deleted_or_a_racing_put_succeeds_but_not_both() {
    let mut deletions = 0;
    for seed in 0..20 {
        let bed = Bed::with(GEOMETRY, seed);
        bed.create_upload("goes with the bucket").await;
        let deleting = async {
            bed.sleep(Duration::from_millis(seed)).await;
            bed.bucket.delete_bucket().await
        };
        match join(bed.try_put("k", b"x"), deleting).await {
            (Ok(_), Err(ObjectError::NotEmpty(what))) => assert_eq!(what, "1 object"),
            (Err(ObjectError::NoSuchBucket), Ok(())) => deletions += 1,
            other => panic!("{other:?}"),
        }
    }
    assert!((1..20).contains(&deletions));
    let bed = Bed::new();
    bed.set_versioning(Versioning::Enabled).await;
    bed.delete("k").await;
    let refused = Err(ObjectError::NotEmpty("1 version".into()));
    assert_eq!(bed.bucket.delete_bucket().await, refused);
}

#[tokio::test(start_paused = true)]
async fn what_exceeds_a_limit_is_invalid_and_stores_nothing() {
    let is_invalid = |error| matches!(error, ObjectError::Invalid(_));
    let bed = Bed::new();
    for key in [String::new(), "k".repeat(1025)] {
        assert!(bed.try_put(&key, b"x").await.is_err_and(is_invalid));
        assert!(bed.get(&key).await.is_err_and(is_invalid));
    }
    let mut attributes = Attributes::default();
    let value = "v".repeat(ATTRIBUTES_BYTES_MAX);
    attributes.metadata.insert("n".into(), value);
    let large = bed.put_with("k", b"x", attributes, Precondition::default());
    assert!(large.await.is_err_and(is_invalid));

    let stage = bed.begin(Some(2 << 20)).await.unwrap();
    let write = |piece| bed.ask(ObjectAction::Write { stage, piece }, b"x");
    assert!(write(2).await.is_err_and(is_invalid));
    write(1).await.unwrap();
    let with_gap = ObjectAction::Put(Box::new(PutObject {
        key: "k".into(),
        content: Content {
            stage: Some(stage),
            size: MIB as u64 + 1,
            etag: String::new(),
        },
        attributes: Attributes::default(),
        precondition: Precondition::default(),
    }));
    assert!(bed.ask(with_gap, &[]).await.is_err_and(is_invalid));
    assert_eq!(write(0).await, Err(ObjectError::Interrupted));
    bed.release().await;
    assert_eq!(bed.stored_bytes(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_bucket_at_its_quota_takes_an_overwrite_that_does_not_grow_it() {
    let is_over = |put: Result<_, _>| matches!(put, Err(ObjectError::QuotaExceeded(_)));
    for (size, is_tenants) in [(10, false), (3 * MIB, true), (3 * MIB + 1, false)] {
        let bed = Bed::new();
        bed.put("key", &pattern(1, size)).await;
        match is_tenants {
            true => bed.node.quota.0.store(size as u64, Ordering::SeqCst),
            false => bed.configure(|it| it.quota_bytes = Some(size as u64)).await,
        }
        bed.put("key", &pattern(2, size)).await;
        assert!(is_over(bed.try_put("key", &pattern(3, size + 1)).await));
        assert!(is_over(bed.try_put("other", b"x").await));
        assert_eq!(bed.get("key").await.unwrap(), pattern(2, size));

        // What it was to replace goes, and another key takes the room.
        let mut staging = (bed
            .bucket
            .stage_object("key", None, Default::default())
            .await)
            .unwrap();
        staging.write(&pattern(4, size)).await.unwrap();
        let late = staging.finish().await.unwrap();
        bed.delete("key").await;
        bed.put("other", &pattern(5, size)).await;
        let putting = bed
            .bucket
            .put("key", late, Default::default(), Default::default());
        assert!(is_over(putting.await));

        bed.set_versioning(Versioning::Enabled).await;
        assert!(is_over(bed.try_put("other", b"x").await));
        bed.release().await;
    }
}
