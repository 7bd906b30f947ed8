//! Deleting many objects in one request: `?bulk-delete`, and a large object with its segments.
//!
//! Invariants: each name is authorized as its own DELETE would be; if the outcome of any is
//! unknown, so is that of the request.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use hedgerow_http::Body;
use hedgerow_iam::Action;
use hyper::StatusCode;
use serde_json::json;

use crate::error::{Error, Result};
use crate::limits::{Intent, name_of};
use crate::listing::Format;
use crate::names::Tenant;
use crate::object::{self, concurrently};
use crate::request::{invalid_name, split_name};
use crate::response::{self, Response};
use crate::session::{Access, Session};
use crate::{container, text};

/// Names of one request: few enough to be answered before a client's time-out.
pub(crate) const NAMES_MAX: usize = 1000;
/// Room for that many of the longest names, percent-encoded.
const BODY_BYTES_MAX: usize = 4 << 20;

/// Serves `?bulk-delete`. The names are relative to `container` if the path has one.
pub(crate) async fn delete(
    session: &Session,
    tenant: &Tenant,
    container: Option<&str>,
    body: Body,
) -> Result<Response> {
    let request = &session.request;
    session.user().ok_or_else(|| session.denial())?;
    let format = Format::accepted(request)?;
    let body = request.read_body(body, BODY_BYTES_MAX).await?;
    let list = std::str::from_utf8(&body).map_err(|_| invalid_name())?;
    let lines = list.lines().map(str::trim_ascii);
    let lines = lines.filter(|line| !line.is_empty());
    let lines: Vec<&str> = lines.take(NAMES_MAX + 1).collect();
    if lines.len() > NAMES_MAX {
        let message = format!("a bulk delete has at most {NAMES_MAX} names");
        return Err(Error::too_large(message));
    }
    if lines.is_empty() {
        return Err(Error::bad_request("the body names nothing to delete"));
    }
    let (mut objects, mut containers) = (Vec::new(), Vec::new());
    for line in lines {
        let mut name = text::decode(line).ok_or_else(invalid_name)?;
        if let Some(container) = container {
            name = format!("{container}/{}", name.strip_prefix('/').unwrap_or(&name));
        }
        match split_name(&name)? {
            ("", _) => return Err(Error::bad_request("a name has no container")),
            (container, "") => containers.push(container.to_owned()),
            (container, key) => objects.push((container.to_owned(), key.to_owned())),
        }
    }
    let mut report = Report::default();
    report.delete_objects(session, tenant, objects).await?;
    for name in containers {
        report.record(&name, container::delete(session, tenant, &name).await)?;
    }
    Ok(report.into_response(format))
}

/// What became of the names of one request.
#[derive(Default)]
pub(crate) struct Report {
    deleted: u64,
    not_found: u64,
    /// Percent-encoded names, with why they are still there.
    errors: Vec<(String, StatusCode)>,
}

impl Report {
    /// Deletes objects, given by container and key.
    pub(crate) async fn delete_objects(
        &mut self,
        session: &Session,
        tenant: &Tenant,
        objects: Vec<(String, String)>,
    ) -> Result<()> {
        let mut containers = BTreeMap::<String, Vec<String>>::new();
        for (container, key) in objects {
            containers.entry(container).or_default().push(key);
        }
        for (container, keys) in containers {
            let outcomes = match session
                .open(tenant, &container, Access::Write, Intent::CheckedLater)
                .await
            {
                Ok(bucket) => {
                    let (bucket, keys) = (&bucket, &keys);
                    let delete = |index: usize| async move {
                        let key = &keys[index];
                        session.check_limits(name_of(bucket), Action::DeleteObject, key)?;
                        object::remove(bucket, key, Default::default()).await
                    };
                    concurrently(keys.len(), delete).await
                }
                Err(error) => vec![Err(error); keys.len()],
            };
            for (key, outcome) in keys.iter().zip(outcomes) {
                self.record(&format!("{container}/{key}"), outcome)?;
            }
        }
        Ok(())
    }

    pub(crate) fn record(&mut self, name: &str, outcome: Result<()>) -> Result<()> {
        match outcome {
            Ok(()) => self.deleted += 1,
            Err(error) if error.is_not_found() => self.not_found += 1,
            Err(Error::Status(status, _)) => self.errors.push((text::encode(name), status)),
            Err(unknown @ Error::Unknown(_)) => return Err(unknown),
        }
        Ok(())
    }

    pub(crate) fn has_errors(&self) -> bool {
        !self.errors.is_empty()
    }

    /// As in Swift, the status is 200 and the body has the verdict.
    pub(crate) fn into_response(self, format: Format) -> Response {
        let status = match self.errors.iter().map(|(_, status)| *status).max() {
            None => StatusCode::OK,
            Some(worst) if worst.is_server_error() => StatusCode::BAD_GATEWAY,
            Some(_) => StatusCode::BAD_REQUEST,
        };
        let (deleted, not_found) = (self.deleted, self.not_found);
        let errors = self.errors.into_iter();
        let errors = errors.map(|(name, status)| [name, status.to_string()]);
        let body = match format {
            Format::Json => json!({
                "Number Deleted": deleted,
                "Number Not Found": not_found,
                "Response Status": status.to_string(),
                "Response Body": "",
                "Errors": errors.collect::<Vec<_>>(),
            })
            .to_string(),
            Format::Plain => {
                let mut body = format!(
                    "Number Deleted: {deleted}\nNumber Not Found: {not_found}\n\
                     Response Body: \nResponse Status: {status}\nErrors:\n"
                );
                for [name, status] in errors {
                    let _infallible = writeln!(body, "{name}, {status}");
                }
                body
            }
            Format::Xml(_) => {
                let objects = errors.map(|[name, status]| {
                    format!("<object><name>{name}</name><status>{status}</status></object>")
                });
                format!(
                    "<delete><number_deleted>{deleted}</number_deleted>\
                     <number_not_found>{not_found}</number_not_found><response_body/>\
                     <response_status>{status}</response_status><errors>{}</errors></delete>",
                    objects.collect::<String>()
                )
            }
        };
        response::with_body(StatusCode::OK, &format.content_type(), body)
    }
}
