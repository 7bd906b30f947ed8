//! The field `schedule` of the requests that create and change a disk.
//!
//! Invariant: the cluster sets a schedule in a step of its own. What could refuse it is checked
//! before the first step, and a failure after that step is never a 4xx status.

use axum::http::StatusCode;
use hedgerow_admin::{AdminClient, AdminError, DiskDetails, ErrorCode, SnapshotSchedule};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{extract, may_retry};
use crate::problem::Problem;

/// The schemas whose bodies have the field.
const FORMS: [&str; 2] = ["DiskSpec", "DiskChange"];

/// A body `T` with the field `schedule` beside its own.
pub(super) struct Scheduled<T> {
    pub(super) form: T,
    /// `Some(None)` for `null`.
    pub(super) schedule: Option<Option<SnapshotSchedule>>,
}

#[derive(Deserialize)]
struct Field {
    schedule: Option<SnapshotSchedule>,
}

impl<T: serde::de::DeserializeOwned> Scheduled<T> {
    /// Serde's `flatten` would accept unknown fields, so the body is split here.
    pub(super) fn read(mut body: Value) -> Result<Self, Problem> {
        let value = body
            .as_object_mut()
            .and_then(|body| body.remove("schedule"));
        let field = value.map(|value| extract::form::<Field>(&json!({ "schedule": value })));
        Ok(Self {
            schedule: field.transpose()?.map(|field| field.schedule),
            form: extract::form(&body)?,
        })
    }
}

/// Adds the field to the OpenAPI document.
pub(super) fn describe(document: &mut Value) {
    for form in FORMS {
        document["components"]["schemas"][form]["properties"]["schedule"] = json!({
            "description": "When snapshots are taken and deleted; `null` for never.",
            "oneOf": [{ "type": "null" }, { "$ref": "#/components/schemas/SnapshotSchedule" }],
        });
    }
}

/// Refuses a schedule that the cluster would refuse.
pub(super) fn check(schedule: SnapshotSchedule) -> Result<(), Problem> {
    (schedule.check()).map_err(|why| Problem::invalid(format!("schedule: {why}")))
}

/// Gives `disk` the schedule, unless it has it.
async fn set(
    client: &AdminClient,
    mut disk: DiskDetails,
    schedule: Option<SnapshotSchedule>,
) -> Result<DiskDetails, AdminError> {
    let (id, mut attempt) = (disk.disk.id, 1);
    while disk.schedule != schedule {
        let result = client.set_schedule(&disk, schedule).await;
        if !may_retry(&result, attempt) {
            return result;
        }
        attempt += 1;
        disk = client.show_disk(&disk.disk.name).await?;
        if disk.disk.id != id {
            let message = format!("{} was deleted meanwhile", disk.disk.name);
            return Err(AdminError::new(ErrorCode::NotFound, message));
        }
    }
    Ok(disk)
}

/// As [`set`], after the disk was `done` (created or changed). The warnings of that step stay.
pub(super) async fn set_after(
    client: &AdminClient,
    disk: DiskDetails,
    schedule: Option<SnapshotSchedule>,
    done: &str,
) -> Result<DiskDetails, Problem> {
    let warnings = disk.warnings.clone();
    match set(client, disk, schedule).await {
        Ok(scheduled) => Ok(scheduled.with_warnings(warnings)),
        Err(error) => Err(half_done(done, &error)),
    }
}

fn half_done(done: &str, error: &AdminError) -> Problem {
    let detail = format!(
        "the disk was {done}, but setting its schedule failed: {error}; set it with a PATCH of \
         the disk"
    );
    Problem::new(StatusCode::SERVICE_UNAVAILABLE, "unknown_outcome", detail)
}
