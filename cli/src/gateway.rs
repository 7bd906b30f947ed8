//! Connects a node to its S3 and Swift gateways.
//!
//! They are started here and not by the node, because the simulator does not run HTTP.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use hedgerow_env::event;
use hedgerow_http::{Server, ServerConfig};
use hedgerow_node::Node;
use hedgerow_protocol::LEVEL_OBJECTS;
use hedgerow_s3::{S3Config, S3Options};
use hedgerow_swift::SwiftConfig;

use crate::api::{self, Https};

/// The region that clients assume when they are given none.
pub(crate) const REGION_DEFAULT: &str = "us-east-1";
/// For asking the root for the feature level; long enough for an election.
const LEVEL_TIMEOUT: Duration = Duration::from_secs(10);

/// The section `[s3]` or `[swift]`.
#[derive(Debug)]
pub(crate) struct GatewayOptions {
    pub(crate) listen: String,
    pub(crate) https: Https,
    pub(crate) protocol: Protocol,
    /// The file that holds Keystone's password.
    pub(crate) secret_file: Option<SecretFile>,
}

/// Where a section's secret is written.
#[derive(Debug)]
pub(crate) enum SecretFile {
    Configuration,
    Own(PathBuf),
}

/// What a gateway speaks, with that protocol's settings.
#[derive(Debug)]
pub(crate) enum Protocol {
    S3(S3Config, S3Options),
    Swift(Box<SwiftConfig>),
}

impl Protocol {
    /// The name of its section and of its endpoint.
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::S3(..) => "s3",
            Self::Swift(_) => "swift",
        }
    }
}

/// Serves the buckets through `node`, whose own key and certificate are in the file `credential`.
pub(crate) async fn serve(
    node: &Node,
    options: GatewayOptions,
    credential: Option<&Path>,
) -> anyhow::Result<Server> {
    let (env, name) = (node.env(), options.protocol.name());
    let handler = match options.protocol {
        Protocol::S3(config, more) => hedgerow_s3::handler_with(node.objects(), config, more),
        Protocol::Swift(config) => hedgerow_swift::handler(node.objects(), *config),
    };
    let handler = handler.map_err(|problem| anyhow!("[{name}]: {problem}"))?;
    let config = ServerConfig {
        protocol: name,
        listen: options.listen,
        tls: api::tls_config(env, name, options.https, credential, drop)?,
    };
    let is_plain = config.tls.is_none();
    let server = Server::start(node.client_env(), config, handler).await;
    let server = server.with_context(|| format!("the {name} gateway cannot listen"))?;
    if let Some(drain) = node.drain() {
        server.join(drain);
    }
    if is_plain && !api::is_loopback(server.address()) {
        let url = server.url();
        event!(
            env,
            Warn,
            name,
            "{url} is plain HTTP beyond loopback: requests cross the network unencrypted"
        );
    }
    Ok(server)
}

/// Warns if the cluster that `node` has joined is too old for `servers`.
pub(crate) async fn check_level(node: &Node, servers: &[Server]) {
    if servers.is_empty() {
        return;
    }
    // The node's own view of the level lags just after it has joined.
    let level = node.groups().feature_level(LEVEL_TIMEOUT).await;
    let is_too_old = level.is_ok_and(|level| level < LEVEL_OBJECTS);
    for server in servers.iter().filter(|_| is_too_old) {
        event!(
            node.env(),
            Warn,
            server.protocol(),
            "object storage needs feature level {LEVEL_OBJECTS}: requests are refused until \
             `hedgerow cluster upgrade` has raised it"
        );
    }
}

/// Stops `servers` together, so that their requests share one grace period.
pub(crate) async fn stop(servers: Vec<Server>) {
    futures_util::future::join_all(servers.into_iter().map(Server::stop)).await;
}
