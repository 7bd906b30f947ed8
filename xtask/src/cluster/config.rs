//! [`Config`]: one node's configuration file, and the hardware that the test gives the node.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;

use serde_json::{Map, Value, json};

use super::{Switch, free_ports};

const RPC_PORT: u16 = 7100;

/// A server that a node runs for clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Gateway {
    Iscsi,
    Nbd,
    /// Needs [`Gateway::Iscsi`].
    Nvme,
    Nfs,
    S3,
    Swift,
    Api,
}

impl Gateway {
    /// Its table in the configuration file.
    pub(crate) fn table(self) -> &'static str {
        match self {
            Self::Iscsi => "iscsi",
            Self::Nbd => "nbd",
            Self::Nvme => "nvme",
            Self::Nfs => "nfs",
            Self::S3 => "s3",
            Self::Swift => "swift",
            Self::Api => "api",
        }
    }

    pub(crate) fn standard_port(self) -> u16 {
        match self {
            Self::Iscsi => 3260,
            Self::Nbd => 10809,
            Self::Nvme => 4420,
            Self::Nfs => 2049,
            Self::S3 => 7900,
            Self::Swift => 7980,
            Self::Api => 7480,
        }
    }
}

/// One `[[pool]]`.
#[derive(Debug, Clone)]
pub(crate) struct Pool {
    /// Below the data directory.
    pub(crate) directory: String,
    pub(crate) capacity: &'static str,
    /// Its further keys, as a JSON object.
    pub(crate) keys: Value,
    /// Whether the pool is a file system of its own, on a drive that the test can fail.
    pub(crate) has_drive: bool,
}

impl Pool {
    pub(crate) fn new(directory: &str, capacity: &'static str) -> Self {
        Self {
            directory: directory.to_owned(),
            capacity,
            keys: json!({}),
            has_drive: false,
        }
    }

    pub(crate) fn on_drive(mut self) -> Self {
        self.has_drive = true;
        self
    }
}

/// What a test may change of a node.
#[derive(Debug, Clone)]
pub(crate) struct Config {
    pub(crate) index: usize,
    /// Empty for all roles.
    pub(crate) roles: &'static [&'static str],
    pub(crate) pools: Vec<Pool>,
    /// The node's own address, where it listens on the standard ports. Without one it takes free
    /// ports of loopback.
    pub(crate) host: Option<String>,
    /// The address on which its gateways listen, if it is not `host`.
    pub(crate) gateway_host: Option<&'static str>,
    pub(super) cables: Vec<Switch>,
    pub(super) seeds: Vec<String>,
    pub(super) rpc_port: u16,
    /// The port of each gateway.
    pub(super) gateways: BTreeMap<Gateway, u16>,
    keys: Value,
}

impl Config {
    pub(super) fn new(index: usize) -> Self {
        Self {
            index,
            roles: &[],
            pools: vec![Pool::new("pool-0", "20GiB")],
            host: None,
            gateway_host: None,
            cables: Vec::new(),
            seeds: Vec::new(),
            rpc_port: RPC_PORT,
            gateways: BTreeMap::new(),
            keys: json!({ "location": { "rack": format!("rack-{}", index + 1) } }),
        }
    }

    pub(crate) fn serve(&mut self, gateways: &[Gateway]) {
        let ports = gateways.iter().map(|one| (*one, one.standard_port()));
        self.gateways.extend(ports);
    }

    /// Gives the node a network namespace with a cable to `switch`. Peers use its first cable.
    pub(crate) fn connect(&mut self, switch: Switch) {
        self.host.get_or_insert(switch.host(self.index));
        self.cables.push(switch);
    }

    /// Merges further keys and tables into the file: `json!({ "iscsi": { "chap_user": "a" } })`.
    pub(crate) fn set(&mut self, keys: Value) {
        merge(&mut self.keys, keys);
    }

    pub(super) fn name(&self) -> String {
        format!("node-{}", self.index + 1)
    }

    pub(super) fn address(&self, port: u16) -> String {
        format!("{}:{port}", self.host.as_deref().unwrap_or("127.0.0.1"))
    }

    pub(super) fn assign_ports(&mut self) -> anyhow::Result<()> {
        if self.host.is_none() {
            let free = free_ports(1 + self.gateways.len())?;
            let ports = std::iter::once(&mut self.rpc_port).chain(self.gateways.values_mut());
            ports.zip(free).for_each(|(port, free)| *port = free);
        }
        Ok(())
    }

    /// The text of the file.
    pub(super) fn to_toml(&self, data_directory: &Path) -> String {
        let pool = |pool: &Pool| {
            let mut table = json!({ "directory": pool.directory, "capacity": pool.capacity });
            merge(&mut table, pool.keys.clone());
            table
        };
        let mut file = json!({
            "name": self.name(),
            "data_directory": data_directory,
            "listen": self.address(self.rpc_port),
            "seeds": self.seeds,
            "pool": Vec::from_iter(self.pools.iter().map(pool)),
        });
        if !self.roles.is_empty() {
            file["roles"] = json!(self.roles);
        }
        for (gateway, port) in &self.gateways {
            let listen = match self.gateway_host {
                Some(host) => format!("{host}:{port}"),
                None => self.address(*port),
            };
            file[gateway.table()] = json!({ "listen": listen });
        }
        // Nodes on loopback get no table, since the oldest release knows none.
        if (self.host.is_some() || self.gateway_host.is_some()) && self.keys["tls"].is_null() {
            file["tls"] = json!({ "mode": "off" });
        }
        merge(&mut file, self.keys.clone());
        let mut text = String::new();
        write_table(&mut text, "", file.as_object().expect("it is an object"));
        text
    }
}

fn merge(into: &mut Value, from: Value) {
    match (into, from) {
        (Value::Object(into), Value::Object(from)) => {
            for (key, value) in from {
                merge(into.entry(key).or_insert(Value::Null), value);
            }
        }
        (into, from) => *into = from,
    }
}

/// JSON's strings, numbers, booleans and arrays of them are valid TOML as they are. TOML wants a
/// table's values before its subtables.
fn write_table(text: &mut String, prefix: &str, table: &Map<String, Value>) {
    let is_table = |value: &Value| value.is_object() || value[0].is_object();
    for (key, value) in table.iter().filter(|(_, value)| !is_table(value)) {
        writeln!(text, "{key} = {value}").expect("a string takes any text");
    }
    for (key, value) in table.iter().filter(|(_, value)| is_table(value)) {
        let (header, tables) = match value {
            Value::Array(tables) => (format!("[[{prefix}{key}]]"), &tables[..]),
            _ => (format!("[{prefix}{key}]"), std::slice::from_ref(value)),
        };
        for table in tables.iter().filter_map(Value::as_object) {
            writeln!(text, "\n{header}").expect("a string takes any text");
            write_table(text, &format!("{prefix}{key}."), table);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_merge_into_tables_and_text_stays_text() {
        let secret = "a \"quoted\"\\\nsecret";
        let mut config = Config::new(1);
        config.host = Some("10.0.0.2".into());
        config.serve(&[Gateway::Iscsi]);
        config.pools.push(Pool::new("hdd", "1GiB"));
        config.set(json!({ "iscsi": { "chap_secret": secret }, "shards": 1 }));
        config.set(json!({ "kms": { "kmip": { "servers": ["a", "b"] } } }));
        let file: Value = toml::from_str(&config.to_toml(Path::new("/data"))).unwrap();
        assert_eq!(
            file["iscsi"],
            json!({ "listen": "10.0.0.2:3260", "chap_secret": secret })
        );
        assert_eq!(file["kms"]["kmip"]["servers"], json!(["a", "b"]));
        assert_eq!(file["tls"]["mode"], "off");
        assert_eq!(file["pool"][1]["directory"], "hdd");
        assert_eq!(json!([file["name"], file["shards"]]), json!(["node-2", 1]));
    }
}
