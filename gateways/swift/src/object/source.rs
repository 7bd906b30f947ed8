//! [`Source`]: an object as a GET or a copy sees it, be it plain or large.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use hedgerow_iam::Action;
use hedgerow_namespace::{Bucket, Download};
use hedgerow_protocol::{ObjectHead, ObjectRange, VersionChoice};
use hyper::Method;

use super::manifest::{self, DYNAMIC_NOTE, STATIC_NOTE, Segment, Segments, Summary};
use super::origin::Origin;
use super::reader::Piece;
use super::{Place, conditions, content_type, large, ranges, versions};
use crate::auth::Level;
use crate::error::{Error, Result};
use crate::request::Request;
use crate::session::Session;
use crate::text;

enum Content {
    /// The object's own bytes, of which some may be on their way.
    Own(Bucket, Option<Box<Download>>),
    Segments(Arc<Segments>),
    /// A static manifest in the form that a client sends.
    Raw(Bytes),
}

pub(super) struct Source {
    pub(super) head: ObjectHead,
    pub(super) size: u64,
    /// Without quotes.
    pub(super) etag: String,
    pub(super) content_type: String,
    /// The size and the tag are those of its segments.
    pub(super) is_large: bool,
    /// Its id, unless its container has never had versioning.
    pub(super) version: Option<String>,
    /// The version outlives an overwrite or a delete.
    pub(super) is_kept: bool,
    content: Content,
}

/// Which bytes of a [`Source`] a request asks for.
pub(super) enum Selection {
    All,
    /// At least one, and none is empty.
    Ranges(Vec<Range<u64>>),
    /// It has none of them, for this reason.
    Unsatisfiable(&'static str),
}

impl Source {
    /// Opens an object. With `wants_raw`, a manifest that is asked for is in a client's form.
    pub(super) async fn open(session: &Session, place: Place<'_>, wants_raw: bool) -> Result<Self> {
        let request = &session.request;
        let bucket = place.open(session, Action::GetObject).await?;
        let version = versions::requested(session, place.tenant, Level::Read)?;
        let has_part = part_number(request)?.is_some();
        let (head, download) = if request.method == Method::HEAD && !has_part && !wants_raw {
            (bucket.head(place.key, version).await?, None)
        } else {
            let download = Box::new(begin(&bucket, (place.key, version), request).await?);
            (download.head().clone(), Some(download))
        };
        let mut source = Self {
            size: head.size,
            etag: head.etag.clone(),
            content_type: content_type(&head).into(),
            is_large: false,
            version: versions::id_in(&bucket, &head),
            is_kept: versions::is_kept(&bucket, &head),
            content: Content::Own(bucket, download),
            head,
        };
        let wants_manifest = request.is_manifest("get");
        if let Some(summary) = Summary::of(&source.head) {
            if !wants_manifest {
                (source.size, source.etag, source.is_large) = (summary.size, summary.etag, true);
                source.content = Content::Segments(source.load().await?.into());
            } else if wants_raw {
                let raw = source.load().await?.into_raw();
                (source.size, source.etag) = (raw.len() as u64, text::md5_hex(&raw));
                source.content = Content::Raw(raw);
            } else {
                source.content_type = "application/json; charset=utf-8".into();
            }
        } else if let Some(header) = source.head.attributes.notes.get(DYNAMIC_NOTE)
            && !wants_manifest
        {
            let (origin, is_read) = (
                Origin::of(session, place.tenant),
                request.method != Method::HEAD,
            );
            let (segments, size, etag) = large::list(&origin, header, is_read).await?;
            (source.size, source.etag, source.is_large) = (size, etag, true);
            source.content = Content::Segments(segments.into());
        }
        Ok(source)
    }

    /// A static manifest's segments; none for a HEAD that does not need them.
    async fn load(&mut self) -> Result<Segments> {
        if let Content::Own(bucket, download) = &mut self.content
            && let Some(download) = download.take()
        {
            return manifest::load(*download, bucket.store()).await;
        }
        Ok(Segments::default())
    }

    pub(super) fn raw_manifest(&self) -> Option<Bytes> {
        match &self.content {
            Content::Raw(raw) => Some(raw.clone()),
            Content::Own(..) | Content::Segments(_) => None,
        }
    }

    /// The segments that `part-number` counts: those of a static large object.
    pub(super) fn parts(&self) -> Option<&[Segment]> {
        match &self.content {
            Content::Segments(segments) if is_static(&self.head) => Some(&segments.list),
            _ => None,
        }
    }

    pub(super) fn select(&self, request: &Request) -> Result<Selection> {
        if let Some(number) = part_number(request)? {
            return Ok(self.select_part(number));
        }
        let wanted = ranges::parse(request.header("range").unwrap_or_default());
        // As in Swift, a dynamic large object ignores a request for several ranges.
        let is_dynamic = self.is_large && !is_static(&self.head);
        if wanted.is_empty()
            || wanted.len() > 1 && is_dynamic
            || request.method == Method::HEAD
            || !conditions::allows_range(request, &self.etag, self.head.modified)
        {
            return Ok(Selection::All);
        }
        let resolve = |range| ranges::resolve(range, self.size);
        let found: Vec<_> = wanted.into_iter().filter_map(resolve).collect();
        let lengths = found
            .iter()
            .map(|range| u128::from(range.end - range.start));
        Ok(match lengths.sum::<u128>() {
            0 => Selection::Unsatisfiable("The requested range is not satisfiable"),
            // Overlapping ranges must not multiply the response.
            total if total > u128::from(self.size) => Selection::All,
            _ => Selection::Ranges(found),
        })
    }

    fn select_part(&self, number: usize) -> Selection {
        let range = match self.parts() {
            None if number == 1 => return Selection::All,
            None => None,
            Some(parts) => parts.get(number - 1).map(|part| {
                let start: u64 = parts[..number - 1].iter().map(Segment::length).sum();
                start..start + part.length()
            }),
        };
        match range.filter(|range| !range.is_empty()) {
            Some(range) => Selection::Ranges(Vec::from([range])),
            None => Selection::Unsatisfiable("The requested part number is not satisfiable"),
        }
    }

    /// What a reader needs to produce `range`.
    pub(super) fn piece(&mut self, range: Range<u64>) -> Piece {
        match &mut self.content {
            Content::Raw(raw) => Piece::slice(raw, range),
            Content::Segments(segments) => Piece::segments(Arc::clone(segments), range, 0),
            Content::Own(bucket, download) => {
                match download.take_if(|open| open.range() == range) {
                    Some(download) => Piece::Open(download),
                    None => Piece::Version {
                        bucket: bucket.clone(),
                        key: self.head.key.clone(),
                        stamp: self.head.stamp,
                        range,
                    },
                }
            }
        }
    }
}

fn is_static(head: &ObjectHead) -> bool {
    head.attributes.notes.contains_key(STATIC_NOTE)
}

/// Opens the first range that is asked for, so that most reads take one request to the holder; but
/// all of a static manifest.
async fn begin(
    bucket: &Bucket,
    (key, version): (&str, VersionChoice),
    request: &Request,
) -> Result<Download> {
    let wanted = ranges::parse(request.header("range").unwrap_or_default());
    let first = wanted.first().copied().unwrap_or_default();
    let download = bucket.get(key, version, first).await?;
    if is_static(download.head()) && download.range() != (0..download.head().size) {
        return Ok((bucket.get(key, version, ObjectRange::All)).await?);
    }
    Ok(download)
}

fn part_number(request: &Request) -> Result<Option<usize>> {
    let Some(number) = request.parameter("part-number") else {
        return Ok(None);
    };
    if request.header("range").is_some() {
        return Err(Error::unsupported("Range together with part-number"));
    }
    match text::number(number) {
        Some(number @ 1..) => Ok(Some(usize::try_from(number).unwrap_or(usize::MAX))),
        _ => Err(Error::bad_request(
            "Part number must be an integer greater than 0",
        )),
    }
}
