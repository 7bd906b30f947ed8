//! [`Payload`]: the body of a request, decoded and verified in bounded memory.
//!
//! Invariant: nothing that was read may be acted on until its end has been verified, which the
//! methods that consume a payload do before they return.

pub(crate) mod checksum;
mod chunked;
pub(crate) mod form;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use hedgerow_http::Body;
use hedgerow_namespace::{Staged, Staging};
use hedgerow_protocol::BODY_BYTES_MAX;
use hedgerow_protocol::RequestNotes;
use http_body_util::BodyExt as _;
use hyper::StatusCode;
use md5::Md5;
use sha2::{Digest as _, Sha256};

use self::checksum::{Algorithm, Checksum, Hasher};
use self::chunked::{Chain, Decoder};
use crate::error::{Error, Result};
use crate::gateway::Call;
use crate::request::Request;

/// Most bytes of a bucket's setting, an ACL or a set of tags.
pub(crate) const SETTING_BYTES_MAX: usize = 64 << 10;
/// Most bytes of a list of 1,000 keys or 10,000 parts.
pub(crate) const LIST_BYTES_MAX: usize = 4 << 20;

/// The next bytes of a body as it was sent.
async fn next_data(body: &mut Body) -> Result<Option<Bytes>> {
    while let Some(frame) = body.frame().await {
        if let Ok(data) = frame?.into_data() {
            return Ok(Some(data));
        }
    }
    Ok(None)
}

/// How the content is wrapped.
enum Source {
    Plain(Body),
    Chunked {
        body: Body,
        decoder: Box<Decoder>,
        unread: Bytes,
    },
    Form(form::FormFile),
}

/// A body with all that the request claims of it.
pub(crate) struct Payload {
    source: Source,
    size: u64,
    announced: Option<u64>,
    sha256: Option<(Sha256, String)>,
    md5: Option<[u8; 16]>,
    /// A checksum whose value is in a header, or `None` if it follows in a trailer.
    claim: Option<(Algorithm, Option<String>)>,
    hashers: Vec<Hasher>,
    notes: RequestNotes,
}

impl Payload {
    pub(crate) fn new(call: &Call, body: Body) -> Result<Self> {
        let request = &call.request;
        let hash = request.header("x-amz-content-sha256");
        let Some(encoding) = hash.and_then(|hash| hash.strip_prefix("STREAMING-")) else {
            let mut payload = Self::of(request, Source::Plain(body))?;
            let sent: Option<u64> = request.parsed_header("content-length")?;
            let decoded: Option<u64> = request.parsed_header("x-amz-decoded-content-length")?;
            if sent.is_some() && decoded.is_some() && sent != decoded {
                refuse!(
                    IncompleteBody,
                    "x-amz-decoded-content-length differs from Content-Length, and \
                     x-amz-content-sha256 does not begin with STREAMING-"
                );
            }
            payload.announced = sent.or(decoded);
            let hash = hash.filter(|hash| *hash != "UNSIGNED-PAYLOAD");
            payload.sha256 = hash.map(|hash| (Sha256::new(), hash.to_ascii_lowercase()));
            return Ok(payload);
        };
        let time = crate::signature::signing_time(request);
        let chain = match (encoding, &call.signed, time.as_deref()) {
            ("UNSIGNED-PAYLOAD-TRAILER", ..) => None,
            (
                "AWS4-HMAC-SHA256-PAYLOAD" | "AWS4-HMAC-SHA256-PAYLOAD-TRAILER",
                Some(signed),
                Some(date),
            ) => Some(Chain::new(signed, date)),
            _ => refuse!(
                InvalidRequest,
                "this request's body cannot be STREAMING-{encoding}"
            ),
        };
        let source = Source::Chunked {
            body,
            decoder: Box::new(Decoder::new(chain)),
            unread: Bytes::new(),
        };
        let mut payload = Self::of(request, source)?;
        payload.announced = request.parsed_header("x-amz-decoded-content-length")?;
        Ok(payload)
    }

    /// The file of a form, whose fields are the headers of `request`.
    pub(crate) fn of_form(request: &Request, file: form::FormFile) -> Result<Self> {
        Self::of(request, Source::Form(file))
    }

    fn of(request: &Request, source: Source) -> Result<Self> {
        let md5 = request.header("content-md5").map(|text| {
            let digest = BASE64_STANDARD.decode(text).ok();
            let digest = digest.and_then(|bytes| <[u8; 16]>::try_from(bytes).ok());
            digest.ok_or_else(|| error!(InvalidDigest, "Content-MD5 is not 16 bytes in base64"))
        });
        let in_header = Checksum::of_request(request)?;
        let claim = match (in_header, request.header("x-amz-trailer")) {
            (None, None) => None,
            (Some(checksum), None) => Some((checksum.algorithm, Some(checksum.value))),
            (None, Some(name)) => Some((Algorithm::of_header(name)?, None)),
            (Some(_), Some(_)) => refuse!(InvalidRequest, "a request has at most one checksum"),
        };
        // As in S3, a checksum takes precedence over the algorithm that the SDK names.
        let algorithm = match (&claim, request.header("x-amz-sdk-checksum-algorithm")) {
            (Some((algorithm, _)), _) => Some(*algorithm),
            (None, name) => name.map(Algorithm::named).transpose()?,
        };
        let hashers = algorithm.into_iter().map(Hasher::new).collect();
        Ok(Self {
            source,
            size: 0,
            announced: None,
            sha256: None,
            md5: md5.transpose()?,
            claim,
            hashers,
            notes: request.scope.notes.clone(),
        })
    }

    /// Also computes this checksum, which becomes the first.
    pub(crate) fn compute(&mut self, algorithm: Option<Algorithm>) {
        if let Some(algorithm) = algorithm {
            self.hashers
                .retain(|hasher| hasher.algorithm() != algorithm);
            self.hashers.insert(0, Hasher::new(algorithm));
        }
    }

    /// Disregards the checksum in the headers, which is not that of this body.
    pub(crate) fn without_header_checksum(mut self) -> Self {
        self.claim.take_if(|(_, value)| value.is_some());
        self
    }

    /// The size of the content, if the request tells it.
    pub(crate) fn announced(&self) -> Result<Option<u64>> {
        match self.announced {
            Some(size) if size > BODY_BYTES_MAX => Err(too_large()),
            size => Ok(size),
        }
    }

    /// Writes the content to `staging`, where it is not visible yet.
    pub(crate) async fn stage(mut self, mut staging: Staging) -> Result<(Staged, Vec<Checksum>)> {
        while let Some(data) = self.next().await? {
            if self.size > BODY_BYTES_MAX {
                return Err(too_large());
            }
            staging.write(&data).await?;
        }
        self.notes
            .note(|facts| facts.content_bytes = Some(self.size));
        let (md5, checksums) = (self.md5, self.verify()?);
        let staged = staging.finish().await?;
        check_md5(md5, staged.md5())?;
        Ok((staged, checksums))
    }

    /// The whole content, if it has at most `limit` bytes.
    pub(crate) async fn read(mut self, limit: usize) -> Result<Vec<u8>> {
        let too_large = || error!(MaxMessageLengthExceeded, "the body exceeds {limit} bytes");
        if self.announced.is_some_and(|size| size > limit as u64) {
            return Err(too_large());
        }
        let mut content = Vec::new();
        while let Some(data) = self.next().await? {
            if content.len() + data.len() > limit {
                return Err(too_large());
            }
            content.extend_from_slice(&data);
        }
        check_md5(self.md5, Md5::digest(&content).into())?;
        self.verify()?;
        Ok(content)
    }

    async fn next(&mut self) -> Result<Option<Bytes>> {
        let data = match &mut self.source {
            Source::Plain(body) => next_data(body).await?,
            Source::Form(file) => file.next().await?,
            Source::Chunked {
                body,
                decoder,
                unread,
            } => loop {
                if let Some(data) = decoder.decode(unread)? {
                    break Some(data);
                }
                match next_data(body).await? {
                    Some(data) => *unread = data,
                    None => break None,
                }
            },
        };
        let Some(data) = data else { return Ok(None) };
        self.size += data.len() as u64;
        if let Some(announced) = self.announced.filter(|size| self.size > *size) {
            refuse!(
                IncompleteBody,
                "the body has more than the {announced} bytes announced"
            );
        }
        if let Some((hasher, _)) = &mut self.sha256 {
            hasher.update(&data);
        }
        self.hashers.iter_mut().for_each(|one| one.update(&data));
        Ok(Some(data))
    }

    /// Verifies all but the MD5, once the content has ended.
    fn verify(self) -> Result<Vec<Checksum>> {
        let trailer = match self.source {
            Source::Chunked { decoder, .. } => decoder.finish()?,
            Source::Plain(_) | Source::Form(_) => None,
        };
        if let Some(announced) = self.announced.filter(|size| self.size != *size) {
            let size = self.size;
            refuse!(
                IncompleteBody,
                "the body has {size} of the {announced} bytes announced"
            );
        }
        if let Some((hasher, claimed)) = self.sha256
            && hex::encode(hasher.finalize()) != claimed
        {
            return Err(Error::custom(
                StatusCode::BAD_REQUEST,
                "XAmzContentSHA256Mismatch",
                "x-amz-content-sha256 is not the body's SHA-256",
            ));
        }
        let claimed = match (self.claim, trailer) {
            (None, None) => None,
            (Some((algorithm, Some(value))), None) => Some(Checksum { algorithm, value }),
            (Some((algorithm, None)), Some((name, value))) if name == algorithm.header() => {
                Some(Checksum { algorithm, value })
            }
            _ => refuse!(
                InvalidRequest,
                "the trailer is not the one that x-amz-trailer names"
            ),
        };
        let computed: Vec<_> = self.hashers.into_iter().map(Hasher::finish).collect();
        match claimed.filter(|claimed| !computed.contains(claimed)) {
            Some(wrong) => Err(wrong.mismatch()),
            None => Ok(computed),
        }
    }
}

fn too_large() -> Error {
    error!(EntityTooLarge, "a body has at most {BODY_BYTES_MAX} bytes")
}

fn check_md5(claimed: Option<[u8; 16]>, computed: [u8; 16]) -> Result {
    if claimed.is_some_and(|claimed| claimed != computed) {
        refuse!(BadDigest, "Content-MD5 is not the body's MD5");
    }
    Ok(())
}
