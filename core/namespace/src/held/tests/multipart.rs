//! Multipart uploads.

use super::*;

#[tokio::test(start_paused = true)]
async fn replaced_and_unused_parts_are_freed_and_a_completion_can_be_repeated() {
    let bed = Bed::new();
    let upload = ("k", bed.create_upload("k").await);
    let (large, small) = (pattern(1, MIB + 5), pattern(2, 100));
    let replaced = bed.put_part(upload, 2, b"replaced").await.unwrap();
    let first = bed.put_part(upload, 2, &large).await.unwrap();
    let unused = bed.put_part(upload, 3, b"unused").await.unwrap();
    let last = bed.put_part(upload, 7, &small).await.unwrap();
    let listed = bed.bucket.parts("k", PartsOf::Upload(upload.1), 2, 1).await;
    assert!(matches!(listed.unwrap(), (parts, true) if parts[0].number == 3));

    let complete = |parts: &[_]| {
        bed.bucket.complete(CompleteUpload {
            part_bytes_min: 1000,
            ..completion(upload, parts)
        })
    };
    let stale = complete(&[replaced]).await;
    assert_eq!(stale, Err(ObjectError::InvalidPart(2)));
    let too_small = complete(&[unused, last.clone()]).await;
    assert_eq!(too_small, Err(ObjectError::PartTooSmall(3)));
    let unordered = complete(&[last.clone(), first.clone()]).await;
    assert!(matches!(unordered, Err(ObjectError::Invalid(_))));
    let parts = [first, last];
    let head = complete(&parts).await.unwrap();
    assert_eq!(complete(&parts).await.unwrap(), head);
    assert_eq!(bed.bucket.usage().await.unwrap().total_bytes, head.size);
    let late = bed.put_part(upload, 8, b"late").await;
    assert_eq!(late, Err(ObjectError::NoSuchUpload));
    bed.release().await;
    assert_eq!(bed.stored_bytes(), MIB + 2 * 4096);

    assert!(bed.get("k").await.unwrap() == [large, small.clone()].concat());
    let second = bed.read("k", VersionChoice::Current, ObjectRange::Part(2));
    assert_eq!(second.await.unwrap(), small);
    let listed = bed.bucket.parts("k", PartsOf::Object(head.stamp), 2, 9);
    assert!(matches!(listed.await.unwrap(), (parts, false) if parts[0].number == 7));
    bed.delete("k").await;
    assert_eq!(complete(&parts).await, Err(ObjectError::NoSuchUpload));
    bed.release().await;
    assert_eq!(bed.stored_bytes(), 0);
}

#[tokio::test(start_paused = true)]
async fn an_aborted_upload_is_freed() {
    let bed = Bed::new();
    let id = bed.create_upload("k").await;
    bed.put_part(("k", id), 1, b"part").await.unwrap();
    let of_other_key = bed.bucket.abort("other", id).await;
    assert_eq!(of_other_key, Err(ObjectError::NoSuchUpload));
    bed.bucket.abort("k", id).await.unwrap();
    let gone = bed.bucket.upload("k", id).await;
    assert_eq!(gone, Err(ObjectError::NoSuchUpload));
    assert_eq!(bed.bucket.usage().await, Ok(BucketUsage::default()));
    bed.release().await;
    assert_eq!(bed.stored_bytes(), 0);
}

#[tokio::test(start_paused = true)]
async fn the_most_parts_with_the_largest_key_and_attributes_fit_one_transaction() {
    let geometry = Geometry {
        block_bytes: 512,
        ..GEOMETRY
    };
    let bed = Bed::with(geometry, 1);
    bed.world().is_strict = false;
    bed.set_versioning(Versioning::Enabled).await;
    let key = "k".repeat(OBJECT_KEY_BYTES_MAX);
    let attributes = Attributes {
        metadata: ((0..8192).map(|n| (format!("{n:04}"), String::new()))).collect(),
        expires: Some(after(DAY)),
        ..Attributes::default()
    };
    let former = bed.put_having(&key, attributes.clone()).await;
    let created = bed.bucket.create_upload(&key, attributes).await;
    let (upload, data) = ((&*key, created.unwrap().id), pattern(1, 10_000));
    let mut parts = Vec::new();
    for (number, byte) in (1..).zip(&data) {
        parts.push(bed.put_part(upload, number, &[*byte]).await.unwrap());
    }
    let beyond = bed.put_part(upload, PARTS_MAX + 1, b"x").await;
    assert!(matches!(beyond, Err(ObjectError::Invalid(_))));
    let head = bed.bucket.complete(completion(upload, &parts)).await;
    assert!(bed.get(&key).await.unwrap() == data);
    for stamp in [former.stamp, head.unwrap().stamp] {
        let removed = bed.remove(&key, VersionChoice::Exactly(stamp)).await;
        assert!(removed.unwrap().found);
    }
    bed.release().await;
    assert_eq!(bed.stored_bytes(), 0);
}
