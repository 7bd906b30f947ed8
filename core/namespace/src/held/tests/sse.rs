//! Server-side encryption of single objects.

use futures_util::future::join;

use super::*;
use crate::Staging;
use crate::sse::{CustomerKey, Sse, SseRequest, part_size_note};

fn own_key(byte: u8) -> CustomerKey {
    CustomerKey::new(vec![byte; 32]).unwrap()
}

async fn fill(mut staging: Staging, data: &[u8]) -> Staged {
    // Pieces that do not end with AES's blocks.
    for piece in data.chunks(100_003) {
        staging.write(piece).await.unwrap();
    }
    staging.finish().await.unwrap()
}

async fn put(bucket: &Bucket, key: &str, data: &[u8], request: SseRequest) -> ObjectHead {
    let body = fill(bucket.stage_object(key, None, request).await.unwrap(), data).await;
    (bucket
        .put(key, body, Default::default(), Default::default())
        .await)
        .unwrap()
}

async fn read(
    bed: &Bed,
    range: ObjectRange,
    key: Option<&CustomerKey>,
) -> Result<Vec<u8>, ObjectError> {
    let opening = bed
        .bucket
        .get_with_key("key", VersionChoice::Current, range, key);
    let (mut download, mut all) = (opening.await?, Vec::new());
    while let Some(data) = download.next().await? {
        all.extend_from_slice(&data);
    }
    Ok(all)
}

fn stores(bed: &Bed, bytes: &[u8]) -> bool {
    (bed.world().contents.blocks.values()).any(|block| block.starts_with(&bytes[..16]))
}

#[tokio::test(start_paused = true)]
async fn an_encrypted_object_is_stored_as_ciphertext_and_read_in_any_range() {
    let (bed, data, key) = (Bed::new(), pattern(1, 2 * MIB + 7), own_key(1));
    let plain = bed.put("key", &data).await;
    assert!(stores(&bed, &data));
    let id = Some("alias/my key".to_owned());
    for (request, sse) in [
        (SseRequest::S3, Sse::S3),
        (SseRequest::Kms(id.clone()), Sse::Kms(id)),
        (SseRequest::Customer(own_key(1)), Sse::Customer),
    ] {
        let head = put(&bed.bucket, "key", &data, request).await;
        assert_eq!(head.etag == plain.etag, sse != Sse::Customer);
        assert_eq!(bed.bucket.sse_of(&head.attributes), Some(sse));
        bed.release().await;
        assert!(!stores(&bed, &data));
        for (from, to) in [(0, data.len()), (17, 18), (MIB - 5, MIB + 33)] {
            let range = ObjectRange::Between(from as u64, to as u64);
            assert!(read(&bed, range, Some(&key)).await.unwrap() == data[from..to]);
        }
    }
    for wrong in [None, Some(&own_key(2))] {
        let refused = read(&bed, ObjectRange::All, wrong).await;
        assert!(matches!(refused, Err(ObjectError::Invalid(_))));
    }
}

#[tokio::test(start_paused = true)]
async fn each_part_has_a_keystream_of_its_own_also_when_it_is_sent_again() {
    for parts in [
        [(1, 5000), (2, 5000), (3, 9000)],
        [(2, 7), (5, 5001), (6, 1)],
    ] {
        let (bed, mut attributes) = (Bed::new(), Attributes::default());
        (bed.bucket
            .encrypt_upload(&mut attributes, SseRequest::S3)
            .await)
            .unwrap();
        let upload = bed.bucket.create_upload("key", attributes).await.unwrap();
        let send = async |(number, size): (u32, usize)| {
            let staging = bed.bucket.stage_part(&upload, None, None).await.unwrap();
            let body = fill(staging, &pattern(1, size)).await;
            (bed.bucket
                .put_part(("key", upload.id), number, body, String::new())
                .await)
                .unwrap()
        };
        let (first, mut sent) = (send(parts[0]).await, Vec::new());
        for part in parts {
            sent.push(send(part).await);
        }
        assert_ne!(first.note, sent[0].note);
        let notes = Vec::from_iter(part_size_note(&upload.attributes, &sent));
        assert_eq!(notes.is_empty(), parts[0].0 != 1);
        let completing = bed.bucket.complete(CompleteUpload {
            key: "key".into(),
            upload: upload.id,
            parts: sent
                .iter()
                .map(|part| (part.number, part.etag.clone()))
                .collect(),
            part_bytes_min: 0,
            etag: "tag".into(),
            notes,
            precondition: Precondition::default(),
        });
        completing.await.unwrap();
        let data = parts.map(|(_, size)| pattern(1, size)).concat();
        for from in [0, 6, 7, 4999, 5000, 5008, data.len() - 1] {
            for to in [from + 1, from + 5001, data.len()].map(|to| to.min(data.len())) {
                let range = ObjectRange::Between(from as u64, to as u64);
                assert!(
                    read(&bed, range, None).await.unwrap() == data[from..to],
                    "{range:?}"
                );
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn writers_that_race_for_a_buckets_first_key_agree_on_one() {
    let bed = Bed::new();
    let [one, other] =
        ["one", "other"].map(|key| put(&bed.bucket, key, key.as_bytes(), SseRequest::S3));
    join(one, other).await;
    for key in ["one", "other"] {
        assert_eq!(bed.get(key).await.unwrap(), key.as_bytes());
    }

    bed.configure(|config| Sse::set_default(config, Some(&Sse::S3)))
        .await;
    let bucket = bed.bucket.refreshed().await.unwrap();
    let head = put(&bucket, "key", b"x", SseRequest::BucketDefault).await;
    assert_eq!(bucket.sse_of(&head.attributes), Some(Sse::S3));
    bed.configure(|config| _ = config.documents.insert("sse.key".into(), "00".repeat(32)))
        .await;
    assert!(matches!(bed.get("key").await, Err(ObjectError::Damaged(_))));
}
