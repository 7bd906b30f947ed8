//! The field `if_initiators` of the request that changes a disk, with which hosts take turns.
//!
//! Invariant: the root applies a change only to the revision that was checked here, so check and
//! change together are a compare-and-swap.

use axum::http::StatusCode;
use hedgerow_admin::DiskDetails;
use serde::Deserialize;
use serde_json::{Value, json};

use super::extract;
use crate::problem::Problem;

const FIELD: &str = "if_initiators";

/// What a disk's initiators must be for a change to apply.
#[derive(Deserialize)]
pub(super) struct Condition {
    if_initiators: Option<Vec<String>>,
}

impl Condition {
    /// Removes the field from `body`.
    pub(super) fn take(body: &mut Value) -> Result<Self, Problem> {
        let value = body.as_object_mut().and_then(|body| body.remove(FIELD));
        extract::form(&json!({ FIELD: value }))
    }

    pub(super) fn check(&self, seen: &DiskDetails) -> Result<(), Problem> {
        let (name, present) = (&seen.disk.name, &seen.access.initiators);
        match &self.if_initiators {
            Some(wanted) if wanted != present => {
                let detail = format!("the initiators of {name} are [{}]", present.join(", "));
                Err(Problem::new(StatusCode::CONFLICT, "changed", detail))
            }
            _ => Ok(()),
        }
    }
}

/// Adds the field to the OpenAPI document.
pub(super) fn describe(document: &mut Value) {
    document["components"]["schemas"]["DiskChange"]["properties"][FIELD] = json!({
        "description": "Answer `changed` unless `access.initiators` is exactly this list.",
        "items": { "type": "string" },
        "type": ["array", "null"],
    });
}
