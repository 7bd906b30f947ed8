//! [`Layout`]: the options that describe a new node, and the configuration file made from them.
//!
//! Does not: check values. The text is parsed like any other configuration before it is written.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use clap::Args;
use hedgerow_node::{NbdConfig, NfsConfig, NvmeConfig, check_address};

use super::key_file::NAME_DEFAULT;

pub(crate) const RPC_PORT: u16 = 7100;
const ISCSI_PORT: u16 = 3260;
const API_PORT: u16 = 7480;
const S3_PORT: u16 = 7900;
const SWIFT_PORT: u16 = 7980;
const DATA_DIRECTORY_DEFAULT: &str = "/var/lib/hedgerow";

/// A new node.
#[derive(Args, Debug, Clone, Default, PartialEq, Eq)]
#[command(next_help_heading = "The new node")]
pub(crate) struct Layout {
    /// Its name [default: the host name]
    #[arg(long)]
    name: Option<String>,
    /// Its RPC address; the port is 7100 by default. Required by `init`; `join` takes the local
    /// address on the route to the cluster
    #[arg(long, value_name = "HOST[:PORT]")]
    pub(super) listen: Option<String>,
    /// Where other nodes reach it, if that is not --listen
    #[arg(long, value_name = "HOST[:PORT]")]
    advertise: Option<String>,
    /// Holds everything that it stores [default: /var/lib/hedgerow]
    #[arg(long, value_name = "DIR")]
    data_directory: Option<PathBuf>,
    /// A pool below the data directory, such as pool-0:2TiB:flash; up to 64. The capacity is 90 %
    /// of its file system by default [default: pool-0]
    #[arg(long, value_name = "DIR[:SIZE][:flash|hdd]")]
    pool: Vec<String>,
    /// Its data centre [default: dc-1]
    #[arg(long, alias = "data-center", value_name = "NAME")]
    data_centre: Option<String>,
    /// Its rack [default: rack-1]
    #[arg(long, value_name = "NAME")]
    rack: Option<String>,
    /// Its iSCSI portal, or `off` [default: port 3260 of --listen's host]
    #[arg(long, value_name = "HOST[:PORT]")]
    iscsi: Option<String>,
    /// Its NBD server, or `off`; the port is 10809 by default [default: as the other nodes]
    #[arg(long, value_name = "HOST[:PORT]")]
    nbd: Option<String>,
    /// Its NVMe/TCP gateway, or `off`; the port is 4420 by default. It needs the iSCSI portal
    /// [default: as the other nodes]
    #[arg(long, value_name = "HOST[:PORT]")]
    nvme: Option<String>,
    /// Its NFS server, or `off`; the port is 2049 by default [default: as the other nodes]
    #[arg(long, value_name = "HOST[:PORT]")]
    nfs: Option<String>,
    /// Its S3 gateway, or `off`; the port is 7900 by default [default: as the other nodes]
    #[arg(long, value_name = "HOST[:PORT]")]
    s3: Option<String>,
    /// Its Swift gateway, or `off`; the port is 7980 by default [default: as the other nodes]
    #[arg(long, value_name = "HOST[:PORT]")]
    swift: Option<String>,
    /// Its file of master keys, or `off`. `init` creates a missing one, and `join` gets it from the
    /// cluster [default: master.keys beside the configuration, or as the other nodes]
    #[arg(long, value_name = "FILE")]
    kms: Option<PathBuf>,
    /// Its REST API and web UI, or `off` [default: port 7480 of --listen's host]
    #[arg(long, value_name = "HOST[:PORT]")]
    api: Option<String>,
    /// The tables that `join` has taken from other nodes, as TOML. An empty one is left out.
    #[arg(skip)]
    pub(super) inherited: BTreeMap<&'static str, String>,
    /// The key file that `inherited` names, as it is written there.
    #[arg(skip)]
    pub(super) inherited_key_file: Option<PathBuf>,
}

/// One `--pool`.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Pool<'a> {
    pub(super) directory: &'a str,
    capacity: Option<&'a str>,
    residence: &'a str,
}

impl<'a> Pool<'a> {
    fn parse(text: &'a str) -> Self {
        let (rest, residence) = match text.rsplit_once(':') {
            Some((rest, residence @ ("flash" | "hdd"))) => (rest, residence),
            _ => (text, "hdd"),
        };
        let (directory, capacity) = rest.split_once(':').unwrap_or((rest, ""));
        let capacity = Some(capacity).filter(|size| !size.is_empty());
        Self {
            directory,
            capacity,
            residence,
        }
    }
}

/// The host of `HOST:PORT`, without the brackets of an IPv6 address.
pub(crate) fn host_of(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.trim_matches(['[', ']'])
}

/// Adds `port` to a bare host. Anything else is returned as it is, to be checked later.
pub(crate) fn with_port(address: &str, port: u16) -> String {
    let completed = match address.parse::<std::net::Ipv6Addr>() {
        Ok(_) => format!("[{address}]:{port}"),
        Err(_) => format!("{address}:{port}"),
    };
    match check_address(&completed, false) {
        Ok(()) => completed,
        Err(_) => address.to_owned(),
    }
}

/// `text` as a TOML string. JSON's escapes are all valid there, but JSON leaves DEL as it is.
fn quoted(text: &str) -> String {
    serde_json::Value::from(text)
        .to_string()
        .replace('\u{7f}', "\\u007f")
}

pub(crate) fn host_name() -> anyhow::Result<String> {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname");
    Ok(name
        .context("the host name cannot be read: give --name")?
        .trim()
        .to_owned())
}

impl Layout {
    pub(super) fn data_directory(&self) -> anyhow::Result<PathBuf> {
        let directory = self.data_directory.as_deref();
        Ok(std::path::absolute(
            directory.unwrap_or(Path::new(DATA_DIRECTORY_DEFAULT)),
        )?)
    }

    pub(super) fn pools(&self) -> Vec<Pool<'_>> {
        match self.pool.is_empty() {
            true => vec![Pool::parse("pool-0")],
            false => self.pool.iter().map(|text| Pool::parse(text)).collect(),
        }
    }

    /// Gives the first node a key file, unless `--kms` is given. A `[kms]` that is added later
    /// takes its place.
    pub(super) fn default_to_key_file(&mut self, config: &Path) -> anyhow::Result<()> {
        if self.is_key_service_unknown() {
            self.inherited_key_file = Some(NAME_DEFAULT.into());
        }
        self.place_key_file(config)
    }

    /// Gives an inherited key file its whole path, so that a copy of the configuration still finds
    /// it. A file of the usual name goes beside `config`, unless this server has it already.
    pub(super) fn place_key_file(&mut self, config: &Path) -> anyhow::Result<()> {
        let Some(file) = self.inherited_key_file.as_mut() else {
            return Ok(());
        };
        if file.ends_with(NAME_DEFAULT) && !(file.is_absolute() && file.exists()) {
            *file = NAME_DEFAULT.into();
        }
        *file = std::path::absolute(config)?.with_file_name(&file);
        let path = file.to_str().context("the key file's path is not UTF-8")?;
        let table = format!("[inherited.kms]\nfile = {}\n", quoted(path));
        self.inherited.insert("kms", table);
        Ok(())
    }

    /// Whether neither `--kms` nor another node has said which key service the node has.
    pub(super) fn is_key_service_unknown(&self) -> bool {
        self.kms.is_none() && !self.inherited.contains_key("kms")
    }

    /// Whether it was given `--kms off`.
    pub(super) fn has_no_key_service(&self) -> bool {
        self.kms.as_deref() == Some(Path::new("off"))
    }

    /// The key file of the node whose configuration is `config`.
    pub(super) fn key_file(&self, config: &Path) -> anyhow::Result<Option<PathBuf>> {
        match &self.inherited_key_file {
            Some(file) => Ok(Some(std::path::absolute(config)?.with_file_name(file))),
            None => self.given_key_file(),
        }
    }

    /// The key file that `--kms` names.
    fn given_key_file(&self) -> anyhow::Result<Option<PathBuf>> {
        let file = self.kms.as_deref().filter(|_| !self.has_no_key_service());
        Ok(file.map(std::path::absolute).transpose()?)
    }

    /// Each table with a listener: its name, its option, its usual port, and whether it is on by default.
    fn listeners(&self) -> [(&'static str, Option<&str>, u16, bool); 7] {
        let nvme = self.nvme.as_deref();
        [
            ("iscsi", self.iscsi.as_deref(), ISCSI_PORT, true),
            ("nbd", self.nbd.as_deref(), NbdConfig::DEFAULT_PORT, false),
            ("nvme", nvme, NvmeConfig::DEFAULT_PORT, false),
            ("nfs", self.nfs.as_deref(), NfsConfig::DEFAULT_PORT, false),
            ("s3", self.s3.as_deref(), S3_PORT, false),
            ("swift", self.swift.as_deref(), SWIFT_PORT, false),
            ("api", self.api.as_deref(), API_PORT, true),
        ]
    }

    /// Whether the node gets an iSCSI portal, by the options and the tables inherited so far.
    pub(super) fn has_portal(&self) -> bool {
        let is_left_out = self.inherited.get("iscsi").is_some_and(String::is_empty);
        self.iscsi.as_deref() != Some("off") && !is_left_out
    }

    /// The tables of the listeners to which an option gives an address.
    pub(super) fn addressed_tables(&self) -> Vec<&'static str> {
        let listeners = self.listeners().into_iter();
        let addressed = listeners.filter(|(_, given, ..)| given.is_some_and(|it| it != "off"));
        addressed.map(|(table, ..)| table).collect()
    }

    /// The tables that no option describes.
    pub(super) fn open_tables(&self) -> Vec<&'static str> {
        let listeners = self.listeners().into_iter();
        let listeners = listeners.filter_map(|(table, given, ..)| given.is_none().then_some(table));
        listeners
            .chain(self.kms.is_none().then_some("kms"))
            .collect()
    }

    /// The tables of the gateways, the API and the key service, for a node on `host`.
    fn render_services(&self, host: &str) -> anyhow::Result<String> {
        let mut text = String::new();
        for (table, given, port, is_default) in self.listeners() {
            let is_default = is_default && !self.inherited.contains_key(table);
            if let Some(address) = given
                .or(is_default.then_some(host))
                .filter(|it| *it != "off")
            {
                text += &format!(
                    "\n[{table}]\nlisten = {}\n",
                    quoted(&with_port(address, port))
                );
            }
        }
        if let Some(file) = self.given_key_file()? {
            let file = file.to_str().context("--kms is not UTF-8")?;
            text += &format!("\n[kms]\nfile = {}\n", quoted(file));
        }
        for table in self.inherited.values().filter(|table| !table.is_empty()) {
            text += &format!("\n{table}");
        }
        Ok(text)
    }

    /// The configuration file. Without `seeds` the node is its own only seed, and founds a cluster.
    /// `capacities` has the default for each pool, in GiB.
    pub(super) fn render(&self, seeds: &[String], capacities: &[u64]) -> anyhow::Result<String> {
        let listen = self.listen.as_deref();
        let listen = listen.context("give this server's address with --listen HOST[:PORT]")?;
        let listen = with_port(listen, RPC_PORT);
        let advertise = self
            .advertise
            .as_deref()
            .map(|address| with_port(address, RPC_PORT));
        let name = self.name.clone().map_or_else(host_name, Ok)?;
        let directory = self.data_directory()?;
        let directory = directory
            .to_str()
            .context("--data-directory is not UTF-8")?;
        let mut seeds: Vec<String> = seeds.iter().map(|seed| quoted(seed)).collect();
        let own = quoted(advertise.as_ref().unwrap_or(&listen));
        // A node that replaces a seed at its address must not found a cluster of its own.
        seeds.retain(|seed| *seed != own);
        if seeds.is_empty() {
            seeds.push(own);
        }
        let pair = |key: &str, value: &str| format!("{key} = {}\n", quoted(value));
        let mut text =
            String::from("# A Hedgerow node. docs/operations/configuration.md lists all keys.\n");
        text +=
            &(pair("name", &name) + &pair("data_directory", directory) + &pair("listen", &listen));
        text.extend(advertise.iter().map(|address| pair("advertise", address)));
        text += &format!("seeds = [{}]\n\n[location]\n", seeds.join(", "));
        text += &pair("data_centre", self.data_centre.as_deref().unwrap_or("dc-1"));
        text += &pair("rack", self.rack.as_deref().unwrap_or("rack-1"));
        for (pool, default) in self.pools().iter().zip(capacities) {
            let capacity = pool
                .capacity
                .map_or_else(|| format!("{default}GiB"), str::to_owned);
            text += &format!("\n[[pool]]\n{}", pair("directory", pool.directory));
            text += &(pair("residence", pool.residence) + &pair("capacity", &capacity));
        }
        Ok(text + &self.render_services(host_of(&listen))?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rendered(layout: &Layout, seeds: &[&str]) -> String {
        let seeds: Vec<String> = seeds.iter().map(|&seed| seed.into()).collect();
        let text = layout.render(&seeds, &[90, 90]).unwrap();
        crate::config_file::parse_in(&text, Path::new("/")).unwrap();
        text
    }

    fn layout(listen: &str) -> Layout {
        let (name, listen) = (Some("a \"b\" \\".into()), Some(listen.into()));
        Layout {
            name,
            listen,
            ..Layout::default()
        }
    }

    #[test]
    fn a_host_alone_gives_a_node_with_a_portal_and_an_api() {
        let text = rendered(&layout("fd00::1"), &[]);
        for part in [
            r#"name = "a \"b\" \\""#,
            r#"seeds = ["[fd00::1]:7100"]"#,
            "[iscsi]\nlisten = \"[fd00::1]:3260\"",
            "[api]\nlisten = \"[fd00::1]:7480\"",
            r#"capacity = "90GiB""#,
        ] {
            assert!(text.contains(part), "{part} in {text}");
        }
        assert!(!text.contains("[nbd]"), "{text}");
    }

    #[test]
    fn the_first_node_has_a_key_file_unless_it_is_told_otherwise() {
        let key_file = |kms: Option<&str>, added: &str| {
            let mut layout = layout("a:1");
            layout.kms = kms.map(PathBuf::from);
            layout
                .default_to_key_file(Path::new("/etc/h/node.toml"))
                .unwrap();
            let text = rendered(&layout, &[]) + added;
            let file = crate::config_file::parse_in(&text, Path::new("/etc/h")).unwrap();
            let created = layout.key_file(Path::new("/etc/h/node.toml")).unwrap();
            (created, file.kms)
        };
        let file = |path| {
            Some(hedgerow_kms::Provider::File(hedgerow_kms::KeyFile::new(
                path,
            )))
        };
        let default = "/etc/h/master.keys";
        assert_eq!(key_file(None, ""), (Some(default.into()), file(default)));
        assert_eq!(key_file(Some("/k"), ""), (Some("/k".into()), file("/k")));
        assert_eq!(key_file(Some("off"), ""), (None, None));
        assert_eq!(key_file(None, "[kms]\nfile = '/k'").1, file("/k"));
    }

    #[test]
    fn a_joining_node_is_not_its_own_seed() {
        let text = rendered(&layout("a:1"), &["a:1", "b:1"]);
        assert!(text.contains(r#"seeds = ["b:1"]"#), "{text}");
    }

    #[test]
    fn a_pool_may_leave_out_its_size_or_residence() {
        for (text, capacity, residence) in [
            ("p", None, "hdd"),
            ("p:2TiB", Some("2TiB"), "hdd"),
            ("p:flash", None, "flash"),
            ("p:2TiB:flash", Some("2TiB"), "flash"),
        ] {
            assert_eq!(
                Pool::parse(text),
                Pool {
                    directory: "p",
                    capacity,
                    residence
                }
            );
        }
    }
}
