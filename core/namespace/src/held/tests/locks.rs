//! What may change of a locked version, and the index that tells whether a bucket has one.

use futures_util::future::join;

use super::*;
use crate::format::keys::Table;

fn retained(days: u32, is_compliance: bool) -> Attributes {
    Attributes {
        retention: Some(ObjectRetention {
            until: after(days * DAY),
            is_compliance,
        }),
        ..Attributes::default()
    }
}

fn held() -> Attributes {
    Attributes {
        legal_hold: Some(true),
        ..Attributes::default()
    }
}

impl Bed {
    async fn with_object_lock(seed: u64) -> Self {
        let bed = Self::with(GEOMETRY, seed);
        bed.configure(|config| {
            config.versioning = Versioning::Enabled;
            config.documents.insert(LOCK_DOCUMENT.into(), String::new());
        })
        .await;
        bed
    }

    async fn locks(&self) -> BucketLocks {
        match self.ask(ObjectAction::Locks { record: true }, &[]).await {
            Ok(ObjectReply::Locks(locks)) => locks,
            other => panic!("{other:?}"),
        }
    }

    fn is_unlocked(&self) -> bool {
        self.node.quota.1.load(Ordering::SeqCst)
    }

    async fn edit(&self, key: &str, touch: bool, edit: Change) -> Result<(), ObjectError> {
        let updating = (self.bucket).update(key, VersionChoice::Current, touch, |head| {
            edit(&mut head.attributes);
            Ok(())
        });
        updating.await.map(drop)
    }
}

type Change = fn(&mut Attributes);

fn add(map: &mut std::collections::BTreeMap<String, String>, name: &str) {
    map.insert(name.into(), "x".into());
}

#[tokio::test(start_paused = true)]
async fn of_a_locked_version_only_tags_acl_and_locks_change() {
    let bed = Bed::with_object_lock(0).await;
    let refused: [(bool, Change); 5] = [
        (true, |_| {}),
        (false, |all| add(&mut all.metadata, "note")),
        (false, |all| add(&mut all.headers, "content-type")),
        (false, |all| add(&mut all.notes, "swift.dlo")),
        (false, |all| all.expires = Some(after(9 * DAY))),
    ];
    let locks = [retained(1, true), retained(1, false), held()];
    for (key, lock) in ["a", "b", "c"].into_iter().zip(locks) {
        bed.put_having(key, lock).await;
        for (touch, edit) in refused {
            assert_eq!(bed.edit(key, touch, edit).await, Err(ObjectError::Locked));
        }
        let allowed: Change = |all| {
            add(&mut all.tags, "tag");
            add(&mut all.notes, "s3.acl");
        };
        bed.edit(key, false, allowed).await.unwrap();
    }
    bed.sleep(DAY).await;
    for (touch, edit) in refused {
        bed.edit("a", touch, edit).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn the_root_hears_of_a_lock_before_it_is_stored() {
    for seed in 0..20 {
        let bed = Bed::with_object_lock(seed).await;
        bed.put("k", b"data").await;
        assert!(bed.is_unlocked());
        let holding = async {
            bed.sleep(Duration::from_millis(seed * 2)).await;
            bed.edit("k", false, |all| all.legal_hold = Some(true))
                .await
        };
        join(bed.locks(), holding).await.1.unwrap();
        assert!(!bed.is_unlocked(), "seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_index_follows_each_lock_to_its_end() {
    let bed = Bed::with_object_lock(0).await;
    bed.put_having("a", retained(2, true)).await;
    bed.put_having("a", retained(1, true)).await;
    let governed = bed.put_having("b", retained(9, false)).await;
    bed.put_having("c", held()).await;
    let locks = bed.locks().await;
    let ends = (locks.compliance_until, locks.governance_until);
    assert_eq!(ends, (Some(after(2 * DAY)), Some(after(9 * DAY))));
    assert!(locks.legal_hold && !bed.is_unlocked());

    let bypassing = DeleteObject {
        key: "b".into(),
        version: VersionChoice::Exactly(governed.stamp),
        bypass_retention: true,
        ..DeleteObject::default()
    };
    bed.bucket.delete(bypassing).await.unwrap();
    let release: Change = |all| all.legal_hold = Some(false);
    bed.edit("c", false, release).await.unwrap();
    let rows = bed.world().contents.rows.clone();
    let rows = rows.iter().flat_map(|partition| partition.keys());
    let indexed = rows.filter(|row| Table::Lock.holds(row) && row.len() > 1);
    assert_eq!(indexed.count(), 2, "those of the two versions of a");
    assert_eq!(bed.locks().await.is_locked(), Some(true));
    bed.sleep(2 * DAY).await;
    assert_eq!(bed.locks().await, BucketLocks::default());
    assert!(bed.is_unlocked());
}

#[tokio::test(start_paused = true)]
async fn locks_of_an_earlier_release_are_indexed_once_and_then_cost_no_scan() {
    let bed = Bed::with_object_lock(0).await;
    for number in 0..200 {
        let key = format!("k{number}");
        bed.put_having(&key, retained(1 + number, true)).await;
    }
    bed.put_having("released", held()).await;
    let with_hold = bed.snapshot();
    let release: Change = |all| all.legal_hold = None;
    bed.edit("released", false, release).await.unwrap();
    bed.release().await;
    // A release without the index adds no row to it, and removes none.
    for (rows, earlier) in bed.world().contents.rows.iter_mut().zip(with_hold.rows) {
        rows.retain(|row, _| !Table::Lock.holds(row));
        rows.extend(
            earlier
                .into_iter()
                .filter(|(row, _)| row.starts_with(b"l\0")),
        );
    }

    let mut expected = BucketLocks::default();
    expected.compliance_until = Some(after(200 * DAY));
    assert_eq!(bed.locks().await, expected);
    bed.release().await;
    bed.counts();
    assert_eq!(bed.locks().await, expected);
    let scanned = bed.counts().rows_scanned;
    assert!(scanned < 50, "{scanned} rows");
}
