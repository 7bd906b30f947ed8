//! Random requests against a model, with lost attachments, snapshots and reverts. The disk checks
//! after every change that each name has its data, and that no block has leaked.

use std::cell::Cell;
use std::collections::BTreeMap;

use futures_util::future::{join, join_all};

use super::*;

const KEYS: [&str; 3] = ["a", "a\0", "b"];

#[derive(Debug, Clone, PartialEq, Eq)]
struct Modelled {
    is_null: bool,
    /// `None` for a delete marker.
    data: Option<Vec<u8>>,
}

/// A key's versions, newest first.
type History = Vec<Modelled>;

fn with_new(history: &History, versioning: Versioning, data: Option<Vec<u8>>) -> History {
    let is_null = versioning != Versioning::Enabled;
    let mut history = history.clone();
    history.retain(|version| !(is_null && version.is_null));
    if data.is_some() || versioning != Versioning::Off {
        history.insert(0, Modelled { is_null, data });
    }
    history
}

fn random_body(random: &mut Random) -> Vec<u8> {
    let size = match random.below(60) {
        0 => MIB + random.index(3),
        1..=5 => 0,
        _ => random.index(20_000),
    };
    pattern(random.bits(), size)
}

fn is_transient(error: &ObjectError) -> bool {
    matches!(
        error,
        ObjectError::Unavailable(_) | ObjectError::Interrupted
    )
}

async fn persist<T>(attempt: impl AsyncFn() -> Result<T, ObjectError>) -> T {
    loop {
        match attempt().await {
            Ok(done) => return done,
            Err(error) => assert!(is_transient(&error), "{error}"),
        }
    }
}

/// What the bucket has of `key`.
async fn observe(bed: &Bed, key: &str) -> Result<(History, Vec<Stamp>), ObjectError> {
    let mut heads = bed.bucket.versions(everything()).await?.entries;
    heads.retain(|head| head.key == key);
    let mut history = Vec::new();
    for head in &heads {
        let (exactly, mut data) = (VersionChoice::Exactly(head.stamp), None);
        if !head.is_delete_marker {
            data = Some(bed.read(key, exactly, ObjectRange::All).await?);
        }
        let is_null = head.is_null;
        history.push(Modelled { is_null, data });
    }
    let current = match bed.get(key).await {
        Err(ObjectError::NoSuchKey | ObjectError::DeleteMarker { .. }) => None,
        other => Some(other?),
    };
    assert!(current == history.first().and_then(|newest| newest.data.clone()));
    Ok((history, heads.iter().map(|head| head.stamp).collect()))
}

/// Uploads three parts, of which the second is not used.
async fn upload(bed: &Bed, key: &str, data: &[u8]) -> Result<(), ObjectError> {
    let created = bed.bucket.create_upload(key, Attributes::default()).await?;
    let (upload, (front, back)) = ((key, created.id), data.split_at(data.len() / 3));
    bed.put_part(upload, 1, b"replaced").await?;
    bed.put_part(upload, 2, b"unused").await?;
    let parts = [
        bed.put_part(upload, 1, front).await?,
        bed.put_part(upload, 3, back).await?,
    ];
    let completed = bed.bucket.complete(completion(upload, &parts)).await;
    completed.map(drop)
}

/// Makes one random change of `key`, and returns its history afterwards.
async fn change(
    bed: &Bed,
    (key, versioning): (&str, Versioning),
    before: History,
    mut random: Random,
) -> History {
    let (found, stamps) = persist(async || observe(bed, key).await).await;
    assert!(found == before, "{key:?} has changed by itself");
    let data = random_body(&mut random);
    let mut after = with_new(&before, versioning, Some(data.clone()));
    let outcome = match random.below(10) {
        0..=1 => upload(bed, key, &data).await,
        2 => {
            after = with_new(&before, versioning, None);
            bed.remove(key, VersionChoice::Current).await.map(drop)
        }
        3..=5 if !before.is_empty() => {
            let index = random.index(before.len());
            let choice = match before[index].is_null {
                true => VersionChoice::Null,
                false => VersionChoice::Exactly(stamps[index]),
            };
            after = [&before[..index], &before[index + 1..]].concat();
            bed.remove(key, choice).await.map(drop)
        }
        6 => {
            let absent = Precondition {
                absent: true,
                ..Precondition::default()
            };
            let exists = before.first().is_some_and(|newest| newest.data.is_some());
            match bed
                .put_with(key, &data, Attributes::default(), absent)
                .await
            {
                Err(ObjectError::PreconditionFailed) if exists => return before,
                other => other.map(|_| assert!(!exists)),
            }
        }
        _ => bed.try_put(key, &data).await.map(drop),
    };
    let (found, _) = persist(async || observe(bed, key).await).await;
    match outcome {
        Ok(()) => assert!(found == after, "a change of {key:?} is lost"),
        Err(ObjectError::Unknown(_)) => assert!(found == before || found == after),
        Err(error) => assert!(is_transient(&error) && found == before, "{error}"),
    }
    found
}

/// Reads all keys until `is_done`, so that look-ups race with changes.
async fn keep_reading(bed: &Bed, is_done: &Cell<bool>) {
    while !is_done.get() {
        let read = |key| bed.read(key, VersionChoice::Current, ObjectRange::Suffix(9));
        for answer in join_all(KEYS.map(read)).await {
            assert!(!matches!(answer, Err(ObjectError::Damaged(_))));
        }
        bed.sleep(Duration::from_millis(5)).await;
    }
}

async fn run(seed: u64) {
    let mut random = Random::from_seed(seed);
    let geometry = Geometry {
        partitions: 2,
        container_bytes: [1 << 16, 1 << 30][random.index(2)],
        ..GEOMETRY
    };
    let bed = Bed::with(geometry, seed);
    let mut model: BTreeMap<&str, History> = BTreeMap::new();
    let (mut versioning, mut snapshot) = (Versioning::Off, None);
    for _ in 0..30 {
        bed.world().changes_until_loss = None;
        match random.below(24) {
            0..=1 => {
                versioning = [Versioning::Enabled, Versioning::Suspended][random.index(2)];
                persist(async || bed.bucket.usage().await).await;
                bed.set_versioning(versioning).await;
            }
            2 => drop(bed.release().await),
            3..=4 => snapshot = Some((bed.snapshot(), model.clone(), versioning)),
            5 => {
                if let Some((contents, then, was)) = snapshot.clone() {
                    bed.revert(contents);
                    (model, versioning) = (then, was);
                }
            }
            6..=7 => bed.world().has_lease = random.chance(2, 3),
            8..=13 => bed.world().changes_until_loss = Some(random.below(12)),
            _ => bed.sleep(Duration::from_millis(random.below(600))).await,
        }
        let is_done = Cell::new(false);
        let changes = KEYS.map(|key| {
            let before = model.remove(key).unwrap_or_default();
            let random = Random::from_seed(random.bits());
            change(&bed, (key, versioning), before, random)
        });
        let changing = async {
            model.extend(KEYS.into_iter().zip(join_all(changes).await));
            is_done.set(true);
        };
        join(changing, keep_reading(&bed, &is_done)).await;
    }
    bed.world().changes_until_loss = None;
    for upload in bed.bucket.uploads(everything()).await.unwrap().entries {
        bed.bucket.abort(&upload.key, upload.id).await.unwrap();
    }
    bed.release().await;
    let versions = model.values().flatten();
    let sizes = versions.map(|version| version.data.as_ref().map_or(0, Vec::len) as u64);
    let usage = bed.bucket.usage().await.unwrap();
    assert_eq!(usage.total_bytes, sizes.sum::<u64>());
    bed.crash();
}

#[tokio::test(start_paused = true)]
async fn random_requests_match_a_model_and_leak_nothing() {
    let seeds = std::env::var("HEDGEROW_MODEL_SEEDS").map_or(12, |count| count.parse().unwrap());
    for seed in 0..seeds {
        println!("seed {seed}");
        run(seed).await;
    }
}
