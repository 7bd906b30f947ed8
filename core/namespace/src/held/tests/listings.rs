//! Listings: their order, their pages and their cost.

use std::collections::BTreeSet;

use futures_util::future::{join, join_all};

use super::*;

/// Text of few characters, among them the lowest and the highest.
fn text(random: &mut Random, longest: u64) -> String {
    const CHARACTERS: [char; 6] = ['\0', '\u{1}', '/', 'a', 'ÿ', char::MAX];
    let length = random.below(longest + 1);
    (0..length).map(|_| CHARACTERS[random.index(6)]).collect()
}

/// The keys, each `copies` times, and the common prefixes that `range` asks for.
fn expected(keys: &BTreeSet<String>, range: &ListRange, copies: usize) -> Vec<String> {
    let mut names = BTreeSet::new();
    for key in keys.iter().filter(|key| key.starts_with(&range.prefix)) {
        names.insert(
            match key[range.prefix.len()..].split_once(&range.delimiter) {
                Some((folder, _)) if !range.delimiter.is_empty() => {
                    ([&range.prefix, folder, &range.delimiter].concat(), 1)
                }
                _ => (key.clone(), copies),
            },
        );
    }
    let later = names.into_iter().filter(|(name, _)| *name > range.after);
    later.flat_map(|(name, count)| vec![name; count]).collect()
}

/// Follows the pages to the end.
async fn all_pages<T>(
    mut range: ListRange,
    list: impl AsyncFn(ListRange) -> Result<Listing<T>, ObjectError>,
    name: impl Fn(&T) -> (String, Option<VersionChoice>),
) -> Vec<String> {
    let mut names = Vec::new();
    loop {
        let page = list(range.clone()).await.unwrap();
        let mut found: Vec<_> = page.entries.iter().map(&name).collect();
        assert!(found.is_sorted_by_key(|(key, _)| key) && page.prefixes.is_sorted());
        found.extend(page.prefixes.into_iter().map(|prefix| (prefix, None)));
        found.sort_by(|one, other| one.0.cmp(&other.0));
        names.extend(found.iter().map(|(key, _)| key.clone()));
        if !page.is_truncated {
            assert!(!found.is_empty() || names.is_empty(), "an empty last page");
            return names;
        }
        assert_eq!(found.len(), range.limit as usize);
        (range.after, range.after_version) = found.pop().unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn all_three_listings_agree_with_a_sorted_set() {
    let (bed, mut random) = (Bed::new(), Random::from_seed(7));
    bed.set_versioning(Versioning::Enabled).await;
    let mut keys: BTreeSet<String> = (0..90).map(|_| text(&mut random, 4)).collect();
    keys.remove("");
    keys.insert("a".repeat(OBJECT_KEY_BYTES_MAX));
    bed.world().is_strict = false;
    for key in keys.iter().chain(&keys) {
        bed.put(key, b"").await;
        bed.create_upload(key).await;
    }
    bed.world().is_strict = true;
    let version = |head: &ObjectHead| (head.key.clone(), Some(VersionChoice::Exactly(head.stamp)));
    let upload = |one: &Upload| (one.key.clone(), Some(VersionChoice::Exactly(one.id)));
    for round in 0..120 {
        let mut range = ListRange {
            prefix: text(&mut random, 1),
            delimiter: text(&mut random, 2),
            after: text(&mut random, 3),
            after_version: None,
            limit: 1 + u32::try_from(random.below(12)).unwrap(),
        };
        let fields = [&mut range.prefix, &mut range.delimiter, &mut range.after];
        if let Some(field) = fields.into_iter().nth(round % 20) {
            *field = "a".repeat(3000);
        }
        let objects = all_pages(range.clone(), async |r| bed.bucket.list(r).await, version);
        assert_eq!(objects.await, expected(&keys, &range, 1), "{range:?}");
        let versions = all_pages(
            range.clone(),
            async |r| bed.bucket.versions(r).await,
            version,
        );
        assert_eq!(versions.await, expected(&keys, &range, 2), "{range:?}");
        let uploads = all_pages(range.clone(), async |r| bed.bucket.uploads(r).await, upload);
        assert_eq!(uploads.await, expected(&keys, &range, 2), "{range:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_page_fetches_few_more_rows_than_it_lists_and_no_delete_marker() {
    let geometry = Geometry {
        partitions: PARTITIONS_DEFAULT,
        ..GEOMETRY
    };
    let bed = Bed::with(geometry, 1);
    bed.world().is_strict = false;
    bed.set_versioning(Versioning::Enabled).await;
    for thousand in 0..4 {
        let change = async |number| match thousand {
            0 => drop(bed.delete(&format!("0/{number}")).await),
            _ => drop(bed.put(&format!("{thousand}/{number}"), b"").await),
        };
        join_all((0..1000).map(change)).await;
    }
    bed.rest().await;
    bed.counts();
    let page = bed.bucket.list(everything()).await.unwrap();
    assert!(page.entries.len() == 1000 && page.is_truncated);
    let counts = bed.counts();
    assert!(
        counts.rows_scanned < 1350 && counts.scans < 20,
        "{counts:?}"
    );
    let folders = ListRange {
        delimiter: "/".into(),
        ..everything()
    };
    let page = bed.bucket.list(folders).await.unwrap();
    assert_eq!(page.prefixes, ["1/", "2/", "3/"]);
    assert_eq!(bed.counts().rows_scanned, 3 * 16);
}

#[tokio::test(start_paused = true)]
async fn a_listing_of_versions_misses_no_key_that_is_being_overwritten() {
    let bed = Bed::new();
    let keys: Vec<String> = (10..26).map(|number| number.to_string()).collect();
    let overwrite = || join_all(keys.iter().map(|key| bed.put(key, b"")));
    overwrite().await;
    for _ in 0..40 {
        let (page, _) = join(bed.bucket.versions(everything()), overwrite()).await;
        let listed = page.unwrap().entries.into_iter().map(|head| head.key);
        assert_eq!(listed.collect::<Vec<_>>(), keys);
    }
}
