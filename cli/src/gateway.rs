//! Connects a node to its S3 and Swift gateways, and to the webhooks of buckets' events.
//!
//! They are started here and not by the node, because the simulator does not run HTTP.

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, anyhow};
use bytes::Bytes;
use hedgerow_env::{BoxFuture, event};
use hedgerow_http::webhook::WebhookClient;
use hedgerow_http::{AccessLog, Server, ServerConfig};
use hedgerow_node::{Node, WebhookSender};
use hedgerow_protocol::Webhook;
use hedgerow_s3::{S3Config, S3Options};
use hedgerow_swift::SwiftConfig;

use crate::access_log::{LogFiles, LogWriter};
use crate::api::{self, Https};

/// The region that clients assume when they are given none.
pub(crate) const REGION_DEFAULT: &str = "us-east-1";

/// The section `[s3]` or `[swift]`.
#[derive(Debug)]
pub(crate) struct GatewayOptions {
    pub(crate) listen: String,
    pub(crate) https: Https,
    pub(crate) protocol: Protocol,
    /// The file that holds Keystone's password.
    pub(crate) secret_file: Option<SecretFile>,
    /// The endpoint that clients are shown, instead of an address.
    pub(crate) public_url: Option<String>,
    /// Where clients reach it at the virtual address of the node's pair.
    pub(crate) shared_address: Option<SocketAddr>,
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

struct Webhooks(WebhookClient);

impl WebhookSender for Webhooks {
    fn post<'a>(&'a self, to: &'a Webhook, message: Bytes) -> BoxFuture<'a, Result<(), String>> {
        self.0.post(to, message)
    }
}

/// Lets `node` deliver events. A proxy without a gateway can hold a bucket too.
pub(crate) fn install_webhooks(node: &Node) {
    node.set_webhook_sender(Arc::new(Webhooks(WebhookClient::new(node.env().clone()))));
}

/// The names by which clients may call the node `name` that is advertised at `address`.
pub(crate) fn own_names(name: &str, address: &str, public_url: Option<&str>) -> Vec<String> {
    let machine = crate::pki::host_name().unwrap_or_default();
    let short = machine.split('.').next().unwrap_or_default();
    let public = public_url.and_then(|url| url.split('/').nth(2));
    let authorities = [address, public.unwrap_or_default()].into_iter();
    let hosts = authorities
        .filter(|it| !it.starts_with('['))
        .map(crate::pki::host_of);
    let mut names = Vec::from_iter(
        ([name, &machine, short].into_iter().chain(hosts))
            .filter(|host| !host.is_empty() && host.parse::<IpAddr>().is_err())
            .map(|host| host.trim_end_matches('.').to_ascii_lowercase()),
    );
    names.sort();
    names.dedup();
    names
}

async fn serve(
    node: &Node,
    options: GatewayOptions,
    credential: Option<&Path>,
    access_log: Option<AccessLog>,
) -> anyhow::Result<Server> {
    let (env, name) = (node.env(), options.protocol.name());
    let handler = match options.protocol {
        Protocol::S3(config, more) => hedgerow_s3::handler_with(node.objects(), config, more),
        Protocol::Swift(config) => hedgerow_swift::handler(node.objects(), *config),
    };
    let handler = handler.map_err(|problem| anyhow!("[{name}]: {problem}"))?;
    let reporting = node.clone();
    let report = move |time| {
        reporting.update_security(|own| own.set_expiries(name, vec![(time, String::new())]));
    };
    let config = ServerConfig {
        protocol: name,
        listen: options.listen,
        tls: api::tls_config(env, name, options.https, credential, report)?,
        access_log,
    };
    let is_plain = config.tls.is_none();
    let server = Server::start(node.client_env(), config, handler).await;
    let server = server.with_context(|| format!("the {name} gateway cannot listen"))?;
    if let Some(drain) = node.drain() {
        server.join(drain);
    }
    let scheme = if is_plain { "http" } else { "https" };
    let shared = (options.shared_address).map(|address| format!("{scheme}://{address}"));
    let endpoint = options
        .public_url
        .or(shared)
        .unwrap_or_else(|| server.url());
    node.advertise_object_endpoint(name, endpoint.trim_end_matches('/'));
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

/// The S3 and Swift gateways of one node, and their access log.
pub(crate) struct Gateways {
    servers: Vec<Server>,
    /// Until the first gateway starts.
    log_files: Option<LogFiles>,
    writer: Option<LogWriter>,
}

impl Gateways {
    /// None so far. They log to `log_files`, if there are any.
    pub(crate) const fn new(log_files: Option<LogFiles>) -> Self {
        Self {
            servers: Vec::new(),
            log_files,
            writer: None,
        }
    }

    /// Starts a gateway of `node`, whose own key and certificate are in the file `credential`.
    pub(crate) async fn start(
        &mut self,
        node: &Node,
        options: GatewayOptions,
        credential: Option<&Path>,
    ) -> anyhow::Result<()> {
        if let Some(files) = self.log_files.take() {
            let writer = LogWriter::start(node.env(), files);
            self.writer = Some(writer.context("the access log cannot be written")?);
        }
        let log = self.writer.as_ref().map(|writer| writer.log.clone());
        self.servers
            .push(serve(node, options, credential, log).await?);
        Ok(())
    }

    /// The protocol and the URL of each.
    pub(crate) fn endpoints(&self) -> impl Iterator<Item = (&'static str, String)> {
        self.servers.iter().map(|one| (one.protocol(), one.url()))
    }

    /// Stops them together, so that their requests share one grace period.
    pub(crate) async fn stop(self) {
        futures_util::future::join_all(self.servers.into_iter().map(Server::stop)).await;
        if let Some(writer) = self.writer {
            writer.stop().await;
        }
    }
}
