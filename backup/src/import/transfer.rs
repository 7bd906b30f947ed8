//! Copies one version into the bucket, whole or in the parts that it has at the source.
//!
//! Invariant: a version whose entity tag is made of MD5s, of parts that are known, is published
//! only if the bytes that the cluster has received give that tag.

use std::ops::Range;

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use hedgerow_admin::{AdminError, ErrorCode};
use hedgerow_protocol::{
    ImportReply, ImportStep, ImportedBody, ImportedVersion, Stamp, TRANSFER_BYTES_MAX,
};
use md5::{Digest as _, Md5};

use super::listing::Listed;
use super::plan::{likely_parts, part_count};
use super::source::Described;
use super::{Import, Locks, Stop};
use crate::object::is_hex;

const PIECE_BYTES: u64 = TRANSFER_BYTES_MAX as u64;
/// Pieces of a body that are read while an earlier one is written.
const PIECES_AHEAD: usize = 2;
/// Parts of one object that wait for a transfer or have one.
const PARTS_AT_ONCE: usize = 4;

type Outcome<T> = Result<T, Stop>;

fn mismatch(found: &str, entry: &Listed) -> Stop {
    let listed = &entry.etag;
    Stop::Key(format!(
        "its bytes give the entity tag {found}, and the source lists {listed}"
    ))
}

fn unexpected(reply: &ImportReply) -> Stop {
    AdminError::new(ErrorCode::Invalid, format!("unexpected answer {reply:?}")).into()
}

pub(super) fn stamp_of(reply: &ImportReply) -> Outcome<Stamp> {
    match reply {
        ImportReply::Stamp(stamp) => Ok(*stamp),
        other => Err(unexpected(other)),
    }
}

impl Import<'_> {
    /// Returns the new version, and whether its bytes were checked against the entity tag.
    pub(super) async fn copy(
        &self,
        entry: &Listed,
        newest: Option<Stamp>,
    ) -> Outcome<(Stamp, bool)> {
        let known = self.source.parts(entry).await?;
        let are_known = known.is_some();
        let parts = known.unwrap_or_else(|| likely_parts(entry.size, part_count(&entry.etag)));
        let first_end = parts
            .first()
            .map_or(entry.size, |size| *size)
            .min(PIECE_BYTES);
        let first = self.source.piece(entry, 0..first_end).await?;
        let mut described = Described::of(&first.headers, self.env.wall())?;
        if described.has_tags {
            described.attributes.tags = self.source.tags(entry).await?;
        }
        let attributes = &mut described.attributes;
        if attributes.retention.is_some() || attributes.legal_hold.is_some() {
            match self.options.locks {
                Some(Locks::Keep) => {}
                Some(Locks::Drop) => (attributes.retention, attributes.legal_hold) = (None, None),
                None => return Err(Stop::Key(super::NEEDS_LOCK_CHOICE.into())),
            }
        }
        let version = ImportedVersion {
            key: entry.key.clone(),
            origin: entry.origin(),
            attributes: described.attributes,
            is_encrypted: described.is_encrypted,
            newest,
        };
        if !parts.is_empty() {
            // MinIO has given plain objects tags that end in `-1`, and are no digest.
            let must_match = are_known && described.has_digest && parts.len() > 1;
            let first = (first.body, must_match);
            return self.copy_parts(entry, version, &parts, first).await;
        }
        let is_md5 = described.has_digest && entry.etag.len() == 32 && is_hex(&entry.etag);
        let body = ImportedBody {
            nonce: 0,
            version,
            part: None,
            size: entry.size,
            md5: is_md5.then(|| entry.etag.clone()),
        };
        match self.send_body(entry, 0, body, Some(first.body)).await? {
            ImportReply::Mismatch(found) => Err(mismatch(&found, entry)),
            reply => Ok((stamp_of(&reply)?, is_md5)),
        }
    }

    async fn copy_parts(
        &self,
        entry: &Listed,
        version: ImportedVersion,
        sizes: &[u64],
        (first, must_match): (Bytes, bool),
    ) -> Outcome<(Stamp, bool)> {
        let upload = stamp_of(&self.step(ImportStep::CreateUpload(version.clone())).await?)?;
        let (mut sends, mut start) = (Vec::new(), 0);
        for (number, &size) in (1..).zip(sizes) {
            let (version, first) = (&version, (number == 1).then(|| first.clone()));
            sends.push(async move {
                let body = ImportedBody {
                    nonce: 0,
                    version: version.clone(),
                    part: Some((upload, number)),
                    size,
                    md5: None,
                };
                match self.send_body(entry, start, body, first).await? {
                    ImportReply::Part(md5) => Ok(md5),
                    other => Err(unexpected(&other)),
                }
            });
            start += size;
        }
        let sends = stream::iter(sends).buffered(PARTS_AT_ONCE).boxed();
        let parts: Vec<String> = sends.try_collect().await?;
        let digests = hex::decode(parts.concat()).unwrap_or_default();
        let found = format!("{}-{}", hex::encode(Md5::digest(digests)), parts.len());
        let is_checked = found == entry.etag;
        if must_match && !is_checked {
            return Err(mismatch(&found, entry));
        }
        let completion = ImportStep::Complete {
            version,
            upload,
            parts,
            // Programs that synchronise compare it.
            etag: part_count(&entry.etag).map_or(found, |_| entry.etag.clone()),
        };
        Ok((stamp_of(&self.step(completion).await?)?, is_checked))
    }

    /// Sends the body that begins at `start` of the object. `first` is its first piece.
    async fn send_body(
        &self,
        entry: &Listed,
        start: u64,
        body: ImportedBody,
        first: Option<Bytes>,
    ) -> Outcome<ImportReply> {
        let _permit = self.transfers.acquire().await.expect("it stays open");
        let attempt = || async {
            let mut body = body.clone();
            body.nonce = self.env.random("import-body").bits();
            match self.send_pieces(entry, start, body, first.clone()).await {
                Err(Stop::Cluster(error)) => Err(error),
                other => Ok(other),
            }
        };
        self.client.with_retries(attempt).await?
    }

    async fn send_pieces(
        &self,
        entry: &Listed,
        start: u64,
        body: ImportedBody,
        first: Option<Bytes>,
    ) -> Outcome<ImportReply> {
        // A body stays with its node, whichever node answers the other requests meanwhile.
        let own = (body.size > PIECE_BYTES).then(|| self.client.expecting(<_>::default()));
        let (client, size) = (own.as_ref().unwrap_or(self.client), body.size);
        let read = |index: u64| {
            let first = first.clone().filter(|_| index == 0);
            let range: Range<u64> = index * PIECE_BYTES..size.min((index + 1) * PIECE_BYTES);
            async move {
                let data = match first {
                    Some(data) => data,
                    None if range.is_empty() => Bytes::new(),
                    None => {
                        let within = start + range.start..start + range.end;
                        self.source.piece(entry, within).await?.body
                    }
                };
                Outcome::Ok((range.start, data))
            }
        };
        let pieces = stream::iter(0..size.div_ceil(PIECE_BYTES).max(1)).map(read);
        let (mut pieces, mut reply) = (pieces.buffered(PIECES_AHEAD).boxed(), ImportReply::Done);
        let mut next = pieces.try_next().await?;
        while let Some((offset, data)) = next {
            self.progress.check()?;
            let (body, length) = (body.clone(), data.len() as u64);
            let write = client.import_step(self.bucket, ImportStep::Write { body, offset, data });
            let (written, following) = futures_util::future::join(write, pieces.try_next()).await;
            (reply, next) = (written?, following?);
            self.note_sent(length);
        }
        Ok(reply)
    }
}
