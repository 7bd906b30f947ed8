//! [`Reader`]: the bytes of a response or a copy, from ranges of objects and segments.
//!
//! Invariants: a segment is authorized, and compared with its manifest, when it is opened; one
//! object is open at a time, so memory is bounded.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream;
use hedgerow_env::event;
use hedgerow_http::{Body, BodyError};
use hedgerow_namespace::{Bucket, Download};
use hedgerow_protocol::{ObjectRange, Stamp, VersionChoice};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::StatusCode;
use hyper::body::Frame;

use super::manifest::{self, DEPTH_MAX, Reference, Segment, Segments, Summary};
use super::origin::Origin;
use crate::error::{Error, Result};
use crate::text;

/// What is passed over in search of the first object: the head of a range, and inline data. Nested
/// manifests can have any amount of that.
const LITERALS_AHEAD_MAX: usize = 2;

/// Bytes that are still to be produced.
pub(super) enum Piece {
    Literal(Bytes),
    Open(Box<Download>),
    Version {
        bucket: Bucket,
        key: String,
        stamp: Stamp,
        range: Range<u64>,
    },
    Segments(Cursor),
}

/// A position in a manifest.
pub(super) struct Cursor {
    segments: Arc<Segments>,
    index: usize,
    /// What is left, counted from the start of the segment at `index`.
    range: Range<u64>,
    /// The manifests above this one.
    depth: u32,
}

impl Piece {
    pub(super) fn slice(data: &Bytes, range: Range<u64>) -> Self {
        let offset = |at| usize::try_from(at).expect("within bytes in memory");
        // Copied, so that a few bytes on their way do not keep all of `data` in memory.
        let part = &data[offset(range.start)..offset(range.end)];
        Self::Literal(Bytes::copy_from_slice(part))
    }

    pub(super) fn segments(segments: Arc<Segments>, range: Range<u64>, depth: u32) -> Self {
        Self::Segments(Cursor {
            segments,
            index: 0,
            range,
            depth,
        })
    }
}

impl Cursor {
    /// The index of the next segment that has bytes of the range, and which.
    fn advance(&mut self) -> Option<(usize, Range<u64>)> {
        while !self.range.is_empty() {
            let (index, Range { start, end }) = (self.index, self.range.clone());
            let length = self.segments.list[index].length();
            self.index += 1;
            self.range = start.saturating_sub(length)..end.saturating_sub(length);
            if start < length {
                return Some((index, start..end.min(length)));
            }
        }
        None
    }
}

pub(super) struct Reader {
    origin: Origin,
    pieces: VecDeque<Piece>,
    /// The container of the last segment, which is usually that of the next.
    container: Option<(String, Bucket)>,
}

impl Reader {
    pub(super) fn new(origin: Origin, pieces: Vec<Piece>) -> Self {
        Self {
            origin,
            pieces: pieces.into(),
            container: None,
        }
    }

    /// The next bytes; `None` at the end.
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>> {
        while let Some(piece) = self.pieces.pop_front() {
            match piece {
                Piece::Literal(data) => return Ok(Some(data)),
                Piece::Open(mut download) => {
                    if let Some(data) = download.next().await? {
                        self.pieces.push_front(Piece::Open(download));
                        return Ok(Some(data));
                    }
                }
                closed => self.open(closed).await?,
            }
        }
        Ok(None)
    }

    /// Opens the first object, so that its failure can still be the response's status.
    pub(super) async fn start(&mut self) -> Result<()> {
        let mut literals = Vec::new();
        while literals.len() < LITERALS_AHEAD_MAX
            && let Some(piece) = self.pieces.pop_front()
        {
            match piece {
                Piece::Open(_) => {
                    self.pieces.push_front(piece);
                    break;
                }
                Piece::Literal(_) => literals.push(piece),
                closed => self.open(closed).await?,
            }
        }
        for literal in literals.into_iter().rev() {
            self.pieces.push_front(literal);
        }
        Ok(())
    }

    /// A body that breaks the connection off at the first error.
    pub(super) fn into_body(self) -> Body {
        let frames = stream::try_unfold(self, |mut reader| async move {
            match reader.next().await {
                Ok(data) => Ok(data.map(|data| (Frame::data(data), reader))),
                Err(error) => {
                    let reason = error.to_string();
                    if let Origin::Swift(session, _) = &reader.origin {
                        let path = &session.request.path;
                        event!(
                            session.env(),
                            Warn,
                            "swift",
                            "GET {path:?} broke off: {reason:?}"
                        );
                    }
                    Err(BodyError::Broken(reason))
                }
            }
        });
        StreamBody::new(frames).boxed_unsync()
    }

    /// Takes one step from a version or a manifest towards bytes, and puts the result in front.
    async fn open(&mut self, piece: Piece) -> Result<()> {
        let opened = match piece {
            Piece::Literal(_) | Piece::Open(_) => piece,
            Piece::Version {
                bucket,
                key,
                stamp,
                range,
            } => {
                let range = ObjectRange::Between(range.start, range.end);
                let download = bucket.get(&key, VersionChoice::Exactly(stamp), range).await;
                match download.map_err(Error::from) {
                    Err(error) if error.is_not_found() => {
                        return Err(Error::unavailable("the object was replaced meanwhile"));
                    }
                    download => Piece::Open(Box::new(download?)),
                }
            }
            Piece::Segments(mut cursor) => {
                let Some((index, range)) = cursor.advance() else {
                    return Ok(());
                };
                let opened = match &cursor.segments.list[index] {
                    Segment::Inline(data) => Piece::slice(data, range),
                    Segment::Object(object) => {
                        let opened = self.open_segment(object, range, cursor.depth).await;
                        opened.map_err(|error| unreadable(&self.origin, object, error))?
                    }
                };
                self.pieces.push_front(Piece::Segments(cursor));
                opened
            }
        };
        self.pieces.push_front(opened);
        Ok(())
    }

    async fn open_segment(
        &mut self,
        object: &Reference,
        within: Range<u64>,
        depth: u32,
    ) -> Result<Piece> {
        let range = object.range.start + within.start..object.range.start + within.end;
        let bucket = match self.container.take() {
            Some((name, bucket)) if name == object.container => bucket,
            _ => self.origin.open(&object.container).await?,
        };
        self.container = Some((object.container.clone(), bucket.clone()));
        let wanted = if object.is_manifest {
            ObjectRange::All
        } else {
            ObjectRange::Between(range.start, range.end)
        };
        let download = (bucket.get(&object.key, VersionChoice::Current, wanted)).await?;
        self.origin.check_read(&bucket, download.head())?;
        let found = Summary::as_segment(download.head());
        if (&found.etag, found.size, found.depth > 0)
            != (&object.etag, object.size, object.is_manifest)
        {
            return Err(Error::conflict("it has changed"));
        }
        if !object.is_manifest {
            return Ok(Piece::Open(Box::new(download)));
        }
        if depth >= DEPTH_MAX {
            return Err(Error::conflict("manifests are nested too deeply"));
        }
        let (list, memory) = (manifest::read(download).await?, None);
        let segments = Segments { list, memory };
        Ok(Piece::segments(segments.into(), range, depth + 1))
    }
}

/// In Swift a segment that is missing or forbidden is a conflict: the large object itself is neither.
fn unreadable(origin: &Origin, object: &Reference, error: Error) -> Error {
    let status = match (error.client_status(), origin) {
        (None, _) => return error,
        (Some(StatusCode::FORBIDDEN), Origin::Foreign(..)) => StatusCode::FORBIDDEN,
        _ => StatusCode::CONFLICT,
    };
    let name = text::encode(&format!("{}/{}", object.container, object.key));
    Error::new(
        status,
        format!("the segment {name} cannot be read: {error}"),
    )
}
