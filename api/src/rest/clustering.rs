//! The field `clustered` of the request that changes a disk.
//!
//! `DiskChange` is a released struct that callers build with a literal, so the field is kept beside it.

use serde::Deserialize;
use serde_json::{Value, json};

use super::extract;
use crate::problem::Problem;

const FIELD: &str = "clustered";

#[derive(Deserialize)]
struct Field {
    clustered: Option<bool>,
}

/// Removes the field from `body`, and returns its value.
pub(super) fn take(body: &mut Value) -> Result<Option<bool>, Problem> {
    let value = body.as_object_mut().and_then(|body| body.remove(FIELD));
    Ok(extract::form::<Field>(&json!({ FIELD: value }))?.clustered)
}

/// Adds the field to the OpenAPI document.
pub(super) fn describe(document: &mut Value) {
    document["components"]["schemas"]["DiskChange"]["properties"][FIELD] = json!({
        "description":
            "`true` makes a block disk clustered, for good.",
        "type": ["boolean", "null"],
    });
}
