//! Gives a joining node the gateways and the key service that the cluster's nodes have.
//!
//! The source is their configuration without its secrets, as a support bundle has it.
//! Invariants: no table is written that would keep the node from starting, or that lacks a
//! restriction of its original; what is left out is reported.

use std::io::ErrorKind;
use std::net::{IpAddr, TcpListener};
use std::path::Path;
use std::time::Duration;

use hedgerow_admin::AdminClient;
use hedgerow_env::Env;
use hedgerow_node::{NbdConfig, NfsConfig, NvmeConfig};
use serde_json::{Value, json};

use super::layout::{Layout, host_of, with_port};
use crate::doctor::HIDDEN;

/// A node that takes longer is not asked.
const ASK_TIMEOUT: Duration = Duration::from_secs(15);
/// The keys that name a file which a node reads when it starts.
const FILE_KEYS: [&str; 4] = ["certificate", "key", "theme", "ca"];
/// The keys of a listener that hold an address of its own node.
const ADDRESS_KEYS: [&str; 3] = ["listen", "advertise", "portmapper_address"];

/// Returns this server's address on the route to `HOST:PORT`.
type Route<'a> = &'a dyn Fn(&str) -> Option<String>;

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
    (host, route): (&str, Route<'_>),
    directory: &Path,
) -> Vec<String> {
    let addressed = layout.addressed_tables().into_iter();
    let mut advice = Vec::from_iter(addressed.filter_map(|name| keys_not_copied(models, name)));
    if models.is_empty() {
        let text = "No node has shown its configuration. Compare the gateways and [kms] with another node's.";
        advice.push(text.into());
    }
    for name in layout.open_tables() {
        let of = |model| Some((model, table_of(model, name)?.clone()));
        let Some((model, mut table)) = models.iter().find_map(of) else {
            continue;
        };
        let node = model["name"].as_str().unwrap_or_default();
        let adapted = match name {
            "kms" => missing_kmip_files(&table, directory).map(|missing| {
                layout.inherited_key_file = table["file"].as_str().map(Into::into);
                let copy = |files| format!("Copy {files} from {node}, with its owner and mode.");
                advice.extend(missing.map(copy));
            }),
            "nvme" if !layout.has_portal() => Err("it needs [iscsi]".into()),
            _ => adapt_listener(&mut table, name, (host, route), model).and_then(|note| {
                check_options(&table, model, directory).map(|()| advice.extend(note))
            }),
        };
        if let Err(why) = &adapted {
            advice.push(format!(
                "Copy [{name}] from the configuration of {node} by hand, with this node's address in any `listen`: {why}."
            ));
        }
        let tables = match (name, adapted) {
            ("iscsi" | "api", Ok(())) => json!({ name: table }),
            // A script may add such a table after `join`, and TOML allows no table twice.
            (_, Ok(())) => json!({ "inherited": { name: table } }),
            // The API is as safe without its options. A portal without its CHAP is not.
            ("api", Err(_))
                if is_loopback(host_of(table["listen"].as_str().unwrap_or_default()))
                    && !is_loopback(host) =>
            {
                json!({ "api": { "listen": table["listen"] } })
            }
            ("api" | "iscsi", Err(_))
                if table["chap_user"].is_null() && table["exports"].is_null() =>
            {
                let text = format!("Until then, this node's default [{name}] listens at {host}.");
                advice.push(text);
                continue;
            }
            (_, Err(_)) => json!({}),
        };
        layout
            .inherited
            .insert(name, toml::to_string(&tables).unwrap_or_default());
    }
    advice
}

/// Advice if another node's table `name` has more than the address that an option gives.
fn keys_not_copied(models: &[Value], name: &str) -> Option<String> {
    let of = |model| Some((model, table_of(model, name)?.as_object()?));
    let (model, table) = models.iter().find_map(of)?;
    let keys = table.keys().map(String::as_str);
    let keys = Vec::from_iter(keys.filter(|key| !ADDRESS_KEYS.contains(key))).join(", ");
    let node = model["name"].as_str().unwrap_or_default();
    (!keys.is_empty()).then(|| {
        format!(
            "--{name} sets only the address. Copy these keys of [{name}] from the configuration \
             of {node}: {keys}."
        )
    })
}

fn table_of<'a>(model: &'a Value, name: &str) -> Option<&'a Value> {
    [&model[name], &model["inherited"][name]]
        .into_iter()
        .find(|table| table.is_object())
}

fn port_of(address: &str) -> Option<u16> {
    address.rsplit_once(':')?.1.parse().ok()
}

pub(super) fn is_loopback(host: &str) -> bool {
    host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

/// Returns the files that a KMIP client needs and this server lacks. A node starts without them,
/// and raises an alert until they are there.
fn missing_kmip_files(table: &Value, directory: &Path) -> Result<Option<String>, String> {
    check_secrets(table)?;
    let kmip = ["ca", "certificate", "private_key"].map(|key| &table["kmip"][key]);
    let files = kmip.into_iter().filter_map(Value::as_str);
    let missing = files
        .map(|file| directory.join(file))
        .filter(|path| !path.exists());
    let missing = Vec::from_iter(missing.map(|path| path.display().to_string()));
    Ok((!missing.is_empty()).then(|| missing.join(", ")))
}

/// Gives the listener the address that corresponds to the model's on this `host`. Returns advice if
/// that address is on another network.
fn adapt_listener(
    table: &mut Value,
    name: &str,
    (host, route): (&str, Route<'_>),
    model: &Value,
) -> Result<Option<String>, String> {
    let usual = match name {
        "nfs" => NfsConfig::DEFAULT_PORT,
        "nvme" => NvmeConfig::DEFAULT_PORT,
        _ => NbdConfig::DEFAULT_PORT,
    };
    let theirs = with_port(table["listen"].as_str().unwrap_or_default(), usual);
    let (their_host, port) = (
        host_of(&theirs),
        port_of(&theirs).ok_or("its address is not understood")?,
    );
    let is_everywhere = their_host
        .parse()
        .is_ok_and(|ip: IpAddr| ip.is_unspecified());
    let mut routed = None;
    let own = match their_host {
        _ if their_host == host_of(model["listen"].as_str().unwrap_or_default()) => host,
        // A pair listens everywhere only for its virtual address.
        _ if is_everywhere && model["pair"].is_object() => host,
        _ if is_everywhere || is_loopback(their_host) => their_host,
        // A route that leaves by the RPC address shows no interface on the clients' network.
        _ => {
            routed = route(&theirs).filter(|own| own != host);
            let problem = || format!("it listens at {their_host}, on another network than RPC");
            routed.as_deref().ok_or_else(problem)?
        }
    };
    let discovery = table["discovery_listen"].as_str();
    if let Some(theirs) = discovery.filter(|address| *address != "off") {
        let theirs = with_port(theirs, NvmeConfig::DISCOVERY_PORT);
        let port = port_of(&theirs).filter(|_| host_of(&theirs) == their_host);
        let port = port.ok_or("its discovery_listen is on another network than its listen")?;
        table["discovery_listen"] = with_port(own, port).into();
    }
    let own = with_port(own, port);
    if TcpListener::bind(&own).is_err_and(|error| error.kind() == ErrorKind::AddrInUse) {
        return Err(format!("{own} is in use"));
    }
    table["listen"] = own.into();
    let keys = table.as_object_mut().expect("it is a table");
    // The default portmapper suits a server with or without rpcbind.
    keys.retain(|key, value| {
        key != "advertise" && key != "portmapper_address" && (key != "portmapper" || value == "off")
    });
    Ok(routed.map(|own| {
        format!(
            "Check that clients can reach [{name}] at {own}, this server's address on the route \
             to {their_host}."
        )
    }))
}

/// Refuses a table that does not hold for another node as it is.
fn check_options(table: &Value, model: &Value, directory: &Path) -> Result<(), String> {
    let host = host_of(model["listen"].as_str().unwrap_or_default());
    let names_node = |url: &str| {
        let authority = url.split('/').nth(2).unwrap_or_default();
        let first_label = authority.split(['.', ':']).next();
        host_of(authority) == host || first_label == model["name"].as_str()
    };
    let urls = [&table["public_url"], &table["oidc"]["public_url"]];
    if urls.into_iter().filter_map(Value::as_str).any(names_node) {
        return Err("its public_url is that node's".into());
    }
    check_secrets(table).and_then(|()| check_files(table, directory))
}

fn check_secrets(value: &Value) -> Result<(), String> {
    match value {
        Value::String(text) if text == HIDDEN => {
            Err("it holds a secret, so run `chmod 600` on the file first".into())
        }
        Value::Array(items) => items.iter().try_for_each(check_secrets),
        Value::Object(table) => table.values().try_for_each(check_secrets),
        _ => Ok(()),
    }
}

fn check_files(table: &Value, directory: &Path) -> Result<(), String> {
    for item in table.as_array().into_iter().flatten() {
        check_files(item, directory)?;
    }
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

    /// A server whose every route leaves by its RPC address.
    const ONE_NETWORK: (&str, Route<'_>) = ("192.0.2.2", &|_| Some("192.0.2.2".into()));

    /// The configuration and the advice of a node that joins one with a network for its clients.
    fn join_two_networks(options: &[&str], server: (&str, Route<'_>)) -> (Value, Vec<String>) {
        use clap::{Args as _, FromArgMatches as _};
        let model = json!({
            "name": "n1",
            "listen": "192.0.2.1:7100",
            "iscsi": { "listen": "198.51.100.1:3260" },
            "s3": { "listen": "198.51.100.1:9000", "region": "north" },
        });
        let words = [&["join", "--listen", server.0], options].concat();
        let matches = Layout::augment_args(clap::Command::new("join")).get_matches_from(words);
        let mut layout = Layout::from_arg_matches(&matches).unwrap();
        let advice = complete(&mut layout, &[model], server, Path::new("/nowhere"));
        let text = layout.render(&[], &[90]).unwrap();
        (toml::from_str(&text).unwrap(), advice)
    }

    #[test]
    fn gateways_on_a_client_network_get_this_servers_address_on_that_network() {
        let route = |_: &str| Some("198.51.100.2".into());
        let (own, advice) = join_two_networks(&[], ("192.0.2.2", &route));
        assert_eq!(own["iscsi"]["listen"], "198.51.100.2:3260");
        let s3 = json!({ "listen": "198.51.100.2:9000", "region": "north" });
        assert_eq!(own["inherited"]["s3"], s3);
        assert!(advice[0].contains("[iscsi] at 198.51.100.2"), "{advice:?}");
    }

    #[test]
    fn a_portal_that_falls_back_to_the_rpc_address_is_reported() {
        let (own, advice) = join_two_networks(&[], ONE_NETWORK);
        assert_eq!(own["iscsi"]["listen"], "192.0.2.2:3260");
        assert!(advice[1].ends_with("listens at 192.0.2.2."), "{advice:?}");
    }

    #[test]
    fn the_keys_that_an_option_does_not_copy_are_reported() {
        let options = ["--iscsi", "198.51.100.2", "--s3", "198.51.100.2"];
        let (_, advice) = join_two_networks(&options, ONE_NETWORK);
        assert_eq!(advice.len(), 1, "{advice:?}");
        assert!(advice[0].ends_with("of n1: region."), "{advice:?}");
    }

    #[test]
    fn nvme_is_inherited_only_together_with_a_portal() {
        let join = |iscsi: Value| {
            let nvme = json!({ "listen": "192.0.2.1", "discovery_listen": "192.0.2.1:8010" });
            let model = json!({ "listen": "192.0.2.1:7100", "iscsi": iscsi, "nvme": nvme });
            let mut layout = Layout::default();
            layout.listen = Some("192.0.2.2".into());
            let advice = complete(&mut layout, &[model], ONE_NETWORK, Path::new("/nowhere"));
            let text = layout.render(&[], &[90]).unwrap();
            let file = crate::config_file::parse_in(&text, Path::new("/nowhere")).unwrap();
            (file.options.nvme, advice)
        };
        let mut expected = NvmeConfig::new("192.0.2.2:4420");
        expected.discovery_listen = Some("192.0.2.2:8010".into());
        let (nvme, advice) = join(json!({ "listen": "192.0.2.1:3260" }));
        assert_eq!((nvme, advice.len()), (Some(expected), 0));
        let (nvme, advice) = join(json!({ "listen": "198.51.100.1:3260", "exports": ["a"] }));
        assert_eq!(nvme, None);
        assert!(advice[1].ends_with("it needs [iscsi]."), "{advice:?}");
    }

    #[test]
    fn a_table_is_copied_whole_or_left_out_with_advice() {
        let model = json!({
            "name": "n1",
            "listen": "192.0.2.1:7100",
            "nbd": { "listen": "198.51.100.1" },
            "iscsi": { "listen": "192.0.2.1:3260", "chap_user": "u", "chap_secret": HIDDEN },
            "nfs": { "listen": "192.0.2.1", "advertise": "203.0.113.1", "exports": ["a"] },
            "inherited": { "s3": { "listen": "192.0.2.1:9000", "region": "north" } },
            "swift": { "listen": "192.0.2.1:7980", "certificate": "own.pem" },
            "api": { "listen": "127.0.0.9:7480", "theme": "own.css" },
            "kms": { "file": "master.keys" },
        });
        let mut layout = Layout::default();
        layout.listen = Some("192.0.2.2".into());
        let advice = complete(&mut layout, &[model], ONE_NETWORK, Path::new("/nowhere"));
        let text = layout.render(&[], &[90]).unwrap();
        let own: Value = toml::from_str(&text).unwrap();
        assert_eq!(
            own["inherited"]["nfs"],
            json!({ "listen": "192.0.2.2:2049", "exports": ["a"] })
        );
        assert_eq!(
            own["inherited"]["s3"],
            json!({ "listen": "192.0.2.2:9000", "region": "north" })
        );
        assert_eq!(own["api"], json!({ "listen": "127.0.0.9:7480" }));
        assert_eq!(own["inherited"]["kms"], json!({ "file": "master.keys" }));
        let key_file = layout.key_file(Path::new("/nowhere/node.toml")).unwrap();
        assert_eq!(key_file, Some("/nowhere/master.keys".into()));
        assert!(
            own["iscsi"].is_null() && own["inherited"]["swift"].is_null(),
            "{text}"
        );
        let overridden = text + "[nfs]\nlisten = '192.0.2.2:1'\n";
        let parsed = crate::config_file::parse_in(&overridden, Path::new("/nowhere"));
        assert!(parsed.is_ok_and(|file| file.options.nfs.unwrap().listen.ends_with(":1")));
        let causes = ["a secret", "another network", "/nowhere/own.pem", "own.css"];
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
