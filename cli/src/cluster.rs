//! The commands `hedgerow cluster ...`.

use clap::Subcommand;
use futures_util::future::LocalBoxFuture;
use hedgerow_admin::{FeatureLevels, NodeLevel};

use crate::client::{ClientOptions, Session};
use crate::out::say;
use crate::production::{Logging, client_env};
use crate::render::Column::Left;
use crate::{confirm, lifecycle, pki, refused_hosts, render, roll, settings};

/// `hedgerow cluster ...`
#[derive(Subcommand, Debug)]
pub(crate) enum ClusterCommand {
    #[command(flatten)]
    Setup(pki::SetupCommand),
    #[command(flatten)]
    Authority(pki::AuthorityCommand),
    #[command(flatten)]
    Operation(Operation),
}

/// The commands on settings, nodes and feature levels.
#[derive(Subcommand, Debug)]
pub(crate) enum Operation {
    /// Show the settings with their defaults, or the value of one
    Get {
        /// rebuild-after, rebuild-fill-limit, background-rate, rebalance, split-after, tier-window,
        /// tier-hot-requests, tier-cold-after, tier-flash-limit, new-disks, trash-time or
        /// lock-override
        key: Option<String>,
    },
    /// Change a setting of the whole cluster
    Set {
        /// rebuild-after, rebuild-fill-limit, background-rate, rebalance, split-after, tier-window,
        /// tier-hot-requests, tier-cold-after, tier-flash-limit, new-disks, trash-time or
        /// lock-override
        key: String,
        /// rebuild-after: 1s to 30d. rebuild-fill-limit: 85% to 100%.
        /// background-rate, for each node: 1MiB/s or more, or
        /// `unlimited`. rebalance: `on` or `off`. split-after: 8 rows or more, or `never`.
        /// tier-window: 2s to 1d. tier-hot-requests: 1 or more. tier-cold-after: 2s to 365d.
        /// tier-flash-limit: 1% to 85%. new-disks: `open` or `closed`. trash-time: 0 to 366d.
        /// `default` resets any of them. lock-override: `on`, `unset`, or `off`, which cannot be
        /// undone
        #[arg(allow_hyphen_values = true)]
        value: String,
        /// Confirm a change that cannot be undone
        #[arg(long, short)]
        yes: bool,
    },
    /// Hold the rebuild of a node off, for a planned stop. Refused if stopping the node now would
    /// lose a quorum or the last live copy
    Maintenance {
        /// The node's name or id
        node: String,
        /// When it ends by itself, from 1s to 7d [default: 1h]
        #[arg(long = "for", value_name = "DURATION", allow_hyphen_values = true)]
        duration: Option<String>,
        /// Accept that disks are unavailable while the node is stopped
        #[arg(long)]
        force: bool,
        /// End the maintenance now
        #[arg(long, conflicts_with_all = ["duration", "force"])]
        off: bool,
    },
    /// Remove a drained or dead node for ever. Refused if it holds a last copy, or a quorum needs it
    Remove {
        /// The node's name or id
        node: String,
        /// Give up the data that only this dead node and failed pools hold, which `disk damage` lists. A script needs --yes
        #[arg(long)]
        accept_loss: bool,
        #[command(flatten)]
        purge: crate::trash::PurgeFlag,
        /// Do not ask for confirmation (only a terminal is asked)
        #[arg(long, short)]
        yes: bool,
    },
    /// Show each node's feature level, and raise the cluster's once every node supports a higher
    /// one. After that, nodes cannot be downgraded
    Upgrade {
        /// Only show the levels, and the connected hosts that the higher level would refuse
        #[arg(long)]
        check: bool,
        /// Do not wait for nodes that are marked down. Upgrade them before they start again
        #[arg(long, conflicts_with = "check")]
        ignore_down: bool,
        /// Do not ask for confirmation (only a terminal is asked)
        #[arg(long, short, conflicts_with = "check")]
        yes: bool,
        /// Upgrade even if the higher level refuses hosts that are connected. --check names them
        #[arg(long, conflicts_with = "check")]
        cut_off_hosts: bool,
        #[command(flatten)]
        restarts: roll::RollOptions,
    },
}

/// Runs a cluster command.
#[inline(never)]
pub(crate) fn run(
    command: ClusterCommand,
    options: ClientOptions,
    logging: Logging,
) -> LocalBoxFuture<'static, anyhow::Result<()>> {
    Box::pin(async move {
        let open = |options| Session::open(client_env(logging), options);
        match command {
            ClusterCommand::Setup(command) => pki::set_up(command, &options, logging).await,
            ClusterCommand::Authority(command) => pki::run(&open(options)?, command).await,
            ClusterCommand::Operation(command) => operate(&open(options)?, command).await,
        }
    })
}

async fn operate(session: &Session, command: Operation) -> anyhow::Result<()> {
    match command {
        Operation::Get { key } => settings::get(session, key.as_deref()).await,
        Operation::Set { key, value, yes } => settings::set(session, &key, &value, yes).await,
        Operation::Maintenance {
            node, off: true, ..
        } => lifecycle::end_maintenance(session, &node).await,
        Operation::Maintenance {
            node,
            duration,
            force,
            off: false,
        } => lifecycle::begin_maintenance(session, &node, duration.as_deref(), force).await,
        Operation::Remove {
            node,
            accept_loss,
            purge,
            yes,
        } => lifecycle::remove(session, &node, accept_loss, purge, yes).await,
        Operation::Upgrade { restarts, .. } if restarts.plan => roll::plan(session).await,
        Operation::Upgrade {
            check,
            ignore_down,
            yes,
            cut_off_hosts,
            restarts,
        } => {
            if restarts.roll {
                roll::roll(session, &restarts).await?;
            }
            upgrade(session, check, ignore_down, (yes, cut_off_hosts)).await
        }
    }
}

async fn upgrade(
    session: &Session,
    check: bool,
    ignore_down: bool,
    (yes, cut_off_hosts): (bool, bool),
) -> anyhow::Result<()> {
    let (client, in_json) = (&session.client, session.options.json);
    let reading = client.check_upgrade();
    let mut levels = session.wait("reading feature levels", reading).await?;
    if !in_json {
        say!("{}\n{}", table(&levels), refused_hosts::text(&levels));
    }
    if !check && levels.is_current() {
        levels.check_release(ignore_down)?;
    } else if !check {
        let level = levels.newest_level;
        levels.check_ready(ignore_down)?;
        refused_hosts::consent(&levels, !yes && confirm::is_interactive(), cut_off_hosts)?;
        levels = session
            .wait("upgrading", client.finalise(level, ignore_down))
            .await?;
    }
    if in_json {
        say!("{}", render::json(&levels));
    } else {
        say!("{}", render::printable(&verdict(&levels)));
    }
    Ok(())
}

fn table(levels: &FeatureLevels) -> String {
    let row = |node: &NodeLevel| {
        let level = node.feature_level.map(|level| level.to_string());
        [
            node.name.clone(),
            render::word(node.state),
            level.unwrap_or("no answer".into()),
        ]
    };
    let columns = [Left("NODE", 16), Left("STATE", 9), Left("LEVEL", 0)];
    render::table(columns, levels.nodes.iter().map(row))
}

fn verdict(levels: &FeatureLevels) -> String {
    let (level, newest) = (levels.feature_level, levels.newest_level);
    let next = if levels.is_current() {
        "the newest that its nodes support".into()
    } else if levels.waiting_for.is_empty() {
        format!("and every node supports level {newest}: run `hedgerow cluster upgrade`")
    } else {
        format!(
            "and level {newest} waits for {}",
            levels.waiting_for.join(", ")
        )
    };
    format!("the cluster is at feature level {level}, {next}")
}
