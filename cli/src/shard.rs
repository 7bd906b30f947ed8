//! The commands `hedgerow shard ...`.

use clap::Subcommand;
use futures_util::future::LocalBoxFuture;
use hedgerow_admin::{Shard, Shards, Split, SplitStage};
use serde_json::json;

use crate::client::Session;
use crate::out::say;
use crate::render::{self, Column::Left};

/// `hedgerow shard ...`
#[derive(Subcommand, Debug)]
pub(crate) enum ShardCommand {
    /// List the metadata shards, each one's share of the containers, and any split in progress
    List,
    /// Split a shard in two, and wait for the split to finish
    Split {
        /// The shard's number
        shard: u32,
    },
}

/// Runs a shard command.
#[inline(never)]
pub(crate) fn run(
    session: &Session,
    command: ShardCommand,
) -> LocalBoxFuture<'_, anyhow::Result<()>> {
    Box::pin(async move {
        match command {
            ShardCommand::List => {
                let list = session.client.list_shards();
                let list = session.wait("listing shards", list).await?;
                if session.options.json {
                    say!("{}", render::json(&list));
                } else {
                    say!("{}", list_text(&list));
                }
                Ok(())
            }
            ShardCommand::Split { shard } => split(session, shard).await,
        }
    })
}

async fn split(session: &Session, shard: u32) -> anyhow::Result<()> {
    let (client, in_json) = (&session.client, session.options.json);
    let starting = client.start_split(shard);
    let split = session.wait("starting the split", starting).await?;
    let on_stage = |now| {
        if !in_json {
            say!("{}", split_text(now));
        }
    };
    client.wait_for_split(split, on_stage).await?;
    let Split { from, to, .. } = split;
    if in_json {
        let done = json!({ "split": { "from": from, "to": to } });
        say!("{}", render::json(&done));
    } else {
        say!("done: shard {to} has half of shard {from}");
    }
    Ok(())
}

/// A metadata group, for people. A shard has the number that `shard list` shows.
pub(crate) fn group_name(group: u32) -> String {
    hedgerow_net::GroupName(hedgerow_env::GroupId(group)).to_string()
}

/// A split in progress, for people.
pub(crate) fn split_text(Split { from, to, stage }: Split) -> String {
    match stage {
        SplitStage::Copying => format!("half of shard {from} is being copied into shard {to}"),
        SplitStage::Clearing => {
            format!("shard {to} serves; what moved is being removed from shard {from}")
        }
    }
}

fn list_text(list: &Shards) -> String {
    let columns = [
        Left("SHARD", 6),
        Left("PART", 8),
        Left("CONTAINERS", 11),
        Left("REPLICAS", 0),
    ];
    let row = |shard: &Shard| {
        let containers = shard.summary.containers;
        [
            shard.summary.shard.to_string(),
            format!("1/{}", 1_u64 << shard.bits),
            containers.map_or_else(|| "no answer".into(), |count| count.to_string()),
            shard.summary.members.len().to_string(),
        ]
    };
    let mut text = render::table(columns, list.shards.iter().map(row));
    if let Some(split) = list.split {
        text.push_str(&format!("\n{}", split_text(split)));
    }
    text
}

#[cfg(test)]
mod tests {
    use hedgerow_admin::ShardSummary;

    use super::*;

    #[test]
    fn the_list_shows_each_share_and_the_stage_of_a_split() {
        let list = Shards {
            map_epoch: 9,
            shards: vec![Shard {
                summary: ShardSummary {
                    shard: 3,
                    leader: Some("b".into()),
                    members: vec!["a".into(), "b".into(), "c".into()],
                    containers: Some(4),
                },
                bits: 3,
                pattern: 5,
            }],
            split: Some(Split {
                from: 3,
                to: 5,
                stage: SplitStage::Copying,
            }),
        };
        let text = list_text(&list);
        assert!(text.contains("3      1/8      4           3"), "{text}");
        assert!(text.ends_with("half of shard 3 is being copied into shard 5"));
    }
}
