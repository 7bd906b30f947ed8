//! Connects a node to its HTTP server and to the notifier of its alerts.

mod certificate;

use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::{Context as _, bail};
use bytes::Bytes;
use hedgerow_admin::LocalNode;
use hedgerow_api::{Host, RootRole, Server, ServerConfig};
use hedgerow_env::{BoxFuture, Env, WallTime, event};
use hedgerow_node::Node;
use hedgerow_protocol::{AdminReply, AdminRequest, Principal, ROOT_GROUP, RootQuery};

pub(crate) use self::certificate::CertificateFiles;

/// Under the second that Kubernetes gives a probe by default.
const READY_TIMEOUT: Duration = Duration::from_millis(900);

/// The address of this process's web UI. The nodes of `hedgerow dev` share one.
static WEB_URL: OnceLock<String> = OnceLock::new();

/// The section `[api]`.
#[derive(Debug)]
pub(crate) struct ApiOptions {
    pub(crate) listen: String,
    pub(crate) https: Https,
    pub(crate) theme: Bytes,
    pub(crate) oidc: Option<hedgerow_api::OidcConfig>,
}

/// Whether a server speaks HTTPS, and with which certificate.
#[derive(Debug)]
pub(crate) enum Https {
    Off,
    /// With the node's certificate if it has one, else plain HTTP.
    IfSecured,
    /// With the node's certificate.
    Required,
    Own(CertificateFiles),
}

/// A node as the API sees it.
pub(crate) struct NodeHost(pub(crate) Node);

impl LocalNode for NodeHost {
    fn admin(&self, principal: Principal, request: AdminRequest) -> BoxFuture<'static, AdminReply> {
        let node = self.0.clone();
        Box::pin(async move {
            let env = node.env().clone();
            let reply = async move { node.admin_as(&principal, request).await };
            env.to_the_end("admin-request", reply).await
        })
    }
}

impl Host for NodeHost {
    fn metrics(&self) -> BoxFuture<'static, String> {
        let node = self.0.clone();
        Box::pin(async move { node.metrics_text().await + &crate::process_metrics::text() })
    }

    fn is_ready(&self) -> BoxFuture<'static, bool> {
        let node = self.0.clone();
        Box::pin(async move {
            let asked = node.groups().root_query(RootQuery::Cluster, READY_TIMEOUT);
            node.is_serving() && asked.await.is_ok()
        })
    }

    fn is_standby(&self) -> bool {
        !self.0.is_active()
    }

    fn objects(&self) -> Option<hedgerow_namespace::ObjectStore> {
        Some(self.0.objects())
    }

    fn web_url(&self) -> Option<String> {
        WEB_URL.get().cloned()
    }

    fn root_role(&self) -> RootRole {
        let replicas = self.0.replicas();
        match replicas
            .iter()
            .find(|replica| replica.group() == ROOT_GROUP)
        {
            Some(replica) if replica.leadership().is_leader => RootRole::Leader,
            Some(_) => RootRole::Follower,
            None => RootRole::None,
        }
    }
}

/// Starts sending alerts, recording history and running scheduled backups. Every node does, with or without `[api]`.
pub(crate) fn start_background_work(node: &Node, name: &str) {
    let (env, host) = (node.env(), Arc::new(NodeHost(node.clone())));
    let client = hedgerow_admin::AdminClient::local(env.clone(), host.clone(), Principal::local());
    env.spawn(
        "backups",
        hedgerow_backup::run_scheduled(env.clone(), client),
    );
    env.spawn("history", hedgerow_api::sample(env.clone(), host.clone()));
    env.spawn(
        "alerts",
        hedgerow_api::notify(env.clone(), name.into(), host),
    );
}

/// Serves the API of `node`, whose own key and certificate are in the file `credential`.
pub(crate) async fn serve(
    node: &Node,
    options: ApiOptions,
    credential: Option<&Path>,
) -> anyhow::Result<Server> {
    let env = node.env();
    let mut config = ServerConfig::new(options.listen);
    config.theme = options.theme;
    config.oidc = options.oidc;
    let reporting = node.clone();
    let report =
        move |time| reporting.update_security(|own| own.api_certificate_expires = Some(time));
    config.tls = tls_config(env, "api", options.https, credential, report)?;
    let is_plain = config.tls.is_none();
    let server = Server::start(env.clone(), config, Arc::new(NodeHost(node.clone())));
    let server = server.await.context("the API cannot listen")?;
    if is_plain && !is_loopback(server.address()) {
        event!(
            env,
            Warn,
            "api",
            "{} is plain HTTP beyond loopback: tokens cross the network unencrypted",
            server.url()
        );
    }
    if let Some(url) = reachable_url(&server, &node.rpc_address()) {
        WEB_URL.get_or_init(|| url);
    }
    Ok(server)
}

/// A server that listens on all addresses is reached at the host of the node's RPC address.
fn reachable_url(server: &Server, rpc_address: &str) -> Option<String> {
    let listening = server.address().parse::<SocketAddr>().ok()?;
    let rpc = rpc_address.parse::<SocketAddr>().ok();
    let mut hosts = [Some(listening), rpc].into_iter().flatten();
    let host = hosts.find(|address| !address.ip().is_unspecified())?;
    let address = SocketAddr::new(host.ip(), listening.port());
    Some(server.url().replace(server.address(), &address.to_string()))
}

/// The TLS of the server of `section`. `on_load` is told the expiry of each certificate of its own.
pub(crate) fn tls_config(
    env: &Env,
    section: &'static str,
    https: Https,
    credential: Option<&Path>,
    on_load: impl Fn(WallTime) + Send + 'static,
) -> anyhow::Result<Option<Arc<rustls::ServerConfig>>> {
    match (https, credential) {
        (Https::Own(files), _) => {
            if let Some(warning) = crate::secret_file::warning(&files.key) {
                event!(env, Warn, section, "{warning}");
            }
            certificate::follow(env, section, files, on_load).map(Some)
        }
        (Https::IfSecured | Https::Required, Some(path)) => {
            let (certificate, key) = (path.to_owned(), path.to_owned());
            certificate::follow(env, section, CertificateFiles { certificate, key }, drop).map(Some)
        }
        (Https::Required, None) => bail!(
            "{section}.https: the node has no certificate: set {section}.certificate, or turn TLS on"
        ),
        (Https::Off, _) | (Https::IfSecured, None) => Ok(None),
    }
}

/// Whether only this host reaches a server that listens at `address`.
pub(crate) fn is_loopback(address: &str) -> bool {
    let address = address.parse::<SocketAddr>();
    address.is_ok_and(|address| address.ip().is_loopback())
}
