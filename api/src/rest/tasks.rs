//! `/tasks`, and the answer to a request that began long work.

use axum::Json;
use axum::http::StatusCode;
use hedgerow_admin::{AdminClient, Task, TaskKind, TaskState};
use serde::Deserialize;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::extract::{Path, Query};
use super::page::{Paging, list_of};
use super::reply::Located;
use crate::Caller;
use crate::problem::Problem;

pub(super) fn routes() -> OpenApiRouter {
    OpenApiRouter::new()
        .routes(routes!(list_tasks))
        .routes(routes!(get_task))
}

/// The task of the work that a request has just begun.
pub(super) async fn begun(
    client: &AdminClient,
    kind: TaskKind,
    target: &str,
) -> Result<Located, Problem> {
    match client.newest_task(kind, target).await {
        Ok(Some(task)) => Ok(Located::accepted(&task)),
        // Never a 4xx status, which would say that nothing has changed.
        Ok(None) | Err(_) => {
            let detail = format!("the {kind} has begun, but its task cannot be read; see /status");
            Err(Problem::new(
                StatusCode::SERVICE_UNAVAILABLE,
                "unknown_outcome",
                detail,
            ))
        }
    }
}

/// The task of this kind and target, if one is known to be running.
pub(super) async fn running(client: &AdminClient, kind: TaskKind, target: &str) -> Option<Located> {
    let task = client.newest_task(kind, target).await.ok()??;
    (task.state == TaskState::Running).then(|| Located::accepted(&task))
}

list_of!(TaskList, Task);

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct TaskQuery {
    #[param(ignore)]
    limit: Option<u32>,
    #[param(ignore)]
    cursor: Option<String>,
    /// Only tasks in this state.
    state: Option<TaskState>,
    /// Only tasks of this kind.
    kind: Option<TaskKind>,
    /// Only tasks with this target.
    target: Option<String>,
}

/// List tasks
///
/// The running tasks and the last 200 that ended, newest first. A tenant sees only its own.
#[utoipa::path(
    get, path = "/tasks", tag = "tasks", params(Paging, TaskQuery),
    responses((status = 200, description = "A page of tasks.", body = TaskList))
)]
async fn list_tasks(
    caller: Caller,
    Query(query): Query<TaskQuery>,
) -> Result<Json<TaskList>, Problem> {
    let TaskQuery {
        limit,
        cursor,
        state,
        kind,
        target,
    } = query;
    let mut tasks = caller.client.tasks().await?;
    tasks.retain(|task| {
        state.is_none_or(|state| state == task.state)
            && kind.is_none_or(|kind| kind == task.kind)
            && target.as_ref().is_none_or(|target| *target == task.target)
    });
    let newest_first =
        |task: &Task| format!("{:016x}", !u64::from_str_radix(&task.id, 16).unwrap_or(0));
    Ok(TaskList::of(
        Paging { limit, cursor }.cut(tasks, newest_first)?,
    ))
}

/// Show a task
///
/// Poll this until `state` is no longer `running`.
#[utoipa::path(
    get, path = "/tasks/{id}", tag = "tasks",
    params(("id" = String, Path, description = "The task's id.")),
    responses((status = 200, description = "The task.", body = Task))
)]
async fn get_task(caller: Caller, Path(id): Path<String>) -> Result<Json<Task>, Problem> {
    Ok(Json(caller.client.task(&id).await?))
}
