//! The commands `hedgerow peer ...`.

use std::fmt;
use std::io::Read;
use std::time::Duration;

use anyhow::Context as _;
use clap::{Args, Subcommand};
use futures_util::future::LocalBoxFuture;
use hedgerow_admin::{PEER_TOKEN_PREFIX, Peer, PeerChange};
use hedgerow_protocol::Expectation;
use serde_json::{Value, json};

use crate::client::Session;
use crate::limit::Limit;
use crate::out::say;
use crate::render::Column::Left;
use crate::render::{self, printable};
use crate::{confirm, duration};

/// Twice a token with the most addresses of the greatest length.
const TOKEN_BYTES_MAX: u64 = 16 << 10;

/// `hedgerow peer ...`
#[derive(Subcommand, Debug)]
pub(crate) enum PeerCommand {
    /// Print a token with which one other cluster can pair with this one
    Invite {
        /// This cluster's name for the other one
        name: String,
        #[command(flatten)]
        own: OwnAddresses,
        /// How long the token can be used, 7 days at most
        #[arg(long, value_name = "TIME", default_value = "1h", value_parser = duration::parse)]
        expires: Duration,
    },
    /// Pair with the cluster that printed a token, and check both directions
    Add {
        /// This cluster's name for the other one
        name: String,
        /// The token, a file that holds it, or - for standard input
        token: Token,
        #[command(flatten)]
        own: OwnAddresses,
    },
    /// List the peers, and whether each direction works now
    List,
    /// Change a peer's bandwidth limit or addresses, or how its standby disks are created here
    Set {
        /// The peer's name
        name: String,
        #[command(flatten)]
        settings: Settings,
    },
    /// Revoke a peer's access, and its token
    Remove {
        /// The peer's name
        name: String,
        /// Even if mirrors name it. They stop until the same cluster is paired again
        #[arg(long)]
        force: bool,
        /// Do not ask for confirmation (only a terminal is asked)
        #[arg(long, short)]
        yes: bool,
    },
}

#[derive(Args, Debug)]
pub(crate) struct OwnAddresses {
    /// Where the other cluster reaches this one, behind NAT or a relay; may be repeated [default:
    /// this cluster's proxy nodes]
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    address: Vec<String>,
}

#[derive(Args, Debug)]
#[group(required = true, multiple = true)]
pub(crate) struct Settings {
    /// Limit on all mirrors with the peer, in each direction, such as 10MiB/s, or `none`
    #[arg(long, value_name = "RATE", value_parser = Limit::rate)]
    bandwidth: Option<Limit>,
    /// The class of new standby disks, or `none`
    #[arg(long)]
    class: Option<String>,
    /// The tenant of the standby disks, or `none`. Those of the former tenant follow, without their
    /// access rules
    #[arg(long)]
    tenant: Option<String>,
    /// The start of new standby disks' names, or `none`
    #[arg(long)]
    prefix: Option<String>,
    /// Where this cluster reaches the peer; may be repeated. `none` follows its proxy nodes
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    address: Option<Vec<String>>,
}

impl Settings {
    fn change(self) -> PeerChange {
        let named = |name: String| (name != "none").then_some(name);
        let mut change = PeerChange::default();
        change.bandwidth = self.bandwidth.map(|limit| limit.0);
        change.class = self.class.map(named);
        change.tenant = self.tenant.map(named);
        change.prefix = self.prefix.map(named);
        change.addresses = self.address.map(|all| (all != ["none"]).then_some(all));
        change
    }
}

/// A token, or where to read it. Neither `Debug` nor an error shows it.
#[derive(Clone)]
pub(crate) struct Token(String);

impl From<String> for Token {
    fn from(text: String) -> Self {
        Self(text)
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Token(..)")
    }
}

impl Token {
    #[expect(clippy::disallowed_methods, reason = "it lies outside any pool")]
    fn read(&self) -> anyhow::Result<String> {
        const NEITHER: &str =
            "this is neither a token of `hedgerow peer invite` nor a file with one";
        let source: Box<dyn Read> = match self.0.as_str() {
            text if text.trim_start().starts_with(PEER_TOKEN_PREFIX) => return Ok(text.into()),
            "-" => Box::new(std::io::stdin()),
            path => Box::new(std::fs::File::open(path).context(NEITHER)?),
        };
        let mut bytes = Vec::new();
        (source.take(TOKEN_BYTES_MAX).read_to_end(&mut bytes)).context(NEITHER)?;
        Ok(hedgerow_env::text::decode_lossy(&bytes))
    }
}

/// Runs a peer command.
#[inline(never)]
pub(crate) fn run(
    session: &Session,
    command: PeerCommand,
) -> LocalBoxFuture<'_, anyhow::Result<()>> {
    Box::pin(async move {
        let (text, json) = answer(session, command).await?;
        match session.options.json {
            true => say!("{}", render::json(&json)),
            false => say!("{text}"),
        }
        Ok(())
    })
}

/// The result as text and as JSON.
async fn answer(session: &Session, command: PeerCommand) -> anyhow::Result<(String, Value)> {
    let client = &session.client;
    let shown = |peer: Peer| (table(std::slice::from_ref(&peer)), json!({ "peer": peer }));
    Ok(match command {
        PeerCommand::Invite { name, own, expires } => {
            let inviting = client.invite_peer(&name, own.address, Some(expires.as_secs()));
            let issued = session.wait("inviting", inviting).await?;
            if !session.options.json {
                eprintln!(
                    "This token works once, until {}. In the other cluster, with its name for \
                     this one, run\n  hedgerow peer add NAME TOKEN",
                    issued.expires
                );
            }
            (issued.token.clone(), json!(issued))
        }
        PeerCommand::Add { name, token, own } => {
            let token = token.read()?;
            let adding = client.add_peer(&name, &token, own.address);
            shown(session.wait("pairing", adding).await?)
        }
        PeerCommand::List => {
            let peers = session.wait("calling the peers", client.peers()).await?;
            (table(&peers), json!({ "peers": peers }))
        }
        PeerCommand::Set { name, settings } => {
            let changing = client.change_peer(&name, settings.change());
            shown(session.wait("changing", changing).await?)
        }
        PeerCommand::Remove { name, force, yes } => {
            let mut expected = Expectation::default();
            if !yes && confirm::is_interactive() {
                let seen = session
                    .wait("calling the peer", client.show_peer(&name))
                    .await?;
                expected = Expectation::unchanged(Some(&seen.etag));
                let consequence = "Nothing is mirrored until the clusters are paired again.";
                confirm::ask(consequence, &format!("Remove peer {name}?"))?;
            }
            let client = client.expecting(expected);
            let removing = client.remove_peer(&name, force);
            session.wait("removing", removing).await?;
            (printable(&format!("removed peer {name}")), json!({}))
        }
    })
}

fn table(peers: &[Peer]) -> String {
    if peers.is_empty() {
        return "no peers; `hedgerow peer invite NAME` begins a pairing".into();
    }
    let works = |works: Option<bool>| works.map(|it| String::from(if it { "ok" } else { "fails" }));
    let row = |peer: &Peer| {
        let cells = [
            Some(peer.name.clone()),
            Some(render::word(peer.state)),
            works(peer.outgoing),
            works(peer.incoming),
            (peer.effective_bandwidth).map(|bytes| render::size(Some(bytes)) + "/s"),
            peer.class.clone(),
            peer.tenant.clone(),
            Some(peer.prefix.clone()),
            Some(peer.addresses.join(",")),
        ];
        cells.map(|cell| (cell.filter(|text| !text.is_empty())).unwrap_or_else(|| "-".into()))
    };
    let columns = [
        Left("PEER", 10),
        Left("STATE", 8),
        Left("OUTGOING", 9),
        Left("INCOMING", 9),
        Left("BANDWIDTH", 10),
        Left("CLASS", 7),
        Left("TENANT", 7),
        Left("PREFIX", 7),
        Left("ADDRESSES", 0),
    ];
    let errors = Vec::from_iter(peers.iter().filter_map(|peer| peer.error.clone()));
    render::table(columns, peers.iter().map(row)) + &render::warnings(&errors)
}
