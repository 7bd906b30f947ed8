//! `hedgerow node`: runs one node until it is told to stop.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use futures_util::future::LocalBoxFuture;
use hedgerow_env::{Env, event};
use hedgerow_node::{Node, NodeOptions, Takeover};

use crate::gateway::SecretFile;
pub(crate) use crate::process::stop_signal;
use crate::production::{Logging, production_env};
use crate::tls::{self, NodeTls};
use crate::{api, config_file, exit, gateway, nodes, out, pki, progress, secret_file};

/// Pause between two checks of whether the node serves yet.
const SERVING_LOOK_PAUSE: Duration = Duration::from_millis(50);
/// Pause between two checks of whether the node has a drive that could take over from its first.
const SPARE_LOOK_PAUSE: Duration = Duration::from_secs(1);
/// For the reply to the command that asked for a restart.
const REPLY_TIME: Duration = Duration::from_millis(500);

/// `hedgerow node`
#[derive(Args, Debug)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub(crate) struct NodeArguments {
    /// The configuration file (docs/operations/configuration.md)
    #[arg(long, value_name = "FILE", required = true)]
    config: Option<PathBuf>,
    /// Serve nothing, and only take part in `hedgerow recover`
    #[arg(long)]
    recovery: bool,
    /// Threads that serve requests, 1 to 1024 [default: one for each core]
    #[arg(long, value_name = "COUNT")]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub(crate) worker_threads: Option<u16>,
    /// Print endpoints and errors as JSON
    #[arg(long)]
    json: bool,
    #[command(subcommand)]
    command: Option<nodes::NodesCommand>,
}

impl NodeArguments {
    /// Whether errors are printed as JSON.
    pub(crate) fn is_for_scripts(&self) -> bool {
        (self.command.as_ref()).map_or(self.json, |command| command.options().json)
    }
}

#[cfg(not(feature = "testing"))]
fn node_env(file: &config_file::NodeFile, logging: Logging) -> anyhow::Result<Env> {
    production_env(
        &file.node.name,
        &file.data_directory,
        logging,
        file.performance,
    )
}

/// A build for tests obeys the section `[test]`, if there is one.
#[cfg(feature = "testing")]
fn node_env(file: &config_file::NodeFile, logging: Logging) -> anyhow::Result<Env> {
    let (name, root) = (&file.node.name, &file.data_directory);
    match &file.test {
        Some(test) => crate::production::testing_env(name, root, logging, file.performance, test),
        None => production_env(name, root, logging, file.performance),
    }
}

/// Runs a node, or the subcommand if there is one.
#[inline(never)]
pub(crate) fn run(
    arguments: NodeArguments,
    logging: Logging,
) -> LocalBoxFuture<'static, anyhow::Result<()>> {
    if let Some(command) = arguments.command {
        return nodes::run(command, logging);
    }
    let path = arguments.config.expect("required without a subcommand");
    let flags = (arguments.recovery, arguments.json);
    crate::process::prepare();
    exit::prepare();
    Box::pin(async move {
        tokio::select! {
            biased;
            () = exit::drive_failure() => Ok(()),
            result = run_node(&path, flags, logging) => result,
        }
    })
}

async fn run_node(
    path: &std::path::Path,
    (recovery, in_json): (bool, bool),
    logging: Logging,
) -> anyhow::Result<()> {
    let file = config_file::read(path)?;
    hedgerow_runtime::allocator::fit_into(file.performance.tuning.memory_bytes);
    let site = pki::Site::of(path, &file);
    pki::check_mode(&site)?;
    tls::check_choice(path, file.tls_problem.as_deref())?;
    let (name, advertise) = (file.node.name.clone(), file.node.advertise.clone());
    let env = node_env(&file, logging)?;
    crate::production::log_erasure_kernel(&env);
    warn_of_secrets(&env, path, &file);
    let protocols = file.protocols();
    let env = crate::kms::with_key_service(env, file.kms.clone());
    let tls = (file.tls.map(|config| NodeTls::load(&env, config))).transpose()?;
    let env = tls.as_ref().map_or(env, NodeTls::env);
    let options = start_options(file.options, &site, tls.as_ref(), recovery);
    let node = tokio::select! {
        biased;
        // Opening a large pool takes minutes. It can be abandoned at any point, as by a crash.
        () = stop_signal() => return Ok(()),
        started = Node::start_with(env.clone(), file.node, options) => {
            // An error's text holds its causes already; printed as a chain
            // it would say them twice.
            started.map_err(|error| anyhow::Error::msg(error.to_string()))?
        }
    };
    tls::report(&node, tls.as_ref(), &advertise);
    tls::report_kmip(&node, file.kms);
    gateway::install_webhooks(&node);
    node.set_disk_metrics(file.disk_metrics);
    crate::doctor::install_inspector(&node, &name, Some((path, protocols)));
    if recovery {
        return wait_in_recovery_mode(&node, &name, in_json).await;
    }
    if let Some(tls) = &tls {
        pki::start(&node, site, tls)?;
    }
    crate::pool::survey::start(&node, &file.data_directory);
    api::start_background_work(&node, &name);
    let credential = tls.as_ref().map(|tls| tls.path());
    let server = match file.api {
        Some(options) => Some(api::serve(&node, options, credential).await?),
        None => None,
    };
    let mut gateways = gateway::Gateways::new(file.access_log);
    for options in file.gateways {
        gateways.start(&node, options, credential).await?;
    }
    let portal = node.portal_address();
    let line = ready(&name, &node.rpc_address(), portal.as_deref(), in_json);
    out::offer(&line);
    tokio::select! {
        biased;
        () = until_stopped(&node) => {}
        () = async {
            until_serving(&node).await;
            let mut endpoints = node.endpoints();
            endpoints.extend(server.as_ref().map(|server| ("api", server.url())));
            endpoints.extend(gateways.endpoints());
            out::offer(&serving(&name, &endpoints, in_json));
            hedgerow_runtime::allocator::release_idle_code(&env).await;
        } => {}
    }
    event!(env, Info, "node", "stopping");
    node.leave_pair().await;
    drop(server);
    gateways.stop().await;
    exit::unless_hung(&env, node.shutdown()).await;
    Ok(())
}

/// The configured `options`, and those that depend on the process.
fn start_options(
    mut options: NodeOptions,
    site: &pki::Site,
    tls: Option<&NodeTls>,
    recovery: bool,
) -> NodeOptions {
    options.certified = tls.map(NodeTls::node);
    options.enrolment = tls.map(|tls| pki::enrolment(site, tls));
    options.recovery = recovery;
    options.takeover = match exit::first_pool_keeps_failing() {
        true => Takeover::Now,
        false => Takeover::IfLost,
    };
    options
}

/// Completes at a signal to stop, or when the node has to restart without its first pool's drive.
async fn until_stopped(node: &Node) {
    let following = async {
        loop {
            exit::set_spare_drive(node.has_spare_drive());
            node.env().sleep(SPARE_LOOK_PAUSE).await;
        }
    };
    tokio::select! {
        biased;
        () = stop_signal() => {}
        () = node.first_drive_removed() => {
            exit::restart_after_stop();
            node.env().sleep(REPLY_TIME).await;
        }
        () = following => {}
    }
    exit::set_spare_drive(false);
}

/// Only its RPC listens.
async fn wait_in_recovery_mode(node: &Node, name: &str, in_json: bool) -> anyhow::Result<()> {
    out::offer(&ready(name, &node.rpc_address(), None, in_json));
    stop_signal().await;
    node.shutdown().await;
    Ok(())
}

/// Warns of each file with a password that other users can read. `file` was read from `path`.
fn warn_of_secrets(env: &Env, path: &std::path::Path, file: &config_file::NodeFile) {
    let mut has_secret = (file.node.iscsi.as_ref()).is_some_and(|iscsi| iscsi.chap.is_some());
    for gateway in &file.gateways {
        match &gateway.secret_file {
            Some(SecretFile::Configuration) => has_secret = true,
            Some(SecretFile::Own(path)) => secret_file::warn_if_readable(env, path),
            None => {}
        }
    }
    if has_secret {
        secret_file::warn_if_readable(env, path);
    }
}

/// Waits until `node` serves, and shows what it waits for.
async fn until_serving(node: &Node) {
    let waits_for = || {
        let reason = node.waits_for();
        reason.unwrap_or_else(|| "loading the list of disks".to_owned())
    };
    let serving = async {
        while !node.is_serving() {
            node.env().sleep(SERVING_LOOK_PAUSE).await;
        }
    };
    progress::shown(node.env(), waits_for, serving).await;
}

/// What a node that has started offers.
fn ready(name: &str, rpc: &str, portal: Option<&str>, in_json: bool) -> String {
    if in_json {
        let urls: Vec<String> = portal
            .iter()
            .map(|portal| format!("iscsi://{portal}"))
            .collect();
        let line = serde_json::json!({
            "schema_version": 1, "ready": urls, "node": name, "rpc": rpc, "portal": portal,
        });
        return line.to_string();
    }
    let node = format!("ready node {name} rpc {rpc}");
    portal.map_or_else(
        || node.clone(),
        |portal| format!("{node}\nready portal {portal}"),
    )
}

/// The line that follows `ready` once the node is in its cluster and clients can log in.
fn serving(name: &str, endpoints: &BTreeMap<&str, String>, in_json: bool) -> String {
    if in_json {
        let line = serde_json::json!({
            "schema_version": 1, "serving": true, "node": name, "endpoints": endpoints,
        });
        return line.to_string();
    }
    let mut words = vec!["serving node", name];
    words.extend(endpoints.values().map(String::as_str));
    words.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_serving_line_lists_every_endpoint() {
        assert_eq!(serving("n1", &BTreeMap::new(), false), "serving node n1");
        let both = [("iscsi", "iscsi://a:2".into()), ("nbd", "nbd://a:3".into())].into();
        let text = "serving node n1 iscsi://a:2 nbd://a:3";
        assert_eq!(serving("n1", &both, false), text);
        let line: serde_json::Value = serde_json::from_str(&serving("n1", &both, true)).unwrap();
        assert_eq!(line["serving"], true);
        assert_eq!(line["endpoints"]["nbd"], "nbd://a:3");
    }

    #[test]
    fn a_node_tells_people_and_scripts_what_it_offers() {
        let told = |portal, in_json| ready("n1", "a:1", portal, in_json);
        assert_eq!(told(None, false), "ready node n1 rpc a:1");
        let two = "ready node n1 rpc a:1\nready portal a:2";
        assert_eq!(told(Some("a:2"), false), two);
        let line: serde_json::Value = serde_json::from_str(&told(Some("a:2"), true)).unwrap();
        assert_eq!(line["schema_version"], 1);
        assert_eq!(line["ready"], serde_json::json!(["iscsi://a:2"]));
        assert_eq!((&line["node"], &line["rpc"]), (&"n1".into(), &"a:1".into()));
        let line: serde_json::Value = serde_json::from_str(&told(None, true)).unwrap();
        assert_eq!(line["ready"], serde_json::json!([]));
    }
}
