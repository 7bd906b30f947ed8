//! The OpenAPI document against its committed copy, and the router against the document.
//!
//! The end-to-end scenario `api` (`tests/api`) tests the handlers on a real cluster.

mod scripted;

use std::collections::BTreeSet;

use axum::body::Body;
use axum::http::{Request, StatusCode};
use axum::response::Response;
use hedgerow_protocol::DISK_SETTINGS;
use hyper::service::Service as _;
use hyper_util::service::TowerToHyperService;
use serde_json::{Value, json};

use super::{openapi, router};
use crate::problem::PROBLEM_JSON;

const DOCS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs");
/// The file that holds the copy's schemas. `openapi.json` refers to each of them.
const SCHEMAS: &str = "openapi-schemas.json";
const REGENERATE: &str =
    "HEDGEROW_GOLDEN=write cargo test -p hedgerow-api --lib committed_document";

fn document() -> Value {
    serde_json::from_str(&openapi()).unwrap()
}

/// Each operation, with its method and path.
fn operations(document: &Value) -> Vec<(String, &str, &Value)> {
    let mut all = Vec::new();
    for (path, item) in document["paths"].as_object().unwrap() {
        for (method, operation) in item.as_object().unwrap() {
            all.push((method.to_uppercase(), path.as_str(), operation));
        }
    }
    all
}

async fn send(router: &axum::Router, method: &str, path: &str) -> Response {
    let uri = path.replace(['{', '}'], "");
    let request = Request::builder()
        .method(method)
        .uri(uri)
        .body(Body::empty());
    let response = TowerToHyperService::new(router.clone())
        .call(request.unwrap())
        .await
        .unwrap();
    assert_eq!(
        response.headers()["content-type"],
        PROBLEM_JSON,
        "{method} {path}"
    );
    response
}

/// The copy is for diffs and tools, and white space would be almost half of it. So only an object
/// that is too long for a line has a line for each field.
fn compact(value: &Value) -> String {
    const LINE_BYTES: usize = 400;
    let line = value.to_string();
    let Some(fields) = value.as_object().filter(|_| line.len() > LINE_BYTES) else {
        return line;
    };
    let field = |(key, value): (&String, _)| format!("{}:{}", Value::from(&**key), compact(value));
    let fields: Vec<String> = fields.iter().map(field).collect();
    format!("{{\n{}}}", fields.join(",\n"))
}

#[test]
#[expect(
    clippy::disallowed_methods,
    reason = "the test writes a file of the repository"
)]
fn the_committed_document_is_current() {
    let mut routes = document();
    let schemas = json!({"components": {"schemas": routes["components"]["schemas"]}});
    for (name, schema) in routes["components"]["schemas"].as_object_mut().unwrap() {
        *schema = json!({"$ref": format!("{SCHEMAS}#/components/schemas/{name}")});
    }
    for (name, part) in [("openapi.json", routes), (SCHEMAS, schemas)] {
        let (path, current) = (format!("{DOCS}/{name}"), compact(&part) + "\n");
        if std::env::var_os("HEDGEROW_GOLDEN").is_some_and(|mode| mode == "write") {
            std::fs::write(&path, &current).unwrap();
        }
        let kept = std::fs::read_to_string(&path).unwrap_or_default();
        assert!(kept == current, "docs/{name} is stale; run: {REGENERATE}");
    }
}

#[test]
fn every_key_that_creates_or_changes_a_disk_is_a_setting_of_the_table() {
    const NO_SETTING: [&str; 5] = [
        "name",
        "snapshot",
        "if_initiators",
        "keep_access",
        "drop_access",
    ];
    let document = document();
    let schemas = &document["components"]["schemas"];
    let keys_of = |schema: &Value| {
        let properties = schema["properties"].as_object();
        Vec::from_iter(properties.into_iter().flat_map(|it| it.keys().cloned()))
    };
    for name in [
        "DiskSpec",
        "DiskChange",
        "CloneSpec",
        "BucketSpec",
        "BucketChange",
    ] {
        let mut keys = Vec::new();
        for (key, property) in schemas[name]["properties"].as_object().unwrap() {
            // One that may be null refers to its schema from a `oneOf`.
            let reference = property["$ref"]
                .as_str()
                .or(property["oneOf"][1]["$ref"].as_str());
            let target = reference.and_then(|it| document.pointer(&it[1..]));
            match target.map(keys_of).filter(|nested| !nested.is_empty()) {
                Some(nested) => keys.extend(nested.iter().map(|part| format!("{key}.{part}"))),
                None => keys.push(key.clone()),
            }
        }
        for key in keys
            .iter()
            .filter(|key| !NO_SETTING.contains(&key.as_str()))
        {
            let row = DISK_SETTINGS.iter().find(|row| row.key == key);
            let row = row.unwrap_or_else(|| panic!("{key} of {name} has no row"));
            assert!(
                row.can_change || !name.ends_with("Change"),
                "{key} of {name}"
            );
        }
    }
}

#[test]
fn every_operation_is_described_and_every_reference_resolves() {
    let (document, mut ids) = (document(), BTreeSet::new());
    for (method, path, operation) in operations(&document) {
        assert!(operation["summary"].is_string(), "{method} {path}");
        assert!(
            ids.insert(operation["operationId"].as_str().unwrap()),
            "{method} {path}"
        );
    }
    for rest in openapi().split("\"$ref\": \"#").skip(1) {
        let (pointer, _) = rest.split_once('"').unwrap();
        assert!(document.pointer(pointer).is_some(), "{pointer}");
    }
}

#[tokio::test]
async fn every_operation_has_a_route_that_needs_a_caller() {
    let router = router();
    for (method, path, _) in operations(&document()) {
        let status = send(&router, &method, path).await.status();
        assert_eq!(status, StatusCode::UNAUTHORIZED, "{method} {path}");
    }
}

#[tokio::test]
async fn a_wrong_path_or_method_is_a_problem() {
    let router = router();
    assert_eq!(
        send(&router, "GET", "/api/v1/volumes").await.status(),
        StatusCode::NOT_FOUND
    );
    let response = send(&router, "PUT", "/api/v1/disks").await;
    assert_eq!(response.status(), StatusCode::METHOD_NOT_ALLOWED);
    assert_eq!(response.headers()["allow"], "GET,HEAD,POST");
}
