//! Finding a large object's segments: verifying a client's static manifest, or listing a prefix.
//!
//! Invariant: the caller may read every segment, so a manifest tells it nothing new.

use std::collections::BTreeMap;
use std::sync::Mutex;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hedgerow_iam::Action;
use hedgerow_protocol::{LISTED_MAX, ListRange, ObjectError, ObjectHead, VersionChoice};
use serde::de::{self, IgnoredAny};
use serde::{Deserialize, Deserializer};

use super::manifest::{
    self, DEPTH_MAX, DYNAMIC_NOTE, DYNAMIC_SEGMENTS_MAX, MANIFEST_BYTES_MAX, Reference,
    STATIC_SEGMENTS_MAX, Segment, Segments, Stored, Summary,
};
use super::origin::Origin;
use super::{Place, concurrently, content_type, ranges};
use crate::error::{Error, Result};
use crate::limits::{Intent, name_of};
use crate::names::Tenant;
use crate::request::split_name;
use crate::session::{Access, Session};
use crate::text;

/// An item of a manifest as a client sends it. A misspelt key must not turn a check off.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Item {
    path: Option<String>,
    etag: Option<String>,
    size_bytes: Option<Size>,
    range: Option<String>,
    data: Option<String>,
}

/// A number, or a string of digits.
struct Size(u64);

impl<'de> Deserialize<'de> for Size {
    fn deserialize<D: Deserializer<'de>>(input: D) -> std::result::Result<Self, D::Error> {
        input.deserialize_any(SizeVisitor).map(Self)
    }
}

/// Unlike an untagged enum, it refuses an array before it has buffered all of it.
struct SizeVisitor;

impl de::Visitor<'_> for SizeVisitor {
    type Value = u64;

    fn expecting(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("a size in bytes")
    }

    fn visit_u64<E>(self, size: u64) -> std::result::Result<u64, E> {
        Ok(size)
    }

    fn visit_str<E: de::Error>(self, digits: &str) -> std::result::Result<u64, E> {
        text::number(digits).ok_or_else(|| E::custom("size_bytes is not a number"))
    }
}

/// A static manifest whose segments were found as it describes them.
pub(super) struct Verified {
    pub(super) json: Vec<u8>,
    pub(super) summary: Summary,
}

/// Verifies the manifest that is to be stored at `place`.
pub(super) async fn verify(session: &Session, place: Place<'_>, json: &[u8]) -> Result<Verified> {
    let items = parse(json, place)?;
    let all = check_all(session, place.tenant, &items).await?;
    let (mut stored, mut errors) = (Vec::new(), Vec::new());
    let (mut size, mut tags, mut depth) = (0_u64, String::new(), 1);
    for (index, (item, checked)) in items.iter().zip(all).enumerate() {
        let label = (item.path.as_deref()).map_or_else(|| format!("Index {index}"), text::encode);
        match checked {
            Ok(checked) => {
                stored.push(checked.stored);
                tags.push_str(&checked.tag);
                depth = depth.max(checked.depth + 1);
                size = (size.checked_add(checked.length))
                    .ok_or_else(|| Error::too_large("the segments have 16 EiB or more"))?;
            }
            Err(reason) => errors.push(format!("{label}, {reason}")),
        }
    }
    if !errors.is_empty() {
        let errors = errors.join("\n");
        return Err(Error::bad_request(format!("Errors:\n{errors}")));
    }
    let json = serde_json::to_vec(&stored).expect("strings and numbers");
    if json.len() > MANIFEST_BYTES_MAX {
        let message = format!("a manifest has at most {MANIFEST_BYTES_MAX} bytes as it is stored");
        return Err(Error::too_large(message));
    }
    let etag = text::md5_hex(tags.as_bytes());
    let summary = Summary { size, etag, depth };
    Ok(Verified { json, summary })
}

fn parse(json: &[u8], place: Place<'_>) -> Result<Vec<Item>> {
    let not_json = |error| Error::bad_request(format!("the manifest is not valid: {error}"));
    // Counted first, which takes no memory: an item is far larger than the shortest JSON for it.
    let counted: Vec<IgnoredAny> = serde_json::from_slice(json).map_err(not_json)?;
    if counted.len() > STATIC_SEGMENTS_MAX {
        let message = format!("a manifest has at most {STATIC_SEGMENTS_MAX} segments");
        return Err(Error::too_large(message));
    }
    let items: Vec<Item> = serde_json::from_slice(json).map_err(not_json)?;
    for (index, item) in items.iter().enumerate() {
        let invalid = |reason| Err(Error::bad_request(format!("Index {index}: {reason}")));
        let describes = item.etag.is_some() || item.size_bytes.is_some() || item.range.is_some();
        match (&item.path, &item.data) {
            (None, Some(_)) if !describes => {}
            (Some(path), None) => match split_name(path)? {
                ("", _) | (_, "") => return invalid("the path must be /CONTAINER/OBJECT"),
                name if name == (place.container, place.key) => {
                    return invalid("a manifest cannot be its own segment");
                }
                _ => {}
            },
            _ => return invalid("a segment has either a path or only data"),
        }
    }
    if items.iter().all(|item| item.path.is_none()) {
        return Err(Error::bad_request("a manifest needs a segment with a path"));
    }
    Ok(items)
}

/// Compares each item with its object. The inner errors are for the client.
async fn check_all(
    session: &Session,
    tenant: &Tenant,
    items: &[Item],
) -> Result<Vec<std::result::Result<Checked, String>>> {
    let mut buckets = BTreeMap::new();
    for path in items.iter().filter_map(|item| item.path.as_deref()) {
        let (container, _) = split_name(path)?;
        if !buckets.contains_key(container) {
            let bucket = session.open(tenant, container, Access::Read, Intent::CheckedLater);
            buckets.insert(container, bucket.await);
        }
    }
    let (buckets, memory) = (&buckets, &Mutex::new(session.gateway.store.expansion()));
    let check = |index: usize| async move {
        let item = &items[index];
        let Some(path) = &item.path else {
            return Ok(check_inline(item));
        };
        let (container, key) = split_name(path)?;
        let head = async {
            let bucket = buckets[container].clone()?;
            session.check_limits(name_of(&bucket), Action::GetObject, key)?;
            Ok::<_, Error>(bucket.head(key, VersionChoice::Current).await?)
        };
        let head = match head.await {
            Ok(head) => head,
            Err(error) => return Ok(Err(error.client_status().ok_or(error)?.to_string())),
        };
        let bytes = 2 * (size_of::<Checked>() + content_type(&head).len());
        let added = memory.lock().expect("no panic under this lock").add(bytes);
        added.map_err(ObjectError::from)?;
        Ok(check_object(item, &head, index + 1 == items.len()))
    };
    concurrently(items.len(), check).await.into_iter().collect()
}

/// An item that is as the client described it.
struct Checked {
    stored: Stored,
    /// What it adds to the text whose MD5 is the large object's tag.
    tag: String,
    length: u64,
    depth: u32,
}

fn check_inline(item: &Item) -> std::result::Result<Checked, String> {
    let data = item.data.clone().unwrap_or_default();
    let bytes = STANDARD.decode(&data).ok().filter(|data| !data.is_empty());
    let bytes = bytes.ok_or("the data is empty, or not base64")?;
    Ok(Checked {
        stored: Stored::Inline { data },
        tag: text::md5_hex(&bytes),
        length: bytes.len() as u64,
        depth: 0,
    })
}

fn check_object(
    item: &Item,
    head: &ObjectHead,
    is_last: bool,
) -> std::result::Result<Checked, String> {
    let Summary { size, etag, depth } = Summary::as_segment(head);
    let faults = [
        (
            head.attributes.notes.contains_key(DYNAMIC_NOTE),
            "Dynamic Large Object",
        ),
        (depth >= DEPTH_MAX, "Too Deeply Nested"),
        (
            (item.size_bytes.as_ref()).is_some_and(|given| given.0 != size),
            "Size Mismatch",
        ),
        (
            item.etag
                .as_ref()
                .is_some_and(|given| text::unquote(given) != etag),
            "Etag Mismatch",
        ),
        (
            size == 0 && !is_last,
            "Too small; each segment must be at least 1 byte.",
        ),
    ];
    if let Some((_, fault)) = faults.into_iter().find(|(is_at_fault, _)| *is_at_fault) {
        return Err(fault.into());
    }
    let range = match &item.range {
        None => 0..size,
        Some(range) => (ranges::parse_one(range).and_then(|range| ranges::resolve(range, size)))
            .ok_or("Unsatisfiable Range")?,
    };
    let partial = (range != (0..size)).then(|| format!("{}-{}", range.start, range.end - 1));
    let path = item.path.as_deref().unwrap_or_default();
    Ok(Checked {
        tag: (partial.as_ref()).map_or_else(|| etag.clone(), |range| format!("{etag}:{range};")),
        length: range.end - range.start,
        depth,
        stored: Stored::Object {
            name: format!("/{}", path.strip_prefix('/').unwrap_or(path)),
            hash: etag,
            bytes: size,
            content_type: content_type(head).into(),
            last_modified: text::listed_time(head.modified),
            range: partial,
            sub_slo: (depth > 0).then_some(true),
        },
    })
}

/// The segments that `X-Object-Manifest` names now if they are to be read, their size, and their tag.
pub(super) async fn list(
    origin: &Origin,
    header: &str,
    is_read: bool,
) -> Result<(Segments, u64, String)> {
    let (container, prefix) = manifest::parse_dynamic(header)?;
    let bucket = origin.open_to_list(&container, &prefix).await?;
    let mut range = ListRange {
        prefix,
        limit: LISTED_MAX,
        ..ListRange::default()
    };
    let (mut list, mut memory) = (Vec::new(), bucket.store().expansion());
    let (mut count, mut total, mut tags) = (0, 0_u64, String::new());
    loop {
        let page = bucket.list(range.clone()).await?;
        let is_last = !page.is_truncated || page.entries.is_empty();
        for head in page.entries {
            let Summary { size, etag, depth } = Summary::as_segment(&head);
            let sum = total.checked_add(size);
            total = sum.ok_or_else(|| Error::conflict("the segments have 16 EiB or more"))?;
            count += 1;
            tags.push_str(&head.etag);
            range.after.clone_from(&head.key);
            let names = container.len() + head.key.len() + etag.len();
            let kept = usize::from(is_read) * (2 * size_of::<Segment>() + names);
            (memory.add(2 * head.etag.len() + kept)).map_err(ObjectError::from)?;
            list.extend(is_read.then(|| {
                Segment::Object(Reference {
                    container: container.clone(),
                    key: head.key,
                    etag,
                    size,
                    range: 0..size,
                    is_manifest: depth > 0,
                })
            }));
        }
        if count > DYNAMIC_SEGMENTS_MAX {
            return Err(Error::conflict(format!(
                "a dynamic large object has at most {DYNAMIC_SEGMENTS_MAX} segments"
            )));
        }
        if is_last {
            let memory = Some(memory);
            return Ok((
                Segments { list, memory },
                total,
                text::md5_hex(tags.as_bytes()),
            ));
        }
    }
}
