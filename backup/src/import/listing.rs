//! Reads a page of a source's versions or objects. Pure.
//!
//! Invariant: a page that is cut short, or is no listing, is an error and never an empty page.

use std::collections::BTreeSet;

use percent_encoding::percent_decode_str;
use serde::Deserialize;

/// A version or a delete marker at the source.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Listed {
    pub(super) key: String,
    /// `None` in a bucket that has never had versioning.
    pub(super) version_id: Option<String>,
    #[serde(default)]
    is_latest: bool,
    #[serde(default)]
    last_modified: String,
    #[serde(default, rename = "ETag")]
    pub(super) etag: String,
    #[serde(default)]
    pub(super) size: u64,
    #[serde(skip)]
    pub(super) is_marker: bool,
    /// Its page does not tell its place among the entries of its key.
    #[serde(skip)]
    pub(super) is_doubtful: bool,
}

#[derive(Deserialize)]
enum Element {
    Version(Listed),
    Contents(Listed),
    DeleteMarker(Listed),
    EncodingType(String),
    IsTruncated(bool),
    NextKeyMarker(String),
    NextVersionIdMarker(String),
    NextContinuationToken(String),
    #[serde(other)]
    Other,
}

#[derive(Deserialize)]
struct Document {
    #[serde(rename = "$value", default)]
    elements: Vec<Element>,
}

/// The parameters that ask for the next page, by ascending name.
pub(super) type Cursor = Vec<(&'static str, String)>;

impl Listed {
    /// The current version of `key`, of which nothing else is known.
    pub(super) fn of_key(key: &str) -> Self {
        Self {
            key: key.into(),
            ..Self::default()
        }
    }

    /// Tells it from every other version of its key. The null version is replaced in place.
    pub(super) fn origin(&self) -> String {
        match self.version_id.as_deref() {
            None | Some("null" | "") => format!("null {} {}", self.second(), self.etag),
            Some(id) => id.to_owned(),
        }
    }

    fn second(&self) -> &str {
        self.last_modified.get(..19).unwrap_or_default()
    }
}

/// S3 writes a space as `+`, and other services as `%20`. All write a plus as `%2B`.
fn decoded(text: &str) -> Result<String, String> {
    let text = text.replace('+', " ");
    let key = percent_decode_str(&text).decode_utf8();
    key.map(Into::into)
        .map_err(|_| format!("the key {text} is not UTF-8"))
}

/// The entries of a page, with those of one key together, and what follows it.
pub(super) fn parse(xml: &[u8]) -> Result<(Vec<Listed>, Option<Cursor>), String> {
    let document: Document = quick_xml::de::from_reader(xml).map_err(|it| it.to_string())?;
    let (mut entries, mut cursor) = (Vec::new(), Cursor::new());
    let (mut is_encoded, mut is_truncated) = (false, None);
    for element in document.elements {
        match element {
            Element::Version(entry) | Element::Contents(entry) => entries.push(entry),
            Element::DeleteMarker(entry) => entries.push(Listed {
                is_marker: true,
                ..entry
            }),
            Element::EncodingType(kind) => is_encoded = kind == "url",
            Element::IsTruncated(flag) => is_truncated = Some(flag),
            Element::NextKeyMarker(key) => cursor.push(("key-marker", key)),
            Element::NextVersionIdMarker(id) => cursor.push(("version-id-marker", id)),
            Element::NextContinuationToken(token) => cursor.push(("continuation-token", token)),
            Element::Other => {}
        }
    }
    for entry in &mut entries {
        entry.etag = entry.etag.trim_matches('"').to_owned();
        if is_encoded {
            entry.key = decoded(&entry.key)?;
        }
    }
    cursor.retain(|(_, value)| !value.is_empty());
    // Ceph leaves this marker as it is, even if it encodes the keys.
    if let Some((_, marker)) = cursor.iter_mut().find(|it| it.0 == "key-marker")
        && is_encoded
        && !entries.iter().any(|entry| entry.key == *marker)
    {
        *marker = decoded(marker)?;
    }
    let are_apart = entries.is_sorted_by_key(|entry| entry.is_marker);
    entries.sort_by(|one, other| one.key.cmp(&other.key));
    if are_apart {
        (entries.chunk_by_mut(|one, other| one.key == other.key)).for_each(interleave);
    }
    match is_truncated.ok_or("it does not say whether more follows")? {
        true if cursor.is_empty() => Err("it does not say where the next page begins".into()),
        is_truncated => Ok((entries, is_truncated.then_some(cursor))),
    }
}

/// Merges a key's versions and the markers that follow them by their times, as far as those tell.
/// Some services list the two apart, and give a marker's time in whole seconds.
fn interleave(entries: &mut [Listed]) {
    let (versions, markers) = entries.split_at(entries.partition_point(|it| !it.is_marker));
    let (mut versions, mut merged) = (versions.iter().peekable(), Vec::new());
    for marker in markers {
        while let Some(later) = versions.next_if(|it| it.second() > marker.second()) {
            merged.push(later.clone());
        }
        merged.push(Listed {
            is_doubtful: (versions.peek()).is_some_and(|it| it.second() == marker.second()),
            ..marker.clone()
        });
    }
    merged.extend(versions.cloned());
    entries.clone_from_slice(&merged);
}

/// Appends a page to `held`. A service whose cursor's version has gone may begin its key again.
pub(super) fn continue_with(held: &mut Vec<Listed>, page: Vec<Listed>) {
    let again = page
        .iter()
        .filter(|it| held.last().is_some_and(|last| last.key == it.key));
    let again = BTreeSet::from_iter(again.map(Listed::origin));
    held.retain(|it| !again.contains(&it.origin()));
    held.extend(page);
}

/// The keys that end in `page`, each with its entries. `held` has those of the key that may go on.
pub(super) fn ended_keys(
    held: &mut Vec<Listed>,
    page: Vec<Listed>,
    next: Option<&Cursor>,
) -> Vec<Vec<Listed>> {
    continue_with(held, page);
    held.sort_by(|one, other| one.key.cmp(&other.key));
    let marker = next.into_iter().flatten().find(|it| it.0 == "key-marker");
    let open = marker.and_then(|(_, key)| held.iter().find(|it| it.key == *key).or(held.last()));
    let open = open.map(|it| it.key.clone());
    let ended = Vec::from_iter(held.extract_if(.., |it| Some(&it.key) != open.as_ref()));
    let keys = ended.chunk_by(|one, other| one.key == other.key);
    keys.map(<[Listed]>::to_vec).collect()
}

/// Turns the entries of one key round. Some services list a current null version last. The mark of
/// the current one may also lag behind a write, so by itself it moves no other.
pub(super) fn oldest_first(entries: &mut [Listed]) {
    let is_current = |it: &Listed| {
        let is_null = it.version_id.as_deref() == Some("null");
        it.is_latest && (is_null || it.second() > entries[0].second())
    };
    if let Some(current) = entries.iter().position(is_current) {
        entries[..=current].rotate_right(1);
    }
    entries.reverse();
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(kind: &str, key: &str, id: &str, second: u8) -> String {
        format!(
            "<{kind}><Key>{key}</Key><VersionId>{id}</VersionId><IsLatest>{}</IsLatest>\
             <LastModified>2026-01-01T00:00:0{second}.000Z</LastModified><Owner><ID>o</ID></Owner>\
             <ETag>&quot;e&quot;</ETag></{kind}>",
            id == "new"
        )
    }

    fn page(body: &str) -> Result<(Vec<Listed>, Option<Cursor>), String> {
        let xml = format!("<?xml version=\"1.0\"?><R xmlns=\"x\"><Name>b</Name>{body}</R>");
        parse(xml.as_bytes())
    }

    #[test]
    fn markers_that_are_listed_apart_return_to_their_places() {
        let body = [
            entry("Version", "a+b%2B", "new", 3),
            entry("Version", "a+b%2B", "old", 1),
            entry("Version", "z", "other", 1),
            entry("DeleteMarker", "a%20b%2B", "gone", 2),
            "<EncodingType>url</EncodingType><IsTruncated>true</IsTruncated>".into(),
            "<NextKeyMarker>a b+</NextKeyMarker><NextVersionIdMarker/>".into(),
        ];
        let (mut entries, next) = page(&body.concat()).unwrap();
        assert_eq!(next, Some(vec![("key-marker", "a b+".into())]));
        assert_eq!(
            (entries[2].key.as_str(), entries[0].etag.as_str()),
            ("a b+", "e")
        );
        oldest_first(&mut entries[..3]);
        let origins = Vec::from_iter(entries.iter().map(Listed::origin));
        assert_eq!(origins, ["old", "gone", "new", "other"]);
    }

    fn listed(entries: &[(&str, &str, u8)]) -> Vec<Listed> {
        let body = entries
            .iter()
            .map(|(kind, id, second)| entry(kind, "k", id, *second));
        let body = String::from_iter(body) + "<IsTruncated>false</IsTruncated>";
        page(&body).unwrap().0
    }

    fn ids(entries: &[Listed]) -> String {
        let id = |it: &Listed| it.origin() + if it.is_doubtful { "?" } else { "" };
        entries.iter().map(id).collect()
    }

    #[test]
    fn times_never_reorder_versions_and_a_tie_with_a_marker_is_doubtful() {
        let (version, marker) = ("Version", "DeleteMarker");
        let check = |entries: &[(&str, &str, u8)]| ids(&listed(entries));
        assert_eq!(
            check(&[(marker, "M", 1), (version, "b", 2), (version, "a", 3)]),
            "Mba"
        );
        assert_eq!(
            check(&[(version, "b", 2), (version, "a", 3), (marker, "M", 1)]),
            "baM"
        );
        assert_eq!(
            check(&[(version, "b", 2), (version, "a", 1), (marker, "M", 1)]),
            "bM?a"
        );
    }

    #[test]
    fn a_mark_that_lags_behind_a_write_reorders_nothing() {
        for (second, expected) in [(1, "newb"), (2, "bnew")] {
            let mut entries = listed(&[("Version", "b", 1), ("Version", "new", second)]);
            oldest_first(&mut entries);
            assert_eq!(ids(&entries), expected);
        }
    }

    #[test]
    fn a_key_that_begins_again_has_each_version_once() {
        let of = |ids: &[&'static str]| {
            listed(&Vec::from_iter(ids.iter().map(|id| ("Version", *id, 1))))
        };
        let (mut held, next) = (Vec::new(), vec![("key-marker", "k".to_owned())]);
        assert!(ended_keys(&mut held, of(&["c", "b"]), Some(&next)).is_empty());
        let keys = ended_keys(&mut held, of(&["c", "b", "a"]), None);
        assert_eq!(
            (keys.len(), ids(&keys[0]), held),
            (1, "cba".into(), Vec::new())
        );
    }

    #[test]
    fn what_is_no_whole_listing_is_never_an_empty_one() {
        assert_eq!(
            page("<IsTruncated>false</IsTruncated>"),
            Ok((Vec::new(), None))
        );
        for wrong in ["", "<IsTruncated>true</IsTruncated>", "<Version><Key>a"] {
            assert!(page(wrong).is_err(), "{wrong}");
        }
        assert!(parse(b"<R><IsTruncated>false</IsTruncated>").is_err());
    }
}
