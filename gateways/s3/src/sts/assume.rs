//! The two operations that issue temporary credentials.
//!
//! Invariants: no parameter that would narrow a session is ignored; a web identity learns nothing of
//! a role that does not trust it.

use hedgerow_env::WallTime;
use hedgerow_iam::{Caller, PolicyError, SessionRequest, TemporaryCredentials, account_name};
use hedgerow_protocol::AccessKeyView;

use super::{Form, NAMESPACE, refusal};
use crate::error::{Error, Result};
use crate::gateway::Gateway;
use crate::xml::Xml;

/// As in STS.
const DURATION_SECONDS_DEFAULT: u64 = 3600;
/// STS's least, and MinIO's most, which some catalogs ask for: a quarter of an hour to a week.
const DURATION_SECONDS: std::ops::RangeInclusive<u64> = 900..=7 * 86_400;
/// As in STS.
const SESSION_NAME_BYTES_MAX: usize = 64;
/// The parameters that are read, and those that cannot change what a session may do.
const PARAMETERS: [&str; 10] = [
    "Action",
    "DurationSeconds",
    "ExternalId",
    "Policy",
    "ProviderId",
    "RoleArn",
    "RoleSessionName",
    "SourceIdentity",
    "Version",
    "WebIdentityToken",
];

/// The tenant and the key's name in `arn:aws:iam::TENANT:role/NAME`.
fn role_of(arn: &str) -> Option<(&str, &str)> {
    arn.strip_prefix("arn:aws:iam::")?.split_once(":role/")
}

fn session_request(gateway: &Gateway, form: &Form) -> Result<SessionRequest> {
    // SDKs send an empty list as its bare name. No policy here can test a session's tags.
    let is_harmless = |(name, value): (&String, &String)| {
        value.is_empty()
            || PARAMETERS.contains(&name.as_str())
            || name.starts_with("Tags.")
            || name.starts_with("TransitiveTagKeys.")
    };
    if let Some((name, _)) = form.0.iter().find(|field| !is_harmless(*field)) {
        refuse!(NotImplemented, "the parameter {name} is not supported");
    }
    let seconds = (form.get("DurationSeconds")).map_or(Ok(DURATION_SECONDS_DEFAULT), str::parse);
    let Some(seconds) = seconds.ok().filter(|it| DURATION_SECONDS.contains(it)) else {
        let (least, most) = DURATION_SECONDS.into_inner();
        let text = format!("DurationSeconds must be {least} to {most}");
        return Err(refusal("ValidationError", &text));
    };
    let name = form.get("RoleSessionName").filter(|name| !name.is_empty());
    let name = name.unwrap_or("session");
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"_+=,.@-".contains(&byte);
    if name.len() > SESSION_NAME_BYTES_MAX || !name.bytes().all(is_plain) {
        let text = format!(
            "RoleSessionName has at most {SESSION_NAME_BYTES_MAX} letters, digits and _+=,.@-"
        );
        return Err(refusal("ValidationError", &text));
    }
    let (env, mut request) = (gateway.store.env(), SessionRequest::default());
    request.expires = WallTime(env.cluster_time().estimate.0 + seconds * 1000);
    (request.name, request.nonce) = (name.into(), env.random("sts-session").bits());
    request.policy = form.get("Policy").map(Into::into);
    Ok(request)
}

fn refused_policy(error: PolicyError) -> Error {
    match error {
        PolicyError::TooLarge(text) => refusal("PackedPolicyTooLarge", &text),
        other => refusal("MalformedPolicyDocument", &other.to_string()),
    }
}

fn write_session(issued: &TemporaryCredentials, key: &AccessKeyView, name: &str, xml: &mut Xml) {
    xml.element("Credentials", |xml| {
        xml.text("AccessKeyId", &issued.id)
            .text("SecretAccessKey", &issued.secret)
            .text("SessionToken", &issued.token)
            .text(
                "Expiration",
                issued.expires.to_string().replace(".000Z", "Z"),
            );
    });
    let (tenant, role) = (account_name(key), &key.name);
    xml.element("AssumedRoleUser", |xml| {
        xml.text(
            "Arn",
            format!("arn:aws:sts::{tenant}:assumed-role/{role}/{name}"),
        )
        .text("AssumedRoleId", format!("{}:{name}", key.id));
    });
}

/// SDKs insist on a `RoleArn`, so a made-up one is accepted. One that names another key of the
/// caller's tenant is refused: its sender expects that key's limits, and would get their own.
pub(super) async fn role(gateway: &Gateway, caller: &Caller, form: &Form) -> Result<Xml> {
    let (key, own) = (caller.key(), account_name(caller.key()));
    let named = form.get("RoleArn").and_then(role_of);
    if named.is_some_and(|(tenant, name)| tenant == own && name != key.name) {
        refuse!(
            AccessDenied,
            "a key can assume only itself: use arn:aws:iam::{own}:role/{}, and a Policy to narrow it",
            key.name
        );
    }
    let request = session_request(gateway, form)?;
    let name = request.name.clone();
    let issued = caller.assume(request).map_err(refused_policy)?;
    let mut xml = Xml::with_namespace("AssumeRoleResponse", NAMESPACE);
    xml.element("AssumeRoleResult", |xml| {
        write_session(&issued, key, &name, xml)
    });
    Ok(xml)
}

pub(super) async fn role_with_web_identity(gateway: &Gateway, form: &Form) -> Result<Xml> {
    let arn = form.required("RoleArn")?;
    let Some((tenant, role)) = role_of(arn) else {
        let text = "RoleArn must be arn:aws:iam::TENANT:role/KEYNAME";
        return Err(refusal("ValidationError", text));
    };
    let identity = (gateway.issuers.verify(form.required("WebIdentityToken")?)).await?;
    let mut request = session_request(gateway, form)?;
    request.expires = request.expires.min(identity.sessions_end);
    let name = request.name.clone();
    let holder = gateway
        .roles
        .find(&gateway.store, &format!("{tenant}/{role}"))
        .await?;
    let (issuer, subject) = (identity.issuer.as_str(), identity.subject.as_str());
    let issued = holder
        .as_ref()
        .and_then(|holder| holder.assume_for((issuer, subject), request));
    let (Some(issued), Some(holder)) = (issued, holder) else {
        refuse!(
            AccessDenied,
            "the subject {subject:?} of {issuer} may not assume {arn}: that key does not exist, \
             has expired, or does not trust it"
        );
    };
    let issued = issued.map_err(refused_policy)?;
    gateway.store.service().note_key_use(&holder.key().id);
    let mut xml = Xml::with_namespace("AssumeRoleWithWebIdentityResponse", NAMESPACE);
    xml.element("AssumeRoleWithWebIdentityResult", |xml| {
        write_session(&issued, holder.key(), &name, xml);
        xml.text("SubjectFromWebIdentityToken", subject)
            .text("Audience", &identity.audience)
            .text("Provider", issuer);
    });
    Ok(xml)
}
