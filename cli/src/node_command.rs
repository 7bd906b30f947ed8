//! `hedgerow node`: runs one node until it is told to stop.

use std::time::Duration;

use hedgerow_env::{Env, event};
use hedgerow_node::Node;
use tokio::signal::unix::{SignalKind, signal};

use crate::production::{Logging, production_env};
use crate::{config_file, out, progress};

/// Pause between two looks at whether a node serves, for the line that says what it waits for.
const SERVING_LOOK_PAUSE: Duration = Duration::from_millis(200);

#[cfg(not(feature = "testing"))]
fn node_env(file: &config_file::NodeFile, logging: Logging) -> anyhow::Result<Env> {
    production_env(&file.node.name, &file.data_directory, logging)
}

/// A build for tests obeys the section `[test]`, if there is one.
#[cfg(feature = "testing")]
fn node_env(file: &config_file::NodeFile, logging: Logging) -> anyhow::Result<Env> {
    let (name, root) = (&file.node.name, &file.data_directory);
    match &file.test {
        Some(test) => crate::production::testing_env(name, root, logging, test),
        None => production_env(name, root, logging),
    }
}

pub(crate) async fn run(
    path: &std::path::Path,
    in_json: bool,
    logging: Logging,
) -> anyhow::Result<()> {
    let file = config_file::read(path)?;
    let name = file.node.name.clone();
    let env = node_env(&file, logging)?;
    // An error's text holds its causes already; printed as a chain it would say them twice.
    let node = Node::start(env.clone(), file.node)
        .await
        .map_err(|error| anyhow::Error::msg(error.to_string()))?;
    let portal = node.portal_address();
    out::offer(&ready(
        &name,
        &node.rpc_address(),
        portal.as_deref(),
        in_json,
    ));
    let waits_for = || node.waits_for().unwrap_or_default();
    let serving = async {
        while node.waits_for().is_some() {
            env.sleep(SERVING_LOOK_PAUSE).await;
        }
    };
    tokio::select! {
        biased;
        () = stop_signal() => {}
        () = async {
            progress::shown(&env, waits_for, serving).await;
            std::future::pending().await
        } => {}
    }
    event!(env, Info, "node", "stopping");
    node.shutdown().await;
    Ok(())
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

/// Completes at SIGINT or SIGTERM.
pub(crate) async fn stop_signal() {
    let mut interrupt = signal(SignalKind::interrupt()).expect("SIGINT can be caught");
    let mut terminate = signal(SignalKind::terminate()).expect("SIGTERM can be caught");
    tokio::select! {
        biased;
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
