//! PostObject: an upload from a browser's form, which a signed policy constrains.
//!
//! The form's fields become the headers of the request, which is then served as a PutObject is.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use hedgerow_http::Body;
use hyper::StatusCode;
use s3s::dto::Tagging;
use serde_json::Value;

use super::attributes::STORED_HEADERS;
use super::{tags, write};
use crate::body::Payload;
use crate::body::form::Form;
use crate::error::{Error, Result};
use crate::gateway::Call;
use crate::response::{self, Response, SetHeader as _};
use crate::signature::{self, ALGORITHM, Signed, SigningKey};
use crate::xml::{self, Xml};
use crate::{request, text, unsupported};

type Fields = BTreeMap<String, String>;

pub(super) async fn post(mut call: Call, body: Body) -> Result<Response> {
    let content_type = call.request.header("content-type").unwrap_or_default();
    let Form {
        mut fields,
        file_name,
        mut file,
    } = Form::read(content_type, body).await?;
    let Some(key) = fields.get_mut("key") else {
        refuse!(
            InvalidArgument,
            "the form has no field \"key\" before its file"
        );
    };
    // Only once: repeated, a long file name could make the key huge.
    *key = key.replacen("${filename}", &file_name, 1);
    request::check_key(key)?;
    if key.is_empty() {
        refuse!(UserKeyMustBeSpecified, "the key is empty");
    }
    call.request.key.clone_from(key);
    call.request.note_names();
    let bucket = &call.request.bucket;
    if fields
        .insert("bucket".into(), bucket.clone())
        .is_some_and(|named| named != *bucket)
    {
        refuse!(
            AccessDenied,
            "the field \"bucket\" names another bucket than the URL"
        );
    }
    if [
        "policy",
        "x-amz-signature",
        "x-amz-credential",
        "signature",
        "awsaccesskeyid",
    ]
    .iter()
    .any(|name| fields.contains_key(*name))
    {
        call.signed = Some(authenticate(&call, &fields).await?);
        (call.request.scope.notes).note(|facts| facts.is_authenticated = true);
        file.sizes = check_policy(&call, &fields)?;
    }
    adopt_fields(&mut call, &fields)?;
    let access = super::admit(&call).await?;
    let head = write::publish(&access, Payload::of_form(&call.request, file)?).await?;
    Ok(write::describe(
        &access,
        &head,
        success(&call, &fields, &head.etag),
    ))
}

async fn authenticate(call: &Call, fields: &Fields) -> Result<Signed> {
    let field = |name: &str| {
        let missing = || error!(InvalidArgument, "a signed form needs the field {name:?}");
        fields.get(name).ok_or_else(missing)
    };
    let store = &call.gateway.store.within(&call.request.scope);
    let token = fields.get(signature::TOKEN).map(String::as_str);
    if fields.contains_key("signature") || fields.contains_key("awsaccesskeyid") {
        let claim = (&**field("awsaccesskeyid")?, &**field("signature")?, token);
        return signature::v2::authenticate_form((&call.gateway, store), claim, field("policy")?)
            .await;
    }
    if field("x-amz-algorithm")? != ALGORITHM {
        refuse!(InvalidArgument, "x-amz-algorithm must be {ALGORITHM}");
    }
    let (policy, signature) = (field("policy")?, field("x-amz-signature")?.clone());
    let (caller, scope) =
        signature::look_up("s3", store, field("x-amz-credential")?, token).await?;
    SigningKey::new(caller.secret(), scope).verify(policy, &signature, "the policy")?;
    let scope = scope.into();
    Ok(Signed {
        caller,
        scope,
        signature,
    })
}

fn invalid(what: impl std::fmt::Display) -> Error {
    error!(
        InvalidPolicyDocument,
        "the form's policy is invalid: {what}"
    )
}

#[derive(serde::Deserialize)]
struct Policy {
    expiration: String,
    conditions: Vec<Value>,
}

/// Checks that the policy allows every field, and returns the sizes that it allows the file.
fn check_policy(call: &Call, fields: &Fields) -> Result<RangeInclusive<u64>> {
    let json = BASE64_STANDARD.decode(&fields["policy"]).map_err(invalid)?;
    let policy: Policy = serde_json::from_slice(&json).map_err(invalid)?;
    let expiration = text::parse_rfc3339(&policy.expiration);
    if expiration.ok_or_else(|| invalid("expiration is no date"))?
        <= call.env().cluster_time().estimate
    {
        refuse!(AccessDenied, "the form's policy has expired");
    }
    let mut sizes = 0..=u64::MAX;
    let exempt = ["policy", "x-amz-signature", "signature", "awsaccesskeyid"];
    let mut covered = BTreeSet::from(exempt.map(String::from));
    for condition in &policy.conditions {
        let malformed = || invalid(format!("{condition} is no condition"));
        let mut tests = Vec::new();
        match (
            condition.as_array().map(Vec::as_slice),
            condition.as_object(),
        ) {
            (Some([kind, least, most]), _) if kind == "content-length-range" => {
                let size = |value: &Value| value.as_u64().or_else(|| value.as_str()?.parse().ok());
                let (least, most) = size(least).zip(size(most)).ok_or_else(malformed)?;
                sizes = least.max(*sizes.start())..=most.min(*sizes.end());
            }
            (Some([Value::String(kind), Value::String(name), value]), _) => {
                let name = name.strip_prefix('$').ok_or_else(malformed)?;
                tests.push((kind.to_ascii_lowercase(), name, value));
            }
            (_, Some(members)) if !members.is_empty() => {
                tests.extend(
                    members
                        .iter()
                        .map(|(name, value)| ("eq".into(), &**name, value)),
                );
            }
            _ => return Err(malformed()),
        }
        for (kind, name, wanted) in tests {
            let (name, wanted) = (
                name.to_ascii_lowercase(),
                wanted.as_str().ok_or_else(malformed)?,
            );
            let value = fields.get(&name).map_or("", String::as_str);
            let holds = match kind.as_str() {
                "eq" => value == wanted,
                // A browser would go by the last of several types.
                "starts-with" if name == "content-type" => value
                    .split(',')
                    .all(|one| one.trim_start().starts_with(wanted)),
                "starts-with" => value.starts_with(wanted),
                _ => return Err(malformed()),
            };
            if !holds {
                refuse!(
                    AccessDenied,
                    "the form does not meet the condition {condition}"
                );
            }
            covered.insert(name);
        }
    }
    let mut names = fields.keys();
    match names.find(|name| !covered.contains(*name) && !name.starts_with("x-ignore-")) {
        Some(name) => refuse!(
            AccessDenied,
            "the form's policy does not name the field {name:?}"
        ),
        None => Ok(sizes),
    }
}

/// Replaces the request's headers, which nothing has signed, with the form's fields.
fn adopt_fields(call: &mut Call, fields: &Fields) -> Result {
    for (name, value) in call.request.headers.iter().chain(&call.request.query) {
        let name = name.to_ascii_lowercase();
        if unsupported::belongs_in_form(&name) && fields.get(&name) != Some(value) {
            refuse!(InvalidArgument, "{name} must be a field of the form");
        }
    }
    let headers = &mut call.request.headers;
    headers.retain(|name, _| matches!(name.as_str(), "host" | "referer" | "user-agent"));
    for (name, value) in fields {
        let name = name.as_str();
        match name {
            signature::TOKEN => None,
            "acl" => headers.insert("x-amz-acl".into(), value.clone()),
            "tagging" => {
                let tags = xml::parse::<Tagging>(value.as_bytes())?.tag_set;
                let tags = tags::checked(tags, tags::OBJECT_TAGS_MAX)?;
                let pairs = tags.iter().map(|(name, value)| {
                    format!(
                        "{}={}&",
                        text::percent_encode(name),
                        text::percent_encode(value)
                    )
                });
                headers.insert("x-amz-tagging".into(), pairs.collect())
            }
            "content-md5" | "if-match" | "if-none-match" => {
                headers.insert(name.into(), value.clone())
            }
            _ if name.starts_with("x-amz-") || STORED_HEADERS.contains(&name) => {
                headers.insert(name.into(), value.clone())
            }
            _ => None,
        };
    }
    Ok(())
}

/// The kind of response that the form asks for.
fn success(call: &Call, fields: &Fields, etag: &str) -> Response {
    let (request, etag) = (&call.request, text::quoted(etag));
    let redirect = fields
        .get("success_action_redirect")
        .or(fields.get("redirect"));
    let is_url = |url: &&String| {
        (url.starts_with("http://") || url.starts_with("https://"))
            && !url.contains(char::is_control)
    };
    if let Some(url) = redirect.filter(is_url) {
        let (key, etag) = (
            text::percent_encode(&request.key),
            text::percent_encode(&etag),
        );
        let (joint, bucket) = (if url.contains('?') { '&' } else { '?' }, &request.bucket);
        let mut response = response::empty(StatusCode::SEE_OTHER);
        response.set(
            "location",
            format!("{url}{joint}bucket={bucket}&key={key}&etag={etag}"),
        );
        return response;
    }
    let mut response = match fields.get("success_action_status").map(String::as_str) {
        Some("200") => response::ok(),
        Some("201") => {
            let mut xml = Xml::without_namespace("PostResponse");
            xml.text("Location", call.object_url())
                .text("Bucket", &request.bucket)
                .text("Key", &request.key)
                .text("ETag", etag);
            let mut response = response::xml(xml);
            *response.status_mut() = StatusCode::CREATED;
            response
        }
        _ => response::no_content(),
    };
    response.set("location", call.object_url());
    response
}
