//! Server-side encryption: its headers, and a bucket's default. `hedgerow_namespace::sse` encrypts.
//!
//! Invariant: no request that asks for encryption succeeds without it.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use hedgerow_namespace::sse::{CustomerKey, KEY_BYTES, Sse, SseRequest};
use hedgerow_protocol::{Attributes, Encryption, Upload};
use hyper::StatusCode;
use md5::{Digest as _, Md5};
use s3s::dto::ServerSideEncryptionConfiguration;

use crate::access::Access;
use crate::error::{Error, Result};
use crate::request::Request;
use crate::response::{self, Response, SetHeader as _};
use crate::xml::{self, Xml};

pub(crate) const ENCRYPTION: &str = "x-amz-server-side-encryption";
const KEY_ID: &str = "x-amz-server-side-encryption-aws-kms-key-id";
/// The beginnings of the three headers with a client's key, for the object and for a copy's source.
pub(super) const CUSTOMER: &str = "x-amz-server-side-encryption-customer-";
pub(super) const SOURCE_CUSTOMER: &str = "x-amz-copy-source-server-side-encryption-customer-";
/// The document that `GetBucketEncryption` returns.
const CONFIGURATION: &str = "s3.encryption";
/// How that document blocks clients' keys.
const BLOCKED: &str = "<EncryptionType>SSE-C</EncryptionType>";
/// Room for any ARN of Amazon's key service. Every entry of a listing carries it.
const KEY_ID_BYTES_MAX: usize = 512;

/// The client's key in the headers that begin with `prefix`.
pub(super) fn customer_key(request: &Request, prefix: &str) -> Result<Option<CustomerKey>> {
    let header = |name| request.header(&format!("{prefix}{name}"));
    let (key, md5) = match ["algorithm", "key", "key-md5"].map(header) {
        [None, None, None] => return Ok(None),
        [Some("AES256"), Some(key), Some(md5)] => {
            (BASE64_STANDARD.decode(key).unwrap_or_default(), md5)
        }
        _ => refuse!(
            InvalidArgument,
            "give {prefix}algorithm as AES256, with -key and -key-MD5"
        ),
    };
    let is_intact = BASE64_STANDARD.encode(Md5::digest(&key)) == md5;
    match CustomerKey::new(key) {
        None => refuse!(
            InvalidArgument,
            "{prefix}key must be {KEY_BYTES} bytes in base64"
        ),
        Some(_) if !is_intact => refuse!(InvalidArgument, "{prefix}key-MD5 is not the key's MD5"),
        key => Ok(key),
    }
}

fn managed(algorithm: &str, key_id: Option<&str>) -> Result<Sse> {
    let is_sound = |id: &str| id.len() <= KEY_ID_BYTES_MAX && !id.contains(char::is_control);
    match (algorithm, key_id.filter(|id| !id.is_empty())) {
        ("AES256", None) => Ok(Sse::S3),
        ("AES256", Some(_)) => refuse!(InvalidArgument, "a key id goes only with aws:kms"),
        ("aws:kms", id) if id.is_none_or(is_sound) => Ok(Sse::Kms(id.map(str::to_owned))),
        ("aws:kms", _) => refuse!(
            InvalidArgument,
            "a key id has at most {KEY_ID_BYTES_MAX} printable bytes"
        ),
        ("aws:kms:dsse", _) => {
            refuse!(NotImplemented, "two layers of encryption are not supported")
        }
        _ => refuse!(
            InvalidArgument,
            "the algorithm is AES256 or aws:kms, not {algorithm:?}"
        ),
    }
}

/// What a request for a new object or upload asks for.
pub(super) fn requested(access: &Access<'_>) -> Result<SseRequest> {
    let (request, document) = (access.request, access.config().documents.get(CONFIGURATION));
    let headers = (request.header(ENCRYPTION), request.header(KEY_ID));
    Ok(match (headers, customer_key(request, CUSTOMER)?) {
        ((None, None), None) => SseRequest::BucketDefault,
        ((None, None), Some(_)) if document.is_some_and(|it| it.contains(BLOCKED)) => {
            refuse!(
                AccessDenied,
                "the bucket blocks uploads with a client's key (SSE-C)"
            )
        }
        ((None, None), Some(key)) => SseRequest::Customer(key),
        ((Some(algorithm), key_id), None) => match managed(algorithm, key_id)? {
            Sse::Kms(id) => SseRequest::Kms(id),
            _ => SseRequest::S3,
        },
        ((None, Some(_)), None) => refuse!(InvalidArgument, "{KEY_ID} needs {ENCRYPTION}"),
        (_, Some(_)) => refuse!(InvalidArgument, "a client's key excludes other encryption"),
    })
}

/// The client's key for a part. The upload has decided the rest.
pub(super) fn of_part(access: &Access<'_>, upload: &Upload) -> Result<Option<CustomerKey>> {
    if access.request.header(ENCRYPTION).is_some() && of(access, &upload.attributes).is_none() {
        refuse!(InvalidRequest, "the upload was begun without encryption");
    }
    customer_key(access.request, CUSTOMER)
}

/// S3's name for an encrypted bucket's own encryption. It has none for XChaCha20-Poly1305, of which
/// `aws:kms` says what is true: a key service protects the keys.
fn of_bucket(access: &Access<'_>) -> Option<Sse> {
    match access.bucket.entry().disk.record.policy.encryption {
        Encryption::None => None,
        Encryption::XChaCha20Poly1305 => Some(Sse::Kms(None)),
        Encryption::Aes256Gcm => Some(Sse::S3),
    }
}

fn of(access: &Access<'_>, attributes: &Attributes) -> Option<Sse> {
    access
        .bucket
        .sse_of(attributes)
        .or_else(|| of_bucket(access))
}

fn names(sse: &Sse) -> (&'static str, Option<&String>) {
    match sse {
        Sse::Kms(id) => ("aws:kms", id.as_ref()),
        _ => ("AES256", None),
    }
}

/// Tells how an object or an upload is encrypted.
pub(super) fn label(access: &Access<'_>, attributes: &Attributes, response: &mut Response) {
    match of(access, attributes) {
        None => {}
        Some(Sse::Customer) => {
            let md5 = "x-amz-server-side-encryption-customer-key-md5";
            response
                .set("x-amz-server-side-encryption-customer-algorithm", "AES256")
                .set_optional(md5, access.request.header(md5));
        }
        Some(sse) => {
            let (algorithm, key_id) = names(&sse);
            response
                .set(ENCRYPTION, algorithm)
                .set_optional(KEY_ID, key_id);
        }
    }
}

fn to_xml(default: Option<&Sse>, has_bucket_key: bool, blocked: Option<&str>) -> Xml {
    let mut xml = Xml::new("ServerSideEncryptionConfiguration");
    xml.element("Rule", |rule| {
        if let Some((algorithm, key_id)) = default.map(names) {
            rule.element("ApplyServerSideEncryptionByDefault", |xml| {
                xml.text("SSEAlgorithm", algorithm)
                    .optional("KMSMasterKeyID", key_id);
            });
        }
        rule.text("BucketKeyEnabled", has_bucket_key);
        if let Some(kind) = blocked {
            rule.element("BlockedEncryptionTypes", |xml| {
                _ = xml.text("EncryptionType", kind)
            });
        }
    });
    xml
}

pub(super) fn get(access: &Access<'_>) -> Result<Response> {
    match of_bucket(access) {
        Some(own) if !access.config().documents.contains_key(CONFIGURATION) => {
            Ok(response::xml(to_xml(Some(&own), false, None)))
        }
        _ => super::document(access, CONFIGURATION, || {
            let code = "ServerSideEncryptionConfigurationNotFoundError";
            Error::custom(
                StatusCode::NOT_FOUND,
                code,
                "the bucket has no default encryption",
            )
        }),
    }
}

pub(super) async fn put(access: &Access<'_>, body: &[u8]) -> Result<Response> {
    let document: ServerSideEncryptionConfiguration = xml::parse_whole(body)?;
    let [rule] = &document.rules[..] else {
        refuse!(MalformedXML, "there must be one rule");
    };
    let types = rule.blocked_encryption_types.as_ref();
    let types = types.and_then(|types| types.encryption_type.as_deref());
    let types = types.unwrap_or_default().iter();
    let blocked = match Vec::from_iter(types.map(|kind| kind.as_str().trim()))[..] {
        [] => None,
        [kind @ ("SSE-C" | "NONE")] => Some(kind),
        _ => refuse!(MalformedXML, "the blocked EncryptionType is SSE-C or NONE"),
    };
    let default = match &rule.apply_server_side_encryption_by_default {
        Some(it) => Some(managed(
            it.sse_algorithm.as_str(),
            it.kms_master_key_id.as_deref(),
        )?),
        None if blocked.is_some() => None,
        None => refuse!(MalformedXML, "the rule needs an algorithm"),
    };
    if default.is_some() {
        access.bucket.prepare_sse().await?;
    }
    let text = to_xml(
        default.as_ref(),
        rule.bucket_key_enabled == Some(true),
        blocked,
    )
    .finish();
    let changed = access.bucket.configure(|config| {
        Sse::set_default(config, default.as_ref());
        config.documents.insert(CONFIGURATION.into(), text.clone());
        Ok(())
    });
    changed.await.map(|()| response::ok())
}

pub(super) async fn delete(access: &Access<'_>) -> Result<Response> {
    let changed = access.bucket.configure(|config| {
        Sse::set_default(config, None);
        config.documents.remove(CONFIGURATION);
        Ok(())
    });
    changed.await.map(|()| response::no_content())
}
