//! The manifests of large objects, as they are stored.
//!
//! A static one is the object's content, in Swift's JSON form, and a note has its [`Summary`]. A
//! dynamic one is a note with the container and prefix of its segments.

use std::ops::Range;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::{Bytes, BytesMut};
use hedgerow_env::Expansion;
use hedgerow_namespace::{Download, ObjectStore};
use hedgerow_protocol::{ObjectError, ObjectHead};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::ranges;
use crate::error::{Error, Result};
use crate::request::split_name;
use crate::text;

pub(super) const STATIC_NOTE: &str = hedgerow_namespace::saved::SWIFT_LARGE_OBJECT_NOTES[0];
pub(super) const DYNAMIC_NOTE: &str = hedgerow_namespace::saved::SWIFT_LARGE_OBJECT_NOTES[1];
/// Segments of one static manifest, inline data included; Swift's default.
pub(crate) const STATIC_SEGMENTS_MAX: usize = 1000;
/// Segments of a dynamic large object: one listing, which a reader keeps in memory.
pub(crate) const DYNAMIC_SEGMENTS_MAX: usize = 10_000;
/// Of a static manifest, as sent and as stored: room for the most segments with the longest names.
pub(crate) const MANIFEST_BYTES_MAX: usize = 4 << 20;
/// Levels of static manifests, as in Swift. A reader keeps one manifest of each in memory.
pub(super) const DEPTH_MAX: u32 = 10;

/// What HEAD and listings tell of a static large object.
pub(crate) struct Summary {
    pub(crate) size: u64,
    /// The MD5 of its segments' tags.
    pub(crate) etag: String,
    /// 1 if none of its segments is a static large object.
    pub(super) depth: u32,
}

impl Summary {
    pub(crate) fn of(head: &ObjectHead) -> Option<Self> {
        let mut fields = head.attributes.notes.get(STATIC_NOTE)?.split(' ');
        Some(Self {
            size: fields.next()?.parse().ok()?,
            etag: fields.next()?.to_owned(),
            depth: fields.next()?.parse().ok()?,
        })
    }

    /// The size and tag that an object has as a segment.
    pub(super) fn as_segment(head: &ObjectHead) -> Self {
        Self::of(head).unwrap_or_else(|| Self {
            size: head.size,
            etag: head.etag.clone(),
            depth: 0,
        })
    }

    pub(super) fn note(&self) -> String {
        format!("{} {} {}", self.size, self.etag, self.depth)
    }
}

/// One part of a large object.
pub(super) enum Segment {
    Inline(Bytes),
    Object(Reference),
}

/// The parts of a large object, with their memory.
#[derive(Default)]
pub(super) struct Segments {
    pub(super) list: Vec<Segment>,
    /// None for a nested manifest, which the outermost one has paid for.
    pub(super) memory: Option<Expansion>,
}

/// A segment that is another object of the account.
pub(super) struct Reference {
    pub(super) container: String,
    pub(super) key: String,
    /// What that object must still have.
    pub(super) etag: String,
    pub(super) size: u64,
    /// Its bytes that belong to the large object.
    pub(super) range: Range<u64>,
    /// It is a static large object itself.
    pub(super) is_manifest: bool,
}

impl Segment {
    pub(super) fn length(&self) -> u64 {
        match self {
            Self::Inline(data) => data.len() as u64,
            Self::Object(object) => object.range.end - object.range.start,
        }
    }
}

impl Reference {
    /// Its range as a manifest writes it, unless that is the whole object.
    pub(super) fn partial_range(&self) -> Option<String> {
        let Range { start, end } = self.range;
        (self.range != (0..self.size)).then(|| format!("{start}-{}", end - 1))
    }
}

/// An item of a stored manifest.
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
pub(super) enum Stored {
    Inline {
        data: String,
    },
    Object {
        name: String,
        hash: String,
        bytes: u64,
        content_type: String,
        last_modified: String,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        range: Option<String>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        sub_slo: Option<bool>,
    },
}

impl Stored {
    fn into_segment(self) -> Option<Segment> {
        match self {
            Self::Inline { data } => Some(Segment::Inline(STANDARD.decode(data).ok()?.into())),
            Self::Object {
                name,
                hash,
                bytes,
                range,
                sub_slo,
                ..
            } => {
                let (container, key) = split_name(&name).ok()?;
                Some(Segment::Object(Reference {
                    container: container.into(),
                    key: key.into(),
                    etag: hash,
                    size: bytes,
                    range: match range {
                        Some(range) => ranges::resolve(ranges::parse_one(&range)?, bytes)?,
                        None => 0..bytes,
                    },
                    is_manifest: sub_slo == Some(true),
                }))
            }
        }
    }
}

/// Reads the segments of the static manifest that `download` has all of. It takes the memory of the
/// nested manifests too, since they are read when the response can no longer be refused.
pub(super) async fn load(download: Download, store: &ObjectStore) -> Result<Segments> {
    let head = download.head();
    let size = usize::try_from(head.size).map_or(0, |size| size.min(MANIFEST_BYTES_MAX));
    let nested = Summary::of(head).map_or(0, |it| it.depth.clamp(1, DEPTH_MAX) - 1);
    let mut memory = store.expansion();
    let kept = 2 * size + nested as usize * MANIFEST_BYTES_MAX;
    memory.add(kept).map_err(ObjectError::from)?;
    // The text and its parsed form, for a moment.
    memory.add(2 * size).map_err(ObjectError::from)?;
    let list = read(download).await?;
    memory.remove(2 * size);
    let memory = Some(memory);
    Ok(Segments { list, memory })
}

/// As [`load`], for a manifest whose memory has been taken.
pub(super) async fn read(mut download: Download) -> Result<Vec<Segment>> {
    let damaged = || Error::from(ObjectError::Damaged("a manifest cannot be read".into()));
    let summary = Summary::of(download.head()).ok_or_else(damaged)?;
    if download.head().size > MANIFEST_BYTES_MAX as u64 {
        return Err(damaged());
    }
    let mut json = BytesMut::new();
    while let Some(data) = download.next().await? {
        json.extend_from_slice(&data);
    }
    let items: Vec<Stored> = serde_json::from_slice(&json).map_err(|_| damaged())?;
    let segments: Option<Vec<Segment>> = items.into_iter().map(Stored::into_segment).collect();
    (segments.filter(|segments| total_length(segments) == Some(summary.size))).ok_or_else(damaged)
}

fn total_length(segments: &[Segment]) -> Option<u64> {
    (segments.iter()).try_fold(0_u64, |sum, segment| sum.checked_add(segment.length()))
}

impl Segments {
    /// The manifest in the form that a client sends.
    pub(super) fn into_raw(self) -> Bytes {
        let text = raw(&self.list);
        match self.memory {
            Some(memory) => memory.attach(text),
            None => text,
        }
    }
}

fn raw(segments: &[Segment]) -> Bytes {
    let items = segments.iter().map(|segment| match segment {
        Segment::Inline(data) => json!({"data": STANDARD.encode(data)}),
        Segment::Object(object) => {
            let path = format!("/{}/{}", object.container, object.key);
            let mut item = json!({"path": path, "etag": object.etag, "size_bytes": object.size});
            if let Some(range) = object.partial_range() {
                item["range"] = range.into();
            }
            item
        }
    });
    Value::Array(items.collect()).to_string().into()
}

/// The container and the prefix that `X-Object-Manifest` names.
pub(crate) fn parse_dynamic(header: &str) -> Result<(String, String)> {
    let invalid = || Error::bad_request("X-Object-Manifest must be CONTAINER/PREFIX");
    let decoded = text::decode(header).ok_or_else(invalid)?;
    if decoded.starts_with('/') || !decoded.contains('/') {
        return Err(invalid());
    }
    let (container, prefix) = split_name(&decoded)?;
    Ok((container.into(), prefix.into()))
}
