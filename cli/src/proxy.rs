//! The commands `hedgerow proxy ...`.

use clap::Subcommand;
use futures_util::future::LocalBoxFuture;
use hedgerow_admin::{Node, Pair, PairRole, find_pair};
use serde_json::json;

use crate::client::Session;
use crate::out::say;
use crate::render::Column::Left;
use crate::render::{self, printable};

/// `hedgerow proxy ...`
#[derive(Subcommand, Debug)]
pub(crate) enum ProxyCommand {
    /// List the proxies, with their pairs and virtual addresses
    List,
    /// Move a pair's address and its clients to the standby
    Failover {
        /// The name of the pair, or of its active proxy
        name: String,
    },
    /// Forget a pair whose proxies have been stopped, or restarted without `[pair]`
    Remove {
        /// The name of the pair
        name: String,
    },
}

pub(crate) async fn nodes_and_pairs(session: &Session) -> anyhow::Result<(Vec<Node>, Vec<Pair>)> {
    let client = &session.client;
    let nodes = session.wait("listing nodes", client.status()).await?.nodes;
    let pairs = session.wait("listing pairs", client.pairs(&nodes)).await?;
    Ok((nodes, pairs))
}

/// Runs a proxy command.
#[inline(never)]
pub(crate) fn run(
    session: &Session,
    command: ProxyCommand,
) -> LocalBoxFuture<'_, anyhow::Result<()>> {
    Box::pin(async move {
        let (mut nodes, pairs) = nodes_and_pairs(session).await?;
        nodes.retain(|node| node.roles.contains(&"proxy") && node.replaced_by.is_none());
        nodes.sort_by(|one, other| one.name.cmp(&other.name));
        let (text, json) = match command {
            ProxyCommand::List => (
                table(&nodes, &pairs),
                json!({ "proxies": nodes, "pairs": pairs }),
            ),
            ProxyCommand::Failover { name } => {
                let moving = session.client.fail_over(find_pair(&pairs, &name)?, &nodes);
                let pair = session.wait("failing over", moving).await?;
                (printable(&whereabouts(&pair)), json!({ "pair": pair }))
            }
            ProxyCommand::Remove { name } => {
                let name = &find_pair(&pairs, &name)?.name;
                let removing = session.client.remove_pair(name);
                session.wait("removing", removing).await?;
                (printable(&format!("removed pair {name}")), json!({}))
            }
        };
        match session.options.json {
            true => say!("{}", render::json(&json)),
            false => say!("{text}"),
        }
        Ok(())
    })
}

/// Which proxy has the address of `pair`.
pub(crate) fn whereabouts(pair: &Pair) -> String {
    let (name, address) = (&pair.name, &pair.address);
    match pair.member(PairRole::Active) {
        Some(active) => format!("pair {name}: {address} is at {}", active.name),
        None => format!("pair {name}: no proxy has {address} now"),
    }
}

fn table(nodes: &[Node], pairs: &[Pair]) -> String {
    let row = |node: &Node| {
        let paired = pairs.iter().filter_map(|pair| {
            let member = pair.members.iter().find(|member| member.id == node.id)?;
            Some((pair, member))
        });
        // A node that has moved to another pair is down in its former one.
        let paired = paired.min_by_key(|(_, member)| member.role == PairRole::Down);
        let [pair, address, role] = paired.map_or_else(
            || ["-"; 3].map(str::to_owned),
            |(pair, it)| {
                [
                    pair.name.clone(),
                    pair.address.clone(),
                    render::word(it.role),
                ]
            },
        );
        let state = render::word(node.state);
        [node.name.clone(), state, pair, address, role]
    };
    let columns = [
        Left("PROXY", 16),
        Left("STATE", 9),
        Left("PAIR", 12),
        Left("ADDRESS", 16),
        Left("ROLE", 0),
    ];
    let mut warnings = Vec::new();
    for pair in pairs {
        let problems = (pair.members.iter())
            .filter_map(|member| Some(format!("{}: {}", member.name, member.problem.as_ref()?)));
        warnings.extend(problems);
        if pair.member(PairRole::Active).is_none() {
            warnings.push(whereabouts(pair));
        } else if pair.member(PairRole::Standby).is_none() {
            warnings.push(format!("pair {} has no standby that is ready", pair.name));
        }
    }
    render::table(columns, nodes.iter().map(row)) + &render::warnings(&warnings)
}
