//! Gives a joining node the gateways and the key service that the cluster's nodes have.
//!
//! The source is their configuration without its secrets, as a support bundle has it.
//! Invariants: no table is written that would keep the node from starting, or that lacks a
//! restriction of its original; what is left out is reported.

use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::time::Duration;

use hedgerow_admin::AdminClient;
use hedgerow_env::Env;
use serde_json::{Value, json};

use super::layout::{Layout, host_of, with_port};
use crate::doctor::HIDDEN;

/// A node that takes longer is not asked.
const ASK_TIMEOUT: Duration = Duration::from_secs(15);
/// The keys that name a file which a node reads when it starts.
const FILE_KEYS: [&str; 4] = ["certificate", "key", "theme", "ca"];

/// The configurations of the nodes at `addresses` that answer.
pub(super) async fn configurations(env: &Env, addresses: &[String]) -> Vec<Value> {
    let ask = async |address: &String| {
        let client = AdminClient::new(env.clone(), vec![address.clone()]).ok()?;
        let asking = env.timeout(ASK_TIMEOUT, client.inspect(true));
        let files = asking.await.ok()?.ok()?.files;
        let (_, text) = files.into_iter().find(|(name, _)| name == "config.json")?;
        serde_json::from_str::<Value>(&text).ok()
    };
    let answers = futures_util::future::join_all(addresses.iter().map(ask)).await;
    answers.into_iter().flatten().collect()
}

/// Completes `layout`, for a node on `host` whose configuration is in `directory`. Returns what the
/// operator has yet to do.
pub(super) fn complete(
    layout: &mut Layout,
    models: &[Value],
    host: &str,
    directory: &Path,
) -> Vec<String> {
    let mut advice = Vec::new();
    if models.is_empty() {
        let text = "No node has shown its configuration. Compare the gateways and [kms] with another node's.";
        advice.push(text.into());
    }
    for name in layout.open_tables() {
        let Some(model) = models.iter().find(|model| model[name].is_object()) else {
            continue;
        };
        let node = model["name"].as_str().unwrap_or_default();
        let mut table = model[name].clone();
        let adapted = match name {
            "kms" => adapt_keys(&table, directory).map(|missing| {
                advice.extend(
                    missing
                        .map(|file| format!("Copy {file} from {node}, with its owner and mode.")),
                );
            }),
            _ => adapt_listener(
                &mut table,
                name,
                (host, model.get("pair").is_some()),
                directory,
            ),
        };
        let text = |()| toml::to_string(&json!({ name: table })).map_err(|error| error.to_string());
        match adapted.and_then(text) {
            Ok(text) => drop(layout.inherited.insert(name, text)),
            Err(why) => {
                // The API is as safe without its options. A portal without its CHAP is not.
                if name != "api" {
                    layout.inherited.insert(name, String::new());
                }
                advice.push(format!(
                    "Copy [{name}] from the configuration of {node} by hand: {why}."
                ));
            }
        }
    }
    advice
}

/// Returns the files that the key service needs and this server lacks. A node starts without them,
/// and raises an alert until they are there.
fn adapt_keys(table: &Value, directory: &Path) -> Result<Option<String>, String> {
    check_secrets(table)?;
    let kmip = ["ca", "certificate", "private_key"].map(|key| &table["kmip"][key]);
    let files = kmip
        .into_iter()
        .chain([&table["file"]])
        .filter_map(Value::as_str);
    let missing = files
        .map(|file| directory.join(file))
        .filter(|path| !path.exists());
    let missing = Vec::from_iter(missing.map(|path| path.display().to_string()));
    Ok((!missing.is_empty()).then(|| missing.join(", ")))
}

fn adapt_listener(
    table: &mut Value,
    name: &str,
    (host, is_paired): (&str, bool),
    directory: &Path,
) -> Result<(), String> {
    check_secrets(table)?;
    check_files(table, directory)?;
    let usual = if name == "nfs" {
        hedgerow_node::NfsConfig::DEFAULT_PORT
    } else {
        hedgerow_node::NbdConfig::DEFAULT_PORT
    };
    let theirs = with_port(table["listen"].as_str().unwrap_or_default(), usual);
    let port = theirs
        .rsplit_once(':')
        .and_then(|(_, port)| port.parse().ok());
    let port = port.ok_or("its address is not understood")?;
    // A pair listens everywhere only for its virtual address. Loopback is for a reverse proxy.
    let ip = theirs.parse().map(|address: SocketAddr| address.ip());
    let is_loopback = |host: &str| {
        host.parse()
            .is_ok_and(|ip: std::net::IpAddr| ip.is_loopback())
    };
    let is_kept = ip.is_ok_and(|ip| {
        ip.is_unspecified() && !is_paired || ip.is_loopback() && !is_loopback(host)
    });
    let own = with_port(if is_kept { host_of(&theirs) } else { host }, port);
    match TcpListener::bind(&own) {
        Err(error) if error.kind() == std::io::ErrorKind::AddrInUse => {
            return Err(format!("{own} is in use"));
        }
        _ => table["listen"] = own.into(),
    }
    let keys = table.as_object_mut().expect("it is a table");
    keys.retain(|key, _| key != "advertise" && key != "portmapper_address");
    Ok(())
}

fn check_secrets(value: &Value) -> Result<(), String> {
    match value {
        Value::String(text) if text == HIDDEN => Err("it holds a secret".into()),
        Value::Array(items) => items.iter().try_for_each(check_secrets),
        Value::Object(table) => table.values().try_for_each(check_secrets),
        _ => Ok(()),
    }
}

fn check_files(table: &Value, directory: &Path) -> Result<(), String> {
    for (key, value) in table.as_object().into_iter().flatten() {
        let is_file = key.ends_with("_file") || FILE_KEYS.contains(&key.as_str());
        match value.as_str().map(|file| directory.join(file)) {
            Some(path) if is_file && !path.exists() => {
                return Err(format!("it needs the file {}", path.display()));
            }
            _ => check_files(value, directory)?,
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_is_copied_whole_or_left_out_with_advice() {
        let model = json!({
            "name": "n1",
            "iscsi": { "listen": "192.0.2.1:3260", "chap_user": "u", "chap_secret": HIDDEN },
            "nfs": { "listen": "192.0.2.1", "advertise": "203.0.113.1", "exports": ["a"] },
            "s3": { "listen": "192.0.2.1:9000", "region": "north" },
            "swift": { "listen": "192.0.2.1:7980", "certificate": "own.pem" },
            "api": { "listen": "192.0.2.1:7480", "theme": "own.css" },
            "kms": { "file": "master.keys" },
        });
        let mut layout = Layout::default();
        layout.listen = Some("192.0.2.2".into());
        let advice = complete(&mut layout, &[model], "192.0.2.2", Path::new("/nowhere"));
        let text = layout.render(&[], &[90]).unwrap();
        let own: Value = toml::from_str(&text).unwrap();
        assert_eq!(
            own["nfs"],
            json!({ "listen": "192.0.2.2:2049", "exports": ["a"] })
        );
        assert_eq!(
            own["s3"],
            json!({ "listen": "192.0.2.2:9000", "region": "north" })
        );
        assert_eq!(own["api"], json!({ "listen": "192.0.2.2:7480" }));
        assert_eq!(own["kms"], json!({ "file": "master.keys" }));
        assert!(own["iscsi"].is_null() && own["swift"].is_null(), "{text}");
        let causes = [
            "a secret",
            "/nowhere/own.pem",
            "own.css",
            "Copy /nowhere/master.keys",
        ];
        assert_eq!(advice.len(), causes.len());
        assert!(
            advice
                .iter()
                .zip(causes)
                .all(|(text, cause)| text.contains(cause)),
            "{advice:?}"
        );
    }
}
