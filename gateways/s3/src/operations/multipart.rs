//! Multipart uploads.
//!
//! A part's note has its checksums: first that of the upload's algorithm, which the gateway computes
//! whether or not the client sends it, then any other that the client sent.

use hedgerow_namespace::sse;
use hedgerow_protocol::{
    CompleteUpload, LISTED_MAX, ObjectError, ObjectPart, PARTS_MAX, PartsOf, Upload,
};
use md5::{Digest as _, Md5};
use s3s::dto::{CompletedMultipartUpload, CompletedPart};

use super::{attributes, conditions, encryption, write};
use crate::access::Access;
use crate::access::acl::Account;
use crate::body::checksum::{self, Algorithm, Checksum};
use crate::body::{LIST_BYTES_MAX, Payload};
use crate::error::Result;
use crate::request::Request;
use crate::response::{self, Response, SetHeader as _};
use crate::text;
use crate::xml::{self, Xml};

/// The note of an upload that holds its [`Plan`].
const PLAN: &str = "s3.checksum-plan";
/// The least size of every part but the last, as in S3.
const PART_BYTES_MIN: u64 = 5 << 20;

/// Which checksum the object of an upload gets.
#[derive(Clone, Copy)]
pub(super) struct Plan {
    pub(super) algorithm: Algorithm,
    is_composite: bool,
}

impl Plan {
    fn new(algorithm: Algorithm, kind: Option<&str>) -> Result<Self> {
        let is_composite = match kind {
            None => algorithm != Algorithm::Crc64Nvme,
            Some("COMPOSITE") if algorithm != Algorithm::Crc64Nvme => true,
            Some("FULL_OBJECT") if algorithm.is_crc() => false,
            Some(kind) => refuse!(InvalidRequest, "{} cannot be {kind:?}", algorithm.name()),
        };
        Ok(Self {
            algorithm,
            is_composite,
        })
    }

    pub(super) fn of(upload: &Upload) -> Option<Self> {
        let (name, kind) = upload.attributes.notes.get(PLAN)?.split_once(' ')?;
        Self::new(Algorithm::named(name).ok()?, Some(kind)).ok()
    }

    fn kind(self) -> &'static str {
        if self.is_composite {
            "COMPOSITE"
        } else {
            "FULL_OBJECT"
        }
    }
}

pub(super) fn part_number(request: &Request) -> Result<u32> {
    match request.parsed_parameter("partNumber")? {
        Some(number @ 1..=PARTS_MAX) => Ok(number),
        _ => refuse!(InvalidArgument, "partNumber must be 1 to {PARTS_MAX}"),
    }
}

pub(super) async fn create(access: &Access<'_>) -> Result<Response> {
    let request = access.request;
    let plan = match (
        Algorithm::requested(request)?,
        request.header("x-amz-checksum-type"),
    ) {
        (Some(algorithm), kind) => Some(Plan::new(algorithm, kind)?),
        (None, Some(_)) => refuse!(InvalidRequest, "x-amz-checksum-type needs an algorithm"),
        (None, None) => None,
    };
    let mut new = attributes::protect(access, attributes::of_request(request)?).await?;
    if let Some(plan) = plan {
        new.notes.insert(
            PLAN.into(),
            format!("{} {}", plan.algorithm.name(), plan.kind()),
        );
    }
    access.remember_headers(&mut new);
    (access
        .bucket
        .encrypt_upload(&mut new, encryption::requested(access)?))
    .await?;
    let upload = access.bucket.create_upload(&request.key, new).await?;
    let mut xml = Xml::new("InitiateMultipartUploadResult");
    xml.text("Bucket", access.name())
        .text("Key", &upload.key)
        .text("UploadId", upload.id);
    let mut response = response::xml(xml);
    response
        .set_optional(
            "x-amz-checksum-algorithm",
            plan.map(|plan| plan.algorithm.name()),
        )
        .set_optional("x-amz-checksum-type", plan.map(Plan::kind));
    encryption::label(access, &upload.attributes, &mut response);
    Ok(response)
}

pub(super) async fn put_part(access: &Access<'_>, mut body: Payload) -> Result<Response> {
    let request = access.request;
    let (upload, number) = (access.upload().await?, part_number(request)?);
    write::check_length(request)?;
    body.compute(Plan::of(&upload).map(|plan| plan.algorithm));
    let key = encryption::of_part(access, &upload)?;
    let staging = access
        .bucket
        .stage_part(&upload, body.announced()?, key.as_ref());
    let (staged, checksums) = body.stage(staging.await?).await?;
    let note = checksums
        .iter()
        .map(Checksum::to_string)
        .collect::<Vec<_>>()
        .join(" ");
    let part = access
        .bucket
        .put_part((&request.key, upload.id), number, staged, note)
        .await?;
    let mut response = response::ok();
    response.set("etag", text::quoted(&part.etag));
    encryption::label(access, &upload.attributes, &mut response);
    for checksum in checksums {
        response.set(checksum.algorithm.header(), checksum.value);
    }
    Ok(response)
}

pub(super) async fn abort(access: &Access<'_>) -> Result<Response> {
    let upload = access.upload().await?;
    access.bucket.abort(&upload.key, upload.id).await?;
    Ok(response::no_content())
}

pub(super) fn write_upload(upload: &Upload, owner: &Account, xml: &mut Xml) {
    xml.text("UploadId", upload.id)
        .element("Initiator", |xml| owner.write(xml))
        .element("Owner", |xml| owner.write(xml))
        .text("StorageClass", crate::storage_class::of(&upload.attributes));
    if let Some(plan) = Plan::of(upload) {
        xml.text("ChecksumAlgorithm", plan.algorithm.name())
            .text("ChecksumType", plan.kind());
    }
}

/// Checks the client's key (SSE-C), and returns whether the request may learn the upload's
/// checksums, which would confirm a guess of the plaintext.
///
/// As in S3, the key is optional unless the upload has a checksum algorithm. A request that
/// `names_checksums` needs it too, since the answer tells whether they are right.
fn check_key(access: &Access<'_>, upload: &Upload, names_checksums: bool) -> Result<bool> {
    let key = encryption::of_part(access, upload)?;
    let is_optional = key.is_none() && !names_checksums && Plan::of(upload).is_none();
    match (access.bucket).check_customer_key(&upload.attributes, key.as_ref()) {
        Ok(()) => Ok(true),
        Err(_) if is_optional => Ok(false),
        Err(error) => Err(error.into()),
    }
}

pub(super) async fn parts(access: &Access<'_>) -> Result<Response> {
    let (request, upload) = (access.request, access.upload().await?);
    let shows_checksums = check_key(access, &upload, false)?;
    let after = request.parsed_parameter("part-number-marker")?.unwrap_or(0);
    let limit = request
        .parsed_parameter("max-parts")?
        .unwrap_or(LISTED_MAX)
        .min(LISTED_MAX);
    let of = PartsOf::Upload(upload.id);
    let (parts, is_truncated) = access.bucket.parts(&upload.key, of, after, limit).await?;
    let owner = access
        .acl_of(&upload.attributes)?
        .owner_account(&access.owner());
    let mut xml = Xml::new("ListPartsResult");
    xml.text("Bucket", access.name()).text("Key", &upload.key);
    write_upload(&upload, &owner, &mut xml);
    xml.text("PartNumberMarker", after)
        .text(
            "NextPartNumberMarker",
            parts.last().map_or(after, |part| part.number),
        )
        .text("MaxParts", limit)
        .text("IsTruncated", is_truncated);
    for part in parts {
        xml.element("Part", |xml| {
            xml.text("PartNumber", part.number)
                .text("LastModified", part.modified)
                .text("ETag", text::quoted(&part.etag))
                .text("Size", part.size);
            for checksum in Checksum::of_note(&part.note).filter(|_| shows_checksums) {
                xml.text(&checksum.element(), &checksum.value);
            }
        });
    }
    Ok(response::xml(xml))
}

/// A part as the client lists it.
struct Listed {
    number: u32,
    etag: String,
    checksums: Vec<Checksum>,
}

impl Listed {
    fn new(part: CompletedPart) -> Result<Self> {
        let number = part
            .part_number
            .and_then(|number| u32::try_from(number).ok());
        let (Some(number), Some(etag)) = (number, part.e_tag) else {
            refuse!(MalformedXML, "a part needs a PartNumber and an ETag");
        };
        // By name, so that an unsupported algorithm is refused as it is in a header.
        let given = [
            ("CRC32", part.checksum_crc32),
            ("CRC32C", part.checksum_crc32c),
            ("CRC64NVME", part.checksum_crc64nvme),
            ("MD5", part.checksum_md5),
            ("SHA1", part.checksum_sha1),
            ("SHA256", part.checksum_sha256),
            ("SHA512", part.checksum_sha512),
            ("XXHASH3", part.checksum_xxhash3),
            ("XXHASH64", part.checksum_xxhash64),
            ("XXHASH128", part.checksum_xxhash128),
        ];
        let checksum = |(name, value): (_, Option<String>)| {
            let value = value.filter(|value| !value.is_empty())?;
            Some(Algorithm::named(name).map(|algorithm| Checksum { algorithm, value }))
        };
        let checksums = given.into_iter().filter_map(checksum);
        Ok(Self {
            number,
            etag: etag.value().to_ascii_lowercase(),
            checksums: checksums.collect::<Result<_>>()?,
        })
    }
}

async fn read_list(body: Payload) -> Result<Vec<Listed>> {
    let body = body.without_header_checksum().read(LIST_BYTES_MAX).await?;
    let list = xml::parse_list::<CompletedMultipartUpload>(&body, "Part", PARTS_MAX as usize)?;
    let parts = list.and_then(|list| list.parts).unwrap_or_default();
    let listed = parts
        .into_iter()
        .map(Listed::new)
        .collect::<Result<Vec<_>>>()?;
    if !(1..=PARTS_MAX as usize).contains(&listed.len()) {
        refuse!(MalformedXML, "an object has 1 to {PARTS_MAX} parts");
    }
    if !listed.is_sorted_by(|earlier, later| earlier.number < later.number) {
        refuse!(InvalidPartOrder, "the parts' numbers must ascend");
    }
    Ok(listed)
}

/// The MD5 of the parts' MD5s, and their number. A tag that is no MD5 names no part anyway.
fn etag_of(listed: &[Listed]) -> String {
    let mut hasher = Md5::new();
    for part in listed {
        hasher.update(
            u128::from_str_radix(&part.etag, 16)
                .unwrap_or(0)
                .to_be_bytes(),
        );
    }
    format!("{}-{}", hex::encode(hasher.finalize()), listed.len())
}

pub(super) async fn complete(access: &Access<'_>, body: Payload) -> Result<Response> {
    let (request, upload) = (access.request, access.upload_to_complete().await?);
    let listed = read_list(body).await?;
    let key = encryption::customer_key(request, encryption::CUSTOMER)?;
    let id = request.upload().ok_or(ObjectError::NoSuchUpload)?;
    // Without the upload, the holder answers a repeated completion as it did the first.
    let notes = match &upload {
        Some(upload) => match notes_of(access, upload, &listed).await {
            Err(error) if error.code == s3s::S3ErrorCode::NoSuchUpload => Vec::new(),
            verified => verified?,
        },
        None => Vec::new(),
    };
    let completion = CompleteUpload {
        key: request.key.clone(),
        upload: id,
        etag: etag_of(&listed),
        parts: listed
            .into_iter()
            .map(|part| (part.number, part.etag))
            .collect(),
        part_bytes_min: PART_BYTES_MIN,
        notes,
        precondition: conditions::of_write(access).await?,
    };
    let head = access.bucket.complete(completion).await?;
    let mut xml = Xml::new("CompleteMultipartUploadResult");
    xml.text("Location", access.call.object_url())
        .text("Bucket", access.name())
        .text("Key", &head.key)
        .text("ETag", text::quoted(&head.etag));
    // A repeated completion has no upload against which its key was checked.
    let opened = (access.bucket).check_customer_key(&head.attributes, key.as_ref());
    if let Some(checksum) = Checksum::of_object(&head.attributes).filter(|_| opened.is_ok()) {
        xml.text(&checksum.element(), &checksum.value)
            .text("ChecksumType", checksum.kind());
    }
    let mut response = response::xml(xml);
    attributes::set_written(access, &head, &mut response);
    Ok(response)
}

/// Verifies a completion, and returns the notes that its object gets.
///
/// A part that is replaced after this has another tag, so the holder refuses the completion.
async fn notes_of(
    access: &Access<'_>,
    upload: &Upload,
    listed: &[Listed],
) -> Result<Vec<(String, String)>> {
    let names_checksums = Checksum::of_request(access.request)?.is_some()
        || listed.iter().any(|part| !part.checksums.is_empty());
    check_key(access, upload, names_checksums)?;
    let parts = stored_parts(access, upload, listed).await?;
    let checksum = verify(access.request, upload, &parts)?;
    let checksum = checksum.map(|checksum| (checksum::NOTE.into(), checksum.to_string()));
    Ok(checksum
        .into_iter()
        .chain(sse::part_size_note(&upload.attributes, &parts))
        .collect())
}

/// Verifies the sizes and checksums that a completion claims, and returns the object's checksum.
fn verify(request: &Request, upload: &Upload, parts: &[ObjectPart]) -> Result<Option<Checksum>> {
    let size: u64 = parts.iter().map(|part| part.size).sum();
    let claimed_size = request.parsed_header::<u64>("x-amz-mp-object-size")?;
    if claimed_size.is_some_and(|claimed| claimed != size) {
        refuse!(
            InvalidRequest,
            "the parts have {size} bytes, unlike x-amz-mp-object-size"
        );
    }
    let (claimed, kind) = (
        Checksum::of_request(request)?,
        request.header("x-amz-checksum-type"),
    );
    let plan = match (Plan::of(upload), &claimed) {
        (Some(plan), _) if kind.is_some_and(|kind| kind != plan.kind()) => {
            refuse!(BadDigest, "the upload's checksum type is {}", plan.kind())
        }
        (Some(plan), _) => plan,
        (None, Some(claimed)) => Plan::new(claimed.algorithm, kind.or(Some(claimed.kind())))?,
        (None, None) => return Ok(None),
    };
    let of_part = |part: &ObjectPart| {
        let found = Checksum::of_note(&part.note).find(|one| one.algorithm == plan.algorithm);
        let missing = || error!(InvalidRequest, "part {} has no such checksum", part.number);
        Ok((found.ok_or_else(missing)?, part.size))
    };
    let checksums = parts.iter().map(of_part).collect::<Result<Vec<_>>>()?;
    let combined = (!plan.is_composite).then(|| Checksum::combined(plan.algorithm, &checksums));
    let whole =
        (combined.flatten()).unwrap_or_else(|| Checksum::composite(plan.algorithm, &checksums));
    // A client may leave out the number of parts.
    let digest = whole.value.split('-').next().unwrap_or_default();
    let fits = |claimed: &Checksum| {
        claimed.algorithm == whole.algorithm && [digest, &whole.value].contains(&&*claimed.value)
    };
    match claimed.filter(|claimed| !fits(claimed)) {
        Some(wrong) => Err(wrong.mismatch()),
        None => Ok(Some(whole)),
    }
}

/// The parts that are listed, if they are as the list says.
async fn stored_parts(
    access: &Access<'_>,
    upload: &Upload,
    listed: &[Listed],
) -> Result<Vec<ObjectPart>> {
    let (mut found, mut page) = (Vec::new(), Vec::<ObjectPart>::new().into_iter());
    for wanted in listed {
        let mut part = page.find(|part| part.number >= wanted.number);
        if part.is_none() {
            let (of, after) = (PartsOf::Upload(upload.id), wanted.number.saturating_sub(1));
            page = access
                .bucket
                .parts(&upload.key, of, after, LISTED_MAX)
                .await?
                .0
                .into_iter();
            part = page.next();
        }
        let part = part.filter(|part| part.number == wanted.number && part.etag == wanted.etag);
        let part = part.ok_or(ObjectError::InvalidPart(wanted.number))?;
        let stored: Vec<_> = Checksum::of_note(&part.note).collect();
        if let Some(wrong) = wanted.checksums.iter().find(|one| !stored.contains(one)) {
            let name = wrong.algorithm.name();
            refuse!(
                InvalidPart,
                "part {} was not uploaded with that {name}",
                part.number
            );
        }
        found.push(part);
    }
    Ok(found)
}
