//! The commands that take a node out of service: `drain`, `cluster maintenance`, `cluster remove`.
//!
//! Invariant: a command of several requests resolves the name once, and then goes by the id.

use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use hedgerow_admin::{AdminError, BlockedCommand, ErrorCode, NodeLifecycle};
use hedgerow_protocol::{NodeState, RefusalKind};
use serde_json::json;

use crate::client::Session;
use crate::out::say;
use crate::render::{self, printable};
use crate::trash::PurgeFlag;
use crate::{confirm, duration};

/// Outlasts a reboot with a firmware update.
const MAINTENANCE_DEFAULT: Duration = Duration::from_secs(3600);

fn print(session: &Session, node: &NodeLifecycle, text: &str) {
    if session.options.json {
        say!("{}", render::json(&json!({ "node": node })));
    } else {
        say!("{}", printable(text));
    }
}

async fn set_draining(
    session: &Session,
    node: &str,
    draining: bool,
    purge: PurgeFlag,
) -> anyhow::Result<()> {
    let (client, blocked) = (&session.client, BlockedCommand::DrainNode(node.into()));
    let request = || client.set_draining(node, draining);
    let attempt = || session.wait("changing the node's state", request());
    purge.run(client, vec![blocked], attempt).await.map(drop)
}

/// Runs `hedgerow drain`.
#[inline(never)]
pub(crate) fn drain<'a>(
    session: &'a Session,
    node: &'a str,
    draining: bool,
    purge: PurgeFlag,
) -> LocalBoxFuture<'a, anyhow::Result<()>> {
    Box::pin(async move {
        set_draining(session, node, draining, purge).await?;
        if session.options.json {
            say!("{}", render::json(&json!({})));
        } else if draining {
            say!("draining; `hedgerow status` tells what is left");
        } else {
            say!("done");
        }
        Ok(())
    })
}

/// Runs `hedgerow drain --wait`.
#[inline(never)]
pub(crate) fn drain_and_wait<'a>(
    session: &'a Session,
    node: &'a str,
    purge: PurgeFlag,
) -> LocalBoxFuture<'a, anyhow::Result<()>> {
    Box::pin(async move {
        let client = &session.client;
        let node = session.wait("finding the node", client.node(node)).await?;
        if node.state != Some(NodeState::Draining) {
            set_draining(session, &node.id, true, purge).await?;
        }
        let on_progress = |reason: &str| {
            if !session.options.json {
                say!(
                    "{}",
                    printable(&format!("draining {}: {reason}", node.name))
                );
            }
        };
        let drained = client.wait_until_drained(&node.id, on_progress).await?;
        let arguments = format!("cluster remove {}", node.id);
        let remove = session.options.command_line(&arguments);
        let text = format!("{} is drained; to remove it, run `{remove}`", node.name);
        print(session, &drained, &text);
        Ok(())
    })
}

/// Runs `hedgerow cluster maintenance`, without `--off`.
pub(crate) async fn begin_maintenance(
    session: &Session,
    node: &str,
    duration: Option<&str>,
    force: bool,
) -> anyhow::Result<()> {
    let duration = duration.map_or(Ok(MAINTENANCE_DEFAULT), duration::parse);
    let duration = duration.map_err(|text| AdminError::new(ErrorCode::Invalid, text))?;
    let request = session.client.set_maintenance(node, Some(duration), force);
    let node = session.wait("checking the cluster", request).await?;
    let text = match node.maintenance_ms {
        Some(duration_ms) => format!(
            "{} is in maintenance for {}{}: it is not rebuilt while it is down. `--off` ends that \
             sooner",
            node.name,
            duration::text(duration_ms),
            crate::render::until(node.maintenance_ends_at.as_deref())
        ),
        None => format!("the maintenance of {} has ended already", node.name),
    };
    print(session, &node, &text);
    Ok(())
}

/// Runs `hedgerow cluster maintenance --off`.
pub(crate) async fn end_maintenance(session: &Session, node: &str) -> anyhow::Result<()> {
    let request = session.client.set_maintenance(node, None, false);
    let node = session.wait("ending the maintenance", request).await?;
    let text = format!("{} is not in maintenance", node.name);
    print(session, &node, &text);
    Ok(())
}

/// Fails if the node cannot be removed, unless `--purge` will cure that.
async fn check_removal(session: &Session, id: &str, purge: PurgeFlag) -> Result<(), AdminError> {
    let checked = session.wait("checking the cluster", session.client.check_removal(id));
    match checked.await {
        Err(error) if error.code == ErrorCode::BlockedByTrash && purge.purge => Ok(()),
        checked => checked.map(drop),
    }
}

/// Fails if something else than last copies is in the way of removing the node.
async fn holds_last_copies(
    session: &Session,
    id: &str,
    purge: PurgeFlag,
) -> Result<bool, AdminError> {
    match check_removal(session, id, purge).await {
        Err(error) if error.case == Some(RefusalKind::LAST_COPY) => Ok(true),
        checked => checked.map(|()| false),
    }
}

/// Runs `hedgerow cluster remove`.
pub(crate) async fn remove(
    session: &Session,
    node: &str,
    accepts_loss: bool,
    purge: PurgeFlag,
    yes: bool,
) -> anyhow::Result<()> {
    let client = &session.client;
    let node = session.wait("finding the node", client.node(node)).await?;
    let (name, id) = (&node.name, &node.id);
    let Some(address) = &node.address else {
        print(
            session,
            &node,
            &format!("{name} ({id}) was removed already"),
        );
        return Ok(());
    };
    let blocked = BlockedCommand::DrainNode(id.clone());
    let gives_up_data = accepts_loss && holds_last_copies(session, id, purge).await?;
    if gives_up_data {
        crate::disk::accept_loss(session, std::slice::from_ref(id), yes).await?;
    } else if !yes && confirm::is_interactive() {
        check_removal(session, id, purge).await?;
        let purged = purge.consequence(client, blocked.clone()).await?;
        let consequence = format!(
            "Node {name} ({id}, at {address}) can never rejoin, and the data in its pools is never \
             used again.{purged}"
        );
        confirm::ask(&consequence, &format!("Remove {name}?"))?;
    }
    let attempt = || session.wait("removing", client.remove_node(id));
    let removed = match purge.run(client, vec![blocked], attempt).await {
        Err(error) if gives_up_data => {
            let note =
                format!("what only {name} held is now marked as lost, but it is not removed yet");
            return Err(crate::failure::with_note(error, &note));
        }
        removed => removed?,
    };
    let text = format!(
        "removed {name} ({id}); if no node listens at {address} any more, take it out of `seeds`"
    );
    print(session, &removed, &text);
    Ok(())
}
