//! STS at the S3 endpoint: `AssumeRole`, `AssumeRoleWithWebIdentity` and `GetCallerIdentity`.
//!
//! A role is an access key. `AssumeRole` narrows the caller's own, and a web identity assumes one
//! that trusts it. Nothing is stored: `hedgerow_iam` puts a session into its token.

mod assume;
mod issuer;
mod issuer_file;
mod jwt;
mod roles;

use std::collections::BTreeMap;

use hedgerow_http::Body;
use hedgerow_iam::Caller;
use http_body_util::{BodyExt as _, Limited};
use hyper::{Method, StatusCode, Uri};
use sha2::{Digest as _, Sha256};

pub use self::issuer::IssuerConfig;
pub(crate) use self::issuer::Issuers;
pub use self::issuer_file::IssuerFile;
pub(crate) use self::roles::Roles;
use crate::error::{Error, Result};
use crate::gateway::Gateway;
use crate::request::Request;
use crate::response::{self, Response};
use crate::xml::Xml;
use crate::{signature, text};

const NAMESPACE: &str = "https://sts.amazonaws.com/doc/2011-06-15/";
/// A token and a policy, percent-encoded.
const BODY_BYTES_MAX: usize = 64 << 10;

/// The parameters of a request, from its query and its body.
struct Form(BTreeMap<String, String>);

/// An error with one of STS's own codes.
fn refusal(code: &str, message: &str) -> Error {
    Error::custom(StatusCode::BAD_REQUEST, code, message)
}

impl Form {
    fn parse(request: &Request, body: &[u8]) -> Result<Self> {
        let body = std::str::from_utf8(body);
        let body = body.map_err(|_| refusal("ValidationError", "the form is not UTF-8"))?;
        let mut fields = request.query.clone();
        for (name, value) in text::query_pairs(&body.replace('+', "%20"))? {
            if fields.insert(name.clone(), value).is_some() {
                return Err(refusal("ValidationError", &format!("{name} is repeated")));
            }
        }
        Ok(Self(fields))
    }

    fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    fn required(&self, name: &str) -> Result<&str> {
        let missing = || refusal("MissingParameter", &format!("{name} is missing"));
        self.get(name).ok_or_else(missing)
    }
}

/// Whether a request is for STS. S3 has neither a POST nor an `Action` without a bucket.
pub(crate) fn is_meant(request: &Request) -> bool {
    request.bucket.is_empty()
        && (request.method == Method::POST
            || request.method == Method::GET && request.parameter("Action").is_some())
}

/// Returns the operation's name with the response.
pub(crate) async fn serve(
    gateway: &Gateway,
    (request, uri): (Request, &Uri),
    body: Body,
    id: &str,
) -> (&'static str, Response) {
    let mut operation = "Unknown";
    let answered = answer(gateway, (request, uri), body, &mut operation).await;
    let mut response = match answered {
        Ok(mut xml) => {
            xml.element("ResponseMetadata", |xml| _ = xml.text("RequestId", id));
            response::xml(xml)
        }
        Err(error) => failure(&error, id),
    };
    response::SetHeader::set(&mut response, "cache-control", "no-store");
    (operation, response)
}

/// STS wraps its errors in one more element than S3.
fn failure(error: &Error, id: &str) -> Response {
    let mut xml = Xml::with_namespace("ErrorResponse", NAMESPACE);
    let is_ours = error.status.is_server_error();
    xml.element("Error", |xml| {
        xml.text("Type", if is_ours { "Receiver" } else { "Sender" })
            .text("Code", error.code.as_str())
            .text("Message", &error.message);
    });
    xml.text("RequestId", id);
    let mut response = response::xml(xml);
    *response.status_mut() = error.status;
    response
}

async fn answer(
    gateway: &Gateway,
    (mut request, uri): (Request, &Uri),
    body: Body,
    operation: &mut &'static str,
) -> Result<Xml> {
    let Ok(body) = Limited::new(body, BODY_BYTES_MAX).collect().await else {
        refuse!(
            InvalidRequest,
            "the form is cut off, or longer than {BODY_BYTES_MAX} bytes"
        );
    };
    let body = body.to_bytes();
    let form = Form::parse(&request, &body)?;
    // Only S3 has this header. Other services sign the same hash.
    let hash = hex::encode(Sha256::digest(&body));
    request.headers.insert("x-amz-content-sha256".into(), hash);
    let authenticate = async || {
        if request.header("authorization").is_none() {
            refuse!(AccessDenied, "the request needs a signature");
        }
        let signed = signature::authenticate_for("sts", &gateway.store, &request, uri);
        let caller = signed.await?.caller;
        (request.scope.notes).note(|facts| facts.is_authenticated = true);
        Ok(caller)
    };
    match form.required("Action")? {
        "GetCallerIdentity" => {
            *operation = "GetCallerIdentity";
            Ok(identity(&*authenticate().await?))
        }
        "AssumeRole" => {
            *operation = "AssumeRole";
            assume::role(gateway, &*authenticate().await?, &form).await
        }
        "AssumeRoleWithWebIdentity" => {
            *operation = "AssumeRoleWithWebIdentity";
            assume::role_with_web_identity(gateway, &form).await
        }
        _ => refuse!(
            NotImplemented,
            "of STS only AssumeRole, AssumeRoleWithWebIdentity and GetCallerIdentity are supported"
        ),
    }
}

/// It names no account. With one, OpenTofu would send a bucket's tags to S3 Control, at a host name
/// of that account.
fn identity(caller: &Caller) -> Xml {
    let key = caller.key();
    let (arn, user) = match caller.session_name() {
        Some(session) => (
            format!("arn:aws:sts:::assumed-role/{}/{session}", key.name),
            format!("{}:{session}", key.id),
        ),
        None => (format!("arn:aws:iam:::user/{}", key.name), key.id.clone()),
    };
    let mut xml = Xml::with_namespace("GetCallerIdentityResponse", NAMESPACE);
    xml.element("GetCallerIdentityResult", |result| {
        result
            .text("Arn", arn)
            .text("UserId", user)
            .text("Account", "");
    });
    xml
}
