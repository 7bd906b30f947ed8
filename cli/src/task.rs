//! The command `hedgerow task`.
//!
//! Invariant: `wait` prints the task whatever the exit code.

use std::cell::RefCell;

use anyhow::bail;
use clap::Subcommand;
use futures_util::future::LocalBoxFuture;
use hedgerow_admin::{AdminError, Task, TaskKind, TaskProgress, TaskState};
use hedgerow_env::ByteCount;
use serde_json::json;

use crate::client::Session;
use crate::out::say;
use crate::render::Column::Left;
use crate::render::{self, printable};

/// `hedgerow task`
#[derive(Subcommand, Debug)]
pub(crate) enum TaskCommand {
    /// List running and recent tasks, newest first
    List {
        /// Only those that are running
        #[arg(long)]
        running: bool,
    },
    /// Show one task
    Show {
        /// The task's id
        id: String,
    },
    /// Wait until a task ends; fails unless it succeeded. Interrupting this does not stop the work
    Wait {
        /// The task's id
        id: String,
    },
}

/// Runs `hedgerow task`.
#[inline(never)]
pub(crate) fn run(
    session: &Session,
    command: TaskCommand,
) -> LocalBoxFuture<'_, anyhow::Result<()>> {
    Box::pin(async move {
        let client = &session.client;
        match command {
            TaskCommand::List { running } => {
                let mut tasks = session.wait("listing tasks", client.tasks()).await?;
                tasks.retain(|task| !running || task.state == TaskState::Running);
                if session.options.json {
                    say!("{}", render::json(&json!({ "tasks": tasks })));
                } else if tasks.is_empty() {
                    say!("no tasks");
                } else {
                    say!("{}", table(&tasks));
                }
            }
            TaskCommand::Show { id } => {
                let task = session.wait("reading the task", client.task(&id)).await?;
                print(session, &task);
            }
            TaskCommand::Wait { id } => {
                let task = follow(session, &id).await?;
                print(session, &task);
                if task.state != TaskState::Succeeded {
                    bail!(
                        "the task ended as {}: {}",
                        task.state,
                        task.progress.message
                    );
                }
            }
        }
        Ok(())
    })
}

/// Waits until a task has ended. A terminal shows its progress.
async fn follow(session: &Session, id: &str) -> Result<Task, AdminError> {
    let line = RefCell::new(String::from("reading the task"));
    let observe = |task: &Task| {
        let (amount, message) = (amount(&task.progress), &task.progress.message);
        let text = format!("{} of {}: {amount}, {message}", task.kind, task.target);
        line.replace(printable(&text));
    };
    let waiting = session.client.wait_for_task(id, observe);
    session.show(|| line.borrow().clone(), waiting).await
}

/// Follows the running task of this kind and target, if there is one. Fails if the task does.
pub(crate) async fn follow_newest(
    session: &Session,
    kind: TaskKind,
    target: &str,
) -> anyhow::Result<()> {
    let newest = session
        .wait("reading the task", session.client.newest_task(kind, target))
        .await;
    // The task only tells the progress: the caller looks at the work's object afterwards.
    let Some(task) = newest
        .ok()
        .flatten()
        .filter(|task| task.state == TaskState::Running)
    else {
        return Ok(());
    };
    match follow(session, &task.id).await {
        Ok(task) if task.state != TaskState::Succeeded => {
            bail!(
                "the {kind} ended as {}: {}",
                task.state,
                task.progress.message
            )
        }
        _ => Ok(()),
    }
}

fn amount(progress: &TaskProgress) -> String {
    match (progress.total, progress.unit.as_str()) {
        (None, _) => "-".to_owned(),
        (Some(total), "bytes") => format!("{} of {}", ByteCount(progress.done), ByteCount(total)),
        (Some(total), unit) => format!("{} of {total} {unit}", progress.done),
    }
}

fn print(session: &Session, task: &Task) {
    if session.options.json {
        say!("{}", render::json(task));
        return;
    }
    let fields = [
        ("id", task.id.clone()),
        ("kind", task.kind.to_string()),
        ("target", task.target.clone()),
        ("state", task.state.to_string()),
        ("progress", amount(&task.progress)),
        ("message", task.progress.message.clone()),
        ("started by", task.actor.clone()),
        ("started", task.started_at.clone()),
        ("ended", task.ended_at.as_deref().unwrap_or("-").to_owned()),
    ];
    say!("{}", render::fields(fields));
}

fn table(tasks: &[Task]) -> String {
    let columns = [
        Left("ID", 16),
        Left("KIND", 8),
        Left("TARGET", 8),
        Left("STATE", 9),
        Left("STARTED", 24),
        Left("PROGRESS", 12),
        Left("MESSAGE", 7),
    ];
    let row = |task: &Task| {
        [
            task.id.clone(),
            task.kind.to_string(),
            task.target.clone(),
            task.state.to_string(),
            task.started_at.clone(),
            amount(&task.progress),
            task.progress.message.clone(),
        ]
    };
    render::table(columns, tasks.iter().map(row))
}
