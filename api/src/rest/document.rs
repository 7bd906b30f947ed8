//! The parts of the OpenAPI document that all routes share: its introduction, the security scheme
//! and the error responses.

use serde_json::{Map, Value, json};
use utoipa::OpenApi;

use crate::problem::{PROBLEM_JSON, ProblemBody};

#[derive(OpenApi)]
#[openapi(
    info(
        title = "Hedgerow",
        version = "1",
        description = "Manages a Hedgerow storage cluster through any of its nodes.\n\n\
            Every request needs a bearer token (`hedgerow token create`). Errors are \
            `application/problem+json` with a stable `code`. Lists are paged with `limit` and \
            `cursor`. Long work answers 202 with a task. In a PATCH, an absent field keeps its \
            value. Send an object's `etag` as `If-Match` to change it only if it is still as you \
            read it. Later releases may add fields and enumeration values to responses."
    ),
    components(schemas(ProblemBody)),
    tags(
        (name = "monitoring", description = "Health, alerts and live rates."),
        (name = "disks", description = "Virtual disks."),
        (name = "snapshots", description = "Snapshots, clones, changed blocks and raw images."),
        (name = "buckets", description = "Buckets, objects, access keys and event destinations."),
        (name = "trash", description = "Deleted disks, shares and buckets: undelete and purge."),
        (name = "nodes", description = "Nodes, pools and proxies: drain, maintenance and removal."),
        (name = "cluster", description = "Settings, upgrades, scrubs, shards and master keys."),
        (name = "tenants", description = "Owners of disks, their limits and their usage."),
        (name = "classes", description = "Classes of service: named policies and QoS limits."),
        (name = "access", description = "Bearer tokens and the audit log."),
        (name = "certificates", description = "Join tokens, credentials and the authority."),
        (name = "backups", description = "Backup targets, and the backups at each."),
        (name = "mirrors", description = "Standby copies in a second cluster, and failover."),
        (name = "peers", description = "The other clusters with which this one mirrors."),
        (name = "tasks", description = "The progress of long work."),
    )
)]
struct Base;

/// The operations that can give an error.
#[derive(Clone, Copy)]
enum Scope {
    All,
    /// Those with parameters in the path or query.
    LookUps,
    /// Those with parameters, and all that are not GET.
    Inputs,
    /// All that are not GET.
    Changes,
    /// Those with a request body.
    Bodies,
    /// Those that take `If-Match`, to which `conditional` adds it.
    Conditional,
}

/// Status, name, scope and description.
const ERRORS: [(&str, &str, Scope, &str); 12] = [
    (
        "400",
        "Malformed",
        Scope::Inputs,
        "The body, query, path or a header is malformed.",
    ),
    (
        "401",
        "Unauthenticated",
        Scope::All,
        "The token is missing, unknown, expired or revoked.",
    ),
    (
        "403",
        "Forbidden",
        Scope::All,
        "The token's role, or the request's origin, is not allowed.",
    ),
    (
        "404",
        "NotFound",
        Scope::LookUps,
        "There is no such object.",
    ),
    (
        "408",
        "Timeout",
        Scope::All,
        "The request did not arrive in time.",
    ),
    (
        "409",
        "Conflict",
        Scope::Changes,
        "The present state does not allow it; `code` says why.",
    ),
    (
        "412",
        "PreconditionFailed",
        Scope::Conditional,
        "The object is not as `If-Match` or `If-None-Match` expects (`changed`).",
    ),
    ("413", "TooLarge", Scope::All, "The body is too large."),
    (
        "415",
        "NotJson",
        Scope::Bodies,
        "The body is not `application/json`.",
    ),
    (
        "422",
        "Invalid",
        Scope::Inputs,
        "A value is not allowed; `detail` says what is.",
    ),
    (
        "429",
        "TooManyRequests",
        Scope::All,
        "Too many failed logins or open requests.",
    ),
    (
        "503",
        "Unavailable",
        Scope::All,
        "No answer is possible now. A change may have taken effect.",
    ),
];

/// The document without its routes.
pub(super) fn base() -> utoipa::openapi::OpenApi {
    let mut document = Base::openapi();
    // The derive fills these from the package's manifest.
    (document.info.contact, document.info.license) = (None, None);
    document
}

/// `document` with what its routes leave unsaid.
pub(super) fn complete(document: &utoipa::openapi::OpenApi) -> Value {
    let mut document = json!(document);
    document["security"] = json!([{ "token": [] }]);
    let components = &mut document["components"];
    components["securitySchemes"] = json!({ "token": { "type": "http", "scheme": "bearer" } });
    for (_, name, _, description) in ERRORS {
        let response = json!({ "description": description, "content": problem_content() });
        components["responses"][name] = response;
    }
    for (_, item) in fields(&mut document["paths"]) {
        for (method, operation) in fields(item) {
            add_errors(method, operation);
            add_location(operation);
        }
    }
    super::conditional::describe(&mut document);
    super::reservation::describe(&mut document);
    super::clustering::describe(&mut document);
    super::schedule::describe(&mut document);
    tidy_descriptions(&mut document);
    document
}

fn fields(value: &mut Value) -> impl Iterator<Item = (&String, &mut Value)> {
    value.as_object_mut().into_iter().flat_map(Map::iter_mut)
}

fn problem_content() -> Value {
    json!({ PROBLEM_JSON: { "schema": { "$ref": "#/components/schemas/Problem" } } })
}

/// A route describes an error itself only if it has more to say than [`ERRORS`].
fn add_errors(method: &str, operation: &mut Value) {
    let (is_change, has_body) = (method != "get", operation.get("requestBody").is_some());
    let mut parameters = operation
        .get("parameters")
        .and_then(Value::as_array)
        .into_iter()
        .flatten();
    let has_parameters = parameters.any(|parameter| parameter["in"] != "header");
    for (status, name, scope, _) in ERRORS {
        let applies = match scope {
            Scope::All => true,
            Scope::LookUps => has_parameters,
            Scope::Inputs => has_parameters || is_change,
            Scope::Changes => is_change,
            Scope::Bodies => has_body,
            Scope::Conditional => false,
        };
        let responses = &mut operation["responses"];
        match responses.get_mut(status) {
            Some(own) => own["content"] = problem_content(),
            None if applies => {
                responses[status] = json!({ "$ref": format!("#/components/responses/{name}") });
            }
            None => {}
        }
    }
}

fn add_location(operation: &mut Value) {
    for (status, description) in [("201", "The new object."), ("202", "The task.")] {
        if let Some(response) = operation["responses"].get_mut(status) {
            let schema = json!({ "type": "string", "format": "uri-reference" });
            let header = json!({ "description": description, "required": true, "schema": schema });
            response["headers"] = json!({ "Location": header });
        }
    }
}

/// Descriptions are Rust doc comments: joins their wrapped lines, and says `null` for `None`.
fn tidy_descriptions(value: &mut Value) {
    if let Value::Array(items) = value {
        items.iter_mut().for_each(tidy_descriptions);
    }
    for (key, field) in fields(value) {
        match field {
            Value::String(text) if key == "description" || key == "summary" => {
                let paragraphs = text.split("\n\n").map(|lines| lines.replace('\n', " "));
                *text = paragraphs
                    .collect::<Vec<_>>()
                    .join("\n\n")
                    .replace("`None`", "`null`");
            }
            _ => tidy_descriptions(field),
        }
    }
}
