//! Temporary URLs: a method, a path and an expiry, signed with a key of the account or container.
//!
//! Invariant: a URL changes only the object that it names, and cannot make it point at others.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use hedgerow_protocol::{IpRange, ObjectError, is_wrapped_secret};
use hmac::Hmac;
use hyper::Method;
use hyper::header::HeaderName;
use sha1::Sha1;
use sha2::{Sha256, Sha512};
use subtle::ConstantTimeEq as _;

use super::hmac;
use crate::error::{Error, Result};
use crate::gateway::Gateway;
use crate::metadata::{Metadata, TEMP_URL_KEYS};
use crate::names::Tenant;
use crate::request::{Request, Target};
use crate::response::{Headers as _, Response};
use crate::settings::settings_of;
use crate::text;

pub(crate) const METHODS: [&str; 5] = ["GET", "HEAD", "PUT", "POST", "DELETE"];
pub(crate) const DIGESTS: [&str; 3] = ["sha1", "sha256", "sha512"];
const SUSPENDED: &str = "a recovery has suspended the key of this temporary URL: set the key \
    again, or have an admin run `hedgerow recover confirm --all`";

/// A URL whose signature is valid.
pub(crate) struct Grant {
    tenant: Tenant,
    /// The container whose key signed it; `None` if the account's did.
    container: Option<String>,
    /// Seconds since the epoch.
    expires: u64,
}

impl Grant {
    /// Whether the object, or a segment of it, may be in this container.
    pub(crate) fn covers(&self, tenant: &Tenant, container: &str) -> bool {
        self.tenant.id == tenant.id && self.container.as_ref().is_none_or(|own| own == container)
    }
}

pub(super) async fn verify(
    gateway: &Gateway,
    request: &Request,
    target: Target<'_>,
) -> Result<Grant> {
    let invalid = || Error::unauthorized("the temporary URL is not valid, or has expired");
    let (container, key) = target.container.zip(target.object).ok_or_else(invalid)?;
    let claim = Claim::of(request, key).ok_or_else(invalid)?;
    if claim.expires <= gateway.env().cluster_time().estimate.0 / 1000 {
        return Err(invalid());
    }
    let names = &gateway.names;
    let tenant = names.tenant(target.account).await?.ok_or_else(invalid)?;
    let account = names.account(&tenant).await?;
    let mut usable = account.record.metadata.clone();
    usable.retain(|name, _| !account.record.is_suspended(name));
    let container = if claim.is_signed_with(&usable) {
        None
    } else {
        let bucket = names.bucket(tenant.id, container).await?;
        let settings = settings_of(&bucket.ok_or_else(invalid)?);
        if !claim.is_signed_with(&settings.metadata) {
            if claim.is_signed_with(&account.record.metadata) {
                return Err(Error::unauthorized(SUSPENDED));
            }
            if (account.record.metadata.values()).any(|value| is_wrapped_secret(value)) {
                let text = "the key service (KMS) is needed to verify this URL, and is unavailable";
                return Err(ObjectError::Unavailable(text.into()).into());
            }
            return Err(invalid());
        }
        let asking = gateway.store.service().container_key_suspension();
        if let Some(time) = asking.await? {
            let mut renewed = settings.metadata.clone();
            renewed.retain(|name, _| settings.keys_set_after.get(name) == Some(&time));
            if !claim.is_signed_with(&renewed) {
                return Err(Error::unauthorized(SUSPENDED));
            }
        }
        Some(container.to_owned())
    };
    let is_read = matches!(request.method, Method::GET | Method::HEAD);
    let names_others = request.header("x-object-manifest").is_some()
        || request.header("x-copy-from").is_some()
        || request.parameter("multipart-manifest").is_some()
        || request.parameter("bulk-delete").is_some();
    if !is_read && names_others {
        return Err(Error::bad_request(
            "a temporary URL cannot copy, change a manifest, or delete in bulk",
        ));
    }
    Ok(Grant {
        tenant,
        container,
        expires: claim.expires,
    })
}

/// What a URL says was signed.
struct Claim {
    /// Any one will do.
    messages: Vec<String>,
    /// In hexadecimal. Its length tells the digest.
    signature: String,
    expires: u64,
}

impl Claim {
    fn of(request: &Request, key: &str) -> Option<Self> {
        let expires = request.parameter("temp_url_expires")?;
        let expires = text::number(expires).or_else(|| text::parse_rfc3339(expires))?;
        let path = match request.parameter("temp_url_prefix") {
            None => request.path.clone(),
            Some(prefix) if key.starts_with(prefix) => {
                format!("prefix:{}{prefix}", request.path.strip_suffix(key)?)
            }
            Some(_) => return None,
        };
        let addresses = match request.parameter("temp_url_ip_range") {
            None => String::new(),
            Some(text) => {
                let range: IpRange = text.parse().ok()?;
                let is_within = range.contains(request.client.address?);
                is_within.then(|| format!("ip={text}\n"))?
            }
        };
        let method = request.method.as_str();
        let is_accepted =
            |signed: &&str| *signed == method || method == "HEAD" && *signed != "DELETE";
        let messages = (METHODS.into_iter().filter(is_accepted))
            .map(|method| format!("{addresses}{method}\n{expires}\n{path}"));
        Some(Self {
            messages: messages.collect(),
            signature: signature_in_hex(request.parameter("temp_url_sig")?)?,
            expires,
        })
    }

    fn is_signed_with(&self, metadata: &Metadata) -> bool {
        let sign: fn(&str, &str) -> Vec<u8> = match self.signature.len() {
            40 => hmac::<Hmac<Sha1>>,
            64 => hmac::<Hmac<Sha256>>,
            _ => hmac::<Hmac<Sha512>>,
        };
        let keys = TEMP_URL_KEYS.iter().filter_map(|name| metadata.get(*name));
        keys.filter(|key| !is_wrapped_secret(key)).any(|key| {
            self.messages.iter().any(|message| {
                let expected = hex::encode(sign(key, message));
                expected.as_bytes().ct_eq(self.signature.as_bytes()).into()
            })
        })
    }
}

/// A signature is hexadecimal, or `DIGEST:BASE64` in either alphabet.
fn signature_in_hex(signature: &str) -> Option<String> {
    let Some((digest, encoded)) = signature.split_once(':') else {
        return Some(signature.to_ascii_lowercase());
    };
    // A plus that was not percent-encoded arrives as a space.
    let encoded = encoded.replace(['-', ' '], "+").replace('_', "/");
    let bytes = STANDARD_NO_PAD.decode(encoded.trim_end_matches('=')).ok()?;
    DIGESTS.contains(&digest).then(|| hex::encode(bytes))
}

/// Hides private metadata from the URL's holder, and names the download.
pub(crate) fn adjust(grant: &Grant, request: &Request, key: &str, response: &mut Response) {
    let is_private = |name: &&HeaderName| {
        let item = name.as_str().strip_prefix("x-object-meta-");
        item.is_some_and(|item| !item.starts_with("public-"))
    };
    let private: Vec<HeaderName> =
        (response.headers().keys().filter(is_private).cloned()).collect();
    for name in private {
        response.headers_mut().remove(name);
    }
    if !matches!(request.method, Method::GET | Method::HEAD) || !response.status().is_success() {
        return;
    }
    response.set("expires", text::http_date(grant.expires));
    let filename = (request.parameter("filename")).filter(|name| !name.is_empty());
    let value = match (request.parameter("inline").is_some(), filename) {
        (true, None) => "inline".into(),
        (true, Some(name)) => disposition("inline", name),
        (false, Some(name)) => disposition("attachment", name),
        (false, None) if response.headers().contains_key("content-disposition") => return,
        (false, None) => {
            let name = key.trim_end_matches('/').rsplit('/').next();
            disposition("attachment", name.unwrap_or_default())
        }
    };
    response.set("content-disposition", value);
}

/// RFC 6266 4.3.
fn disposition(kind: &str, filename: &str) -> String {
    let encoded = text::encode(filename).replace('/', "%2F");
    let readable = encoded.replace("%20", " ");
    format!("{kind}; filename=\"{readable}\"; filename*=UTF-8''{encoded}")
}
