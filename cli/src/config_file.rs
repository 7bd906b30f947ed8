//! The configuration file of a node: TOML, documented in docs/operations/configuration.md.
//!
//! An unknown key or a wrong value is refused with the file, the line, the key and the remedy, before
//! anything is created. Does not: decide what is allowed beyond the syntax (`NodeConfig::check`).

mod access_log;
mod api;
mod cache;
mod exposure;
mod gateways;
mod issuers;
mod keystone;
mod kms;
mod listener;
mod location;
mod nfs;
mod nvme;
mod oidc;
mod pair;
mod pools;
mod tls;
mod tuning;

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use hedgerow_net::VersionRange;
use hedgerow_node::{
    Exports, GroupTiming, IscsiConfig, NbdConfig, NodeConfig, NodeOptions, PoolFlash, StoreScale,
    check_address,
};
use hedgerow_protocol::{Roles, TlsMode};
use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use toml::Spanned;

pub(crate) use self::exposure::{Exposure, is_loopback};
pub(crate) use self::keystone::read_password;
pub(crate) use self::kms::is_within;
use self::location::LocationTable;
pub(crate) use self::nvme::default_discovery;
use self::tls::TlsTable;
pub(crate) use self::tuning::performance_within;
use crate::snitch::Subject;
#[cfg(feature = "testing")]
use crate::testing::TestSection;
use crate::tls::TlsConfig;

/// A node's file, read and checked.
#[derive(Debug)]
pub(crate) struct NodeFile {
    pub(crate) data_directory: PathBuf,
    pub(crate) node: NodeConfig,
    pub(crate) options: NodeOptions,
    /// `None` if TLS is off.
    pub(crate) tls: Option<TlsConfig>,
    /// The table `[tls]` in any mode. Its keys apply once a command turns TLS on.
    pub(crate) tls_table: Option<TlsConfig>,
    /// Why the node does not start without that table. Commands that add it can read the file.
    pub(crate) tls_problem: Option<String>,
    pub(crate) kms: Option<hedgerow_kms::Provider>,
    pub(crate) api: Option<crate::api::ApiOptions>,
    pub(crate) gateways: Vec<crate::gateway::GatewayOptions>,
    /// `None` if it is turned off.
    pub(crate) access_log: Option<crate::access_log::LogFiles>,
    pub(crate) disk_metrics: bool,
    pub(crate) performance: crate::production::Performance,
    #[cfg(feature = "testing")]
    pub(crate) test: Option<TestSection>,
}

impl NodeFile {
    /// The client protocols that the node serves, by the names of their tables.
    pub(crate) fn protocols(&self) -> Vec<&'static str> {
        let of_node = [
            self.node.iscsi.as_ref().map(|_| "iscsi"),
            self.node.nbd.as_ref().map(|_| "nbd"),
            self.options.nvme.as_ref().map(|_| "nvme"),
            self.options.nfs.as_ref().map(|_| "nfs"),
        ];
        let of_objects = self.gateways.iter().map(|gateway| gateway.protocol.name());
        of_node.into_iter().flatten().chain(of_objects).collect()
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    name: Spanned<String>,
    data_directory: Spanned<String>,
    listen: Spanned<String>,
    advertise: Option<Spanned<String>>,
    seeds: Spanned<Vec<Spanned<String>>>,
    roles: Option<Spanned<Vec<Role>>>,
    #[serde(default)]
    location: LocationTable,
    #[serde(default)]
    pool: Vec<pools::PoolTable>,
    iscsi: Option<Iscsi>,
    nbd: Option<Nbd>,
    nvme: Option<nvme::NvmeTable>,
    nfs: Option<nfs::NfsTable>,
    pair: Option<pair::PairTable>,
    api: Option<api::ApiTable>,
    s3: Option<gateways::S3Table>,
    swift: Option<gateways::SwiftTable>,
    #[serde(default)]
    access_log: access_log::AccessLogTable,
    shards: Option<Spanned<u32>>,
    timing: Option<Timing>,
    tls: Option<TlsTable>,
    kms: Option<kms::KmsTable>,
    #[serde(default)]
    inherited: Inherited,
    cache: Option<cache::CacheTable>,
    disk_metrics: Option<bool>,
    memory: Option<Spanned<tuning::Size>>,
    #[serde(default)]
    tuning: tuning::TuningTable,
    #[cfg(feature = "testing")]
    test: Option<TestSection>,
}

/// What `cluster join` has taken from other nodes. Each table yields to one of its name in the file.
#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields)]
struct Inherited {
    nbd: Option<Nbd>,
    nvme: Option<nvme::NvmeTable>,
    nfs: Option<nfs::NfsTable>,
    s3: Option<gateways::S3Table>,
    swift: Option<gateways::SwiftTable>,
    kms: Option<kms::KmsTable>,
}

impl File {
    fn parse(text: &str) -> Result<Self, toml::de::Error> {
        let mut file: Self = toml::from_str(text)?;
        let inherited = std::mem::take(&mut file.inherited);
        Ok(Self {
            nbd: file.nbd.or(inherited.nbd),
            nvme: file.nvme.or(inherited.nvme),
            nfs: file.nfs.or(inherited.nfs),
            s3: file.s3.or(inherited.s3),
            swift: file.swift.or(inherited.swift),
            kms: file.kms.or(inherited.kms),
            ..file
        })
    }
}

#[derive(Deserialize, Clone, Copy)]
#[serde(rename_all = "lowercase")]
enum Role {
    Pages,
    Hblock,
    Proxy,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Iscsi {
    listen: Spanned<String>,
    exports: Option<Spanned<ExportList>>,
    chap_user: Option<Spanned<String>>,
    chap_secret: Option<Spanned<String>>,
    advertise: Option<Spanned<String>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Nbd {
    listen: Spanned<String>,
    exports: Option<Spanned<ExportList>>,
    advertise: Option<Spanned<String>>,
}

enum ExportList {
    Word(String),
    Names(Vec<Spanned<String>>),
}

/// Written out: an untagged enum would forget where its values stand.
impl<'de> Deserialize<'de> for ExportList {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Either;
        impl<'de> Visitor<'de> for Either {
            type Value = ExportList;

            fn expecting(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                formatter.write_str("\"all\" or a list of disk names")
            }

            fn visit_str<E>(self, word: &str) -> Result<ExportList, E> {
                Ok(ExportList::Word(word.to_owned()))
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<ExportList, A::Error> {
                let mut names = Vec::new();
                while let Some(name) = list.next_element()? {
                    names.push(name);
                }
                Ok(ExportList::Names(names))
            }
        }
        deserializer.deserialize_any(Either)
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Timing {
    heartbeat_ms: Spanned<u64>,
    election_ms: Spanned<u64>,
}

/// Shard groups of a new cluster.
const SHARDS: u32 = 4;

/// Where each value stands in the file, by its key and its number among several.
struct Places<'a> {
    text: &'a str,
    spans: BTreeMap<(&'static str, usize), Range<usize>>,
}

impl Places<'_> {
    /// Remembers where a value stands and gives it away.
    fn take<T>(&mut self, key: &'static str, entry: usize, value: Spanned<T>) -> T {
        self.spans.insert((key, entry), value.span());
        value.into_inner()
    }

    /// Takes a path, which is relative to `directory`.
    fn path(
        &mut self,
        key: &'static str,
        value: Option<Spanned<String>>,
        directory: &Path,
    ) -> Option<PathBuf> {
        Some(directory.join(self.take(key, 0, value?)))
    }

    /// Takes the URL of an HTTP service.
    fn url(&mut self, key: &'static str, value: Spanned<String>) -> anyhow::Result<String> {
        let url = self.take(key, 0, value);
        let rest = url.strip_prefix("https://").or(url.strip_prefix("http://"));
        if rest.is_none_or(|rest| rest.is_empty() || rest.contains(char::is_whitespace)) {
            let problem = format!("{url:?} is not a URL that begins with https:// or http://");
            return Err(self.wrong(key, 0, &problem));
        }
        Ok(url)
    }

    /// An error about a value; one that is not in the file has no line.
    fn wrong(&self, key: &'static str, entry: usize, problem: &str) -> anyhow::Error {
        let Some(span) = self.spans.get(&(key, entry)) else {
            return anyhow::anyhow!("{key}: {problem}");
        };
        let before = self.text.get(..span.start).unwrap_or(self.text);
        let line = before.matches('\n').count() + 1;
        anyhow::anyhow!("line {line}: {key}: {problem}")
    }
}

/// Reads and checks the file at `path`.
pub(crate) fn read(path: &Path) -> anyhow::Result<NodeFile> {
    read_as(path, |_| {})
}

/// As [`read`], but it runs no program that the file names, so its location may be wrong.
pub(crate) fn read_without_snitch(path: &Path) -> anyhow::Result<NodeFile> {
    read_as(path, |file| file.location.forget_command())
}

fn read_as(path: &Path, edit: fn(&mut File)) -> anyhow::Result<NodeFile> {
    // UTF-16 is not decoded, since the server hook and the Ansible modules read this file too.
    let text = match std::fs::read_to_string(path) {
        Err(error) if error.kind() == std::io::ErrorKind::InvalidData => anyhow::bail!(
            "{}: is not UTF-8: save it as UTF-8, or convert UTF-16 with `iconv -f UTF-16 -t UTF-8`",
            path.display()
        ),
        text => text.with_context(|| format!("{}: cannot be read", path.display()))?,
    };
    let absolute = std::path::absolute(path)?;
    let directory = absolute.parent().unwrap_or(&absolute);
    parse_as(&text, directory, edit).with_context(|| format!("{}", path.display()))
}

#[cfg(test)]
fn parse(text: &str) -> anyhow::Result<NodeFile> {
    parse_in(text, Path::new("/"))
}

/// `directory` holds the file: the paths of snitches are relative to it.
pub(crate) fn parse_in(text: &str, directory: &Path) -> anyhow::Result<NodeFile> {
    parse_as(text, directory, |_| {})
}

fn parse_as(text: &str, directory: &Path, edit: fn(&mut File)) -> anyhow::Result<NodeFile> {
    let mut file = File::parse(text).map_err(|error| syntax_error(text, error))?;
    edit(&mut file);
    let mut places = Places {
        text,
        spans: BTreeMap::new(),
    };
    let data_directory = data_directory(&mut places, file.data_directory)?;
    let advertise = file.advertise.unwrap_or_else(|| file.listen.clone());
    let listen = places.take("listen", 0, file.listen);
    let advertise = places.take("advertise", 0, advertise);
    let name = places.take("name", 0, file.name);
    let subject = Subject {
        name: &name,
        address: &advertise,
    };
    let location = location::resolve(&mut places, file.location, subject, directory)?;
    let (pools, pool_flash) = pools::resolve(&mut places, file.pool)?;
    let node = NodeConfig {
        name,
        advertise,
        listen,
        seeds: seeds(&mut places, file.seeds),
        roles: roles(&mut places, file.roles),
        location,
        pools,
        iscsi: match file.iscsi {
            Some(table) => Some(iscsi(&mut places, table)?),
            None => None,
        },
        nbd: file.nbd.map(|table| nbd(&mut places, table)).transpose()?,
        shards: file
            .shards
            .map_or(SHARDS, |shards| places.take("shards", 0, shards)),
        timing: timing(&mut places, file.timing),
        #[cfg(not(feature = "testing"))]
        scale: StoreScale::Server,
        #[cfg(feature = "testing")]
        scale: file
            .test
            .as_ref()
            .map_or(StoreScale::Server, TestSection::scale),
        versions: VersionRange::SPOKEN,
    };
    let mut options = checked_options(&mut places, &node, pool_flash, file.nfs)?;
    let performance = tuning::resolve(&mut places, file.memory, file.tuning)?;
    let home = (&node, &*data_directory);
    options.client_cache = cache::resolve(&mut places, file.cache, home, performance)?;
    let keeper = (node.roles, &*data_directory);
    let tls = tls::resolve(&mut places, file.tls, &data_directory, directory)?;
    let read = NodeFile {
        options,
        kms: kms::resolve(&mut places, file.kms, keeper, directory)?,
        tls: tls.clone().filter(|tls| tls.mode != TlsMode::Off),
        tls_table: tls,
        tls_problem: toml::from_str::<Exposure>(text)?.problem(),
        api: file
            .api
            .map(|table| api::resolve(&mut places, table, directory))
            .transpose()?,
        gateways: gateways::resolve(&mut places, (file.s3, file.swift), &node, directory)?,
        access_log: access_log::resolve(&mut places, file.access_log, &data_directory)?,
        data_directory: data_directory.into(),
        disk_metrics: file.disk_metrics.unwrap_or(true),
        performance,
        node,
        #[cfg(feature = "testing")]
        test: file.test,
    };
    let read = nvme::resolve(&mut places, file.nvme, read)?;
    pair::resolve(&mut places, file.pair, read, directory)
}

/// Points out a code fence that was pasted with the text.
fn syntax_error(text: &str, error: toml::de::Error) -> anyhow::Error {
    match crate::text_file::fence_hint(text) {
        Some(hint) => anyhow::Error::new(error).context(hint),
        None => error.into(),
    }
}

/// Checks `node`, and the options that depend on it.
fn checked_options(
    places: &mut Places<'_>,
    node: &NodeConfig,
    pool_flash: Vec<PoolFlash>,
    nfs: Option<nfs::NfsTable>,
) -> anyhow::Result<NodeOptions> {
    let flash = |(position, pool): (usize, &PoolFlash)| pool.check(node, position);
    node.check()
        .and_then(|()| pool_flash.iter().enumerate().try_for_each(flash))
        .map_err(|error| places.wrong(error.key, error.entry, &error.problem))?;
    let mut options = NodeOptions::default();
    options.pool_flash = pool_flash;
    options.nfs = (nfs.map(|table| nfs::resolve(places, table, node))).transpose()?;
    Ok(options)
}

fn data_directory(places: &mut Places<'_>, value: Spanned<String>) -> anyhow::Result<String> {
    let directory = places.take("data_directory", 0, value);
    if directory.trim().is_empty() {
        let problem = "it needs a name, such as \"/var/lib/hedgerow\"";
        return Err(places.wrong("data_directory", 0, problem));
    }
    Ok(directory)
}

fn timing(places: &mut Places<'_>, table: Option<Timing>) -> GroupTiming {
    table.map_or_else(GroupTiming::default, |timing| {
        let mut period = |key, value| Duration::from_millis(places.take(key, 0, value));
        GroupTiming {
            heartbeat: period("timing.heartbeat_ms", timing.heartbeat_ms),
            election: period("timing.election_ms", timing.election_ms),
        }
    })
}

fn seeds(places: &mut Places<'_>, list: Spanned<Vec<Spanned<String>>>) -> Vec<String> {
    // The list's own place stands for the first seed, in case there is none.
    let list = places.take("seeds", 0, list).into_iter().enumerate();
    list.map(|(position, seed)| places.take("seeds", position, seed))
        .collect()
}

fn roles(places: &mut Places<'_>, list: Option<Spanned<Vec<Role>>>) -> Roles {
    let Some(list) = list else { return Roles::ALL };
    let list = places.take("roles", 0, list);
    list.iter().fold(Roles::default(), |roles, role| {
        roles.with(match role {
            Role::Pages => Roles::PAGES,
            Role::Hblock => Roles::HBLOCK,
            Role::Proxy => Roles::PROXY,
        })
    })
}

fn iscsi(places: &mut Places<'_>, table: Iscsi) -> anyhow::Result<IscsiConfig> {
    const USER: &str = "iscsi.chap_user";
    const SECRET: &str = "iscsi.chap_secret";
    let listen = places.take("iscsi.listen", 0, table.listen);
    let exports = exports(places, "iscsi.exports", table.exports)?;
    let advertise = table
        .advertise
        .map(|address| places.take("iscsi.advertise", 0, address));
    let user = table.chap_user.map(|user| places.take(USER, 0, user));
    let secret = table
        .chap_secret
        .map(|secret| places.take(SECRET, 0, secret));
    let chap = match (user, secret) {
        (None, None) => None,
        (Some(user), Some(_)) if user.is_empty() => {
            return Err(places.wrong(USER, 0, "it needs a name"));
        }
        (Some(user), Some(secret)) if secret.len() >= 12 => Some((user, secret)),
        (Some(_), Some(_)) => {
            let problem = "at least 12 characters (RFC 7143 12.1.3)";
            return Err(places.wrong(SECRET, 0, problem));
        }
        (Some(_), None) => return Err(places.wrong(USER, 0, "chap_secret belongs to it")),
        (None, Some(_)) => return Err(places.wrong(SECRET, 0, "chap_user belongs to it")),
    };
    Ok(IscsiConfig {
        listen,
        exports,
        chap,
        advertise,
    })
}

fn nbd(places: &mut Places<'_>, table: Nbd) -> anyhow::Result<NbdConfig> {
    let mut address = |key, value| with_port(places.take(key, 0, value), NbdConfig::DEFAULT_PORT);
    Ok(NbdConfig {
        listen: address("nbd.listen", table.listen),
        advertise: table.advertise.map(|value| address("nbd.advertise", value)),
        exports: exports(places, "nbd.exports", table.exports)?,
    })
}

/// Adds `port` to a bare host. Anything else is returned as it is, to be checked later.
pub(crate) fn with_port(address: String, port: u16) -> String {
    let completed = format!("{address}:{port}");
    // A bare number is a mistyped port, although resolvers take it for an IPv4 address.
    let is_number = address.bytes().all(|byte| byte.is_ascii_digit());
    match check_address(&completed, false) {
        Ok(()) if !is_number => completed,
        _ => address,
    }
}

fn exports(
    places: &mut Places<'_>,
    key: &'static str,
    list: Option<Spanned<ExportList>>,
) -> anyhow::Result<Exports> {
    let Some(list) = list else {
        return Ok(Exports::All);
    };
    match places.take(key, 0, list) {
        ExportList::Word(word) if word == "all" => Ok(Exports::All),
        ExportList::Word(word) => {
            let problem = format!("{word:?}: write \"all\" or a list of disk names");
            Err(places.wrong(key, 0, &problem))
        }
        ExportList::Names(names) => {
            let names = names.into_iter().enumerate();
            let names = names.map(|(entry, name)| places.take(key, entry, name));
            Ok(Exports::Names(names.collect()))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EXAMPLE: &str = include_str!("../../docs/operations/node.example.toml");

    #[test]
    fn the_documented_example_is_accepted() {
        let file = parse(EXAMPLE).unwrap();
        assert_eq!(file.node.pools.len(), 1);
        assert_eq!(file.node.seeds.len(), 3);
        assert_eq!(file.tls.unwrap().mode, TlsMode::Required);
    }

    /// In every table, however deep.
    #[test]
    fn an_unknown_key_is_named_with_its_line() {
        let sound = format!("{EXAMPLE}\n[timing]\nheartbeat_ms = 300\nelection_ms = 1200\n");
        assert!(parse(&sound).is_ok());
        for line in [
            "name = \"node-1\"",
            "rack = \"rack-1\"",
            "directory = \"pool-0\"",
            "listen = \"10.0.0.1:3260\"",
            "heartbeat_ms = 300",
        ] {
            let number = sound[..sound.find(line).unwrap()].lines().count() + 1;
            let text = sound.replacen(line, &format!("speed = 3\n{line}"), 1);
            let error = format!("{:#}", parse(&text).unwrap_err());
            assert!(error.contains("unknown field `speed`"), "{line}: {error}");
            let place = format!("line {number},");
            assert!(error.contains(&place), "{line}: {place} in {error}");
        }
        let table = sound.replacen("[timing]", "[[pools]]\n[timing]", 1);
        let error = format!("{:#}", parse(&table).unwrap_err());
        assert!(error.contains("unknown field `pools`"), "{error}");
    }

    /// The example with one line replaced is refused, naming that line, `key` and the problem.
    #[track_caller]
    fn refused(line: &str, by: &str, key: &str, problem: &str) {
        assert!(EXAMPLE.contains(line), "{line}");
        let number = EXAMPLE[..EXAMPLE.find(line).unwrap()].lines().count() + 1;
        let error = format!("{:#}", parse(&EXAMPLE.replacen(line, by, 1)).unwrap_err());
        let place = format!("line {number}: {key}: ");
        assert!(error.contains(&place), "{place} in {error}");
        assert!(error.contains(problem), "{problem} in {error}");
    }

    #[test]
    fn every_wrong_value_is_named_with_its_key_and_line() {
        refused("name = \"node-1\"", "name = \"\"", "name", "64 characters");
        let listen = "listen = \"10.0.0.1:7100\"";
        refused(listen, "listen = \"nonsense\"", "listen", "HOST:PORT");
        let advertise = "# advertise = \"10.0.0.1:7100\"";
        refused(advertise, "advertise = \"a:0\"", "advertise", "port 0");
        let seeds = "seeds = [\"10.0.0.1:7100\", \"10.0.0.2:7100\", \"10.0.0.3:7100\"]";
        refused(seeds, "seeds = []", "seeds", "first nodes");
        refused(seeds, "seeds = [\"a:1\", \"a:1\"]", "seeds", "twice");
        refused(seeds, "seeds = [\"a:1\", \"b\"]", "seeds", "HOST:PORT");
        let roles = "roles = [\"pages\", \"hblock\", \"proxy\"]";
        refused(roles, "roles = []", "roles", "at least one");
        refused("shards = 4", "shards = 3", "shards", "power of two");
        let capacity = "capacity = \"100GiB\"";
        refused(
            capacity,
            "capacity = \"5 bananas\"",
            "pool.capacity",
            "bananas",
        );
        let exports = "exports = \"all\"";
        refused(
            exports,
            "exports = \"some\"",
            "iscsi.exports",
            "list of disk names",
        );
        let user = "# chap_user = \"initiator\"";
        refused(user, "chap_user = \"i\"", "iscsi.chap_user", "chap_secret");
        let secret = "# chap_secret = \"at least 12 characters\"";
        refused(
            secret,
            "chap_secret = \"long enough secret\"",
            "iscsi.chap_secret",
            "chap_user",
        );
        let rack = "rack = \"rack-1\"";
        let fqdn = "fqdn = \"a.b.c.d\"";
        refused(rack, fqdn, "location.fqdn", "either fqdn");
        let location = "[location]";
        let timing = "[timing]\nheartbeat_ms = 300\nelection_ms = 500\n[location]";
        let error = format!(
            "{:#}",
            parse(&EXAMPLE.replace(location, timing)).unwrap_err()
        );
        assert!(error.contains("timing.election_ms: an election"), "{error}");
        let second = "[iscsi]\n";
        let pool = "[[pool]]\ndirectory = \"pool-0\"\ncapacity = \"1GiB\"\n[iscsi]\n";
        let error = format!("{:#}", parse(&EXAMPLE.replace(second, pool)).unwrap_err());
        assert!(
            error.contains("pool.directory: \"pool-0\" is listed twice"),
            "{error}"
        );
    }

    #[test]
    fn what_would_fail_or_mislead_later_is_named_with_its_key_and_line() {
        let data = "data_directory = \"/var/lib/hedgerow\"";
        refused(data, "data_directory = \"\"", "data_directory", "a name");
        let capacity = "capacity = \"100GiB\"";
        refused(capacity, "capacity = \"0\"", "pool.capacity", "no room");
        let directory = "directory = \"pool-0\"";
        for bad in ["../x", "/pool-0", ""] {
            let by = format!("directory = {bad:?}");
            let problem = if bad.is_empty() { "a name" } else { "below" };
            refused(directory, &by, "pool.directory", problem);
        }
        let rack = "rack = \"rack-1\"";
        refused(rack, "rack = \"\"", "location.rack", "64 characters");
        let centre = "data_centre = \"dc-1\"";
        let by = "data_centre = \"\"";
        refused(centre, by, "location.data_centre", "64 characters");
        let both = "data_centre = \"dc-1\"\nrack = \"rack-1\"";
        for name in ["localhost", "node-1.rack-1", ""] {
            let by = format!("fqdn = {name:?}");
            refused(both, &by, "location.fqdn", "node.rack.data-centre");
        }
        let exports = "exports = \"all\"";
        let by = "exports = [\"a\", \"B b\"]";
        refused(exports, by, "iscsi.exports", "\"B b\"");
        refused(
            exports,
            "exports = [\"a\", \"a\"]",
            "iscsi.exports",
            "twice",
        );
        let both = "# chap_user = \"initiator\"\n# chap_secret = \"at least 12 characters\"";
        let by = "chap_user = \"\"\nchap_secret = \"at least 12 characters\"";
        refused(both, by, "iscsi.chap_user", "a name");
    }

    /// Each name of a list that goes over several lines has a line of its own.
    #[test]
    fn a_wrong_name_in_a_list_is_named_with_its_own_line() {
        let exports = "exports = \"all\"";
        let number = EXAMPLE[..EXAMPLE.find(exports).unwrap()].lines().count() + 1;
        let list = "exports = [\n  \"a\",\n  \"b/c\",\n]";
        let error = parse(&EXAMPLE.replacen(exports, list, 1)).unwrap_err();
        let place = format!("line {}: iscsi.exports: ", number + 2);
        assert!(format!("{error:#}").contains(&place), "{error:#}");
        let list = "exports = [\n  \"a\",\n  \"b\",\n]";
        let file = parse(&EXAMPLE.replacen(exports, list, 1)).unwrap();
        let names = Exports::Names(vec!["a".into(), "b".into()]);
        assert_eq!(file.node.iscsi.unwrap().exports, names);
    }

    #[test]
    fn nbd_has_a_default_port_and_its_errors_name_their_line() {
        let nbd =
            |table: &str| parse(&format!("{EXAMPLE}[nbd]\n{table}")).map(|file| file.node.nbd);
        assert_eq!(parse(EXAMPLE).unwrap().node.nbd, None);
        let expected = NbdConfig {
            listen: "[::]:10809".into(),
            exports: Exports::Names(vec!["a".into()]),
            advertise: Some("nat.example.org:20809".into()),
        };
        let table = "listen = '[::]'\nexports = ['a']\nadvertise = 'nat.example.org:20809'";
        assert_eq!(nbd(table).unwrap(), Some(expected));
        for (table, problem) in [
            ("listen = '10809'", "nbd.listen: \"10809\" is not HOST:PORT"),
            (
                "advertise = '0.0.0.0'\nlisten = 'a'",
                "nbd.advertise: clients cannot",
            ),
            ("exports = ['A']\nlisten = 'a'", "nbd.exports: "),
        ] {
            let error = format!("{:#}", nbd(table).unwrap_err());
            let expected = format!("line {}: {problem}", EXAMPLE.lines().count() + 2);
            assert!(error.contains(&expected), "{expected} in {error}");
        }
        let exports = "exports = \"all\"";
        refused(exports, "advertise = 'a'", "iscsi.advertise", "HOST:PORT");
    }

    #[test]
    fn a_wrong_type_is_named_with_its_line() {
        let wrong = EXAMPLE.replace("shards = 4", "shards = \"four\"");
        let number = EXAMPLE[..EXAMPLE.find("shards = 4").unwrap()]
            .lines()
            .count()
            + 1;
        let error = format!("{:#}", parse(&wrong).unwrap_err());
        assert!(error.contains(&format!("line {number}")), "{error}");
    }

    #[test]
    fn a_pasted_code_fence_is_explained() {
        let error = parse("```toml\nname = \"n\"\n```\n")
            .unwrap_err()
            .to_string();
        assert!(
            error.starts_with("line 1 is a Markdown code fence"),
            "{error}"
        );
    }

    #[test]
    fn a_file_in_utf16_is_refused_with_the_cure() {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        std::io::Write::write_all(&mut file, b"\xff\xfe#\0\n\0").unwrap();
        let error = read(file.path()).unwrap_err().to_string();
        assert!(error.contains("save it as UTF-8"), "{error}");
    }
}
