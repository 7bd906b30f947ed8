//! `hedgerow dev`: a three-node cluster in one process, with real TCP between the nodes and real
//! files, one disk exported over iSCSI, NVMe/TCP and NBD, NFS, S3 and Swift, and the API with the
//! web UI.
//!
//! The addresses are chosen at the first start and kept in `dev.toml`, so that the nodes find each
//! other, and the initiators the disk, at every later start.

mod access;
mod address;
mod admin;
mod announcement;
mod cache;
mod drive;
mod files;
mod objects;
mod web;

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail};
use clap::Args;
use futures_util::future::LocalBoxFuture;
use hedgerow_env::{DiskError, Env, parse_disk_size};
use hedgerow_kms::{KeyFile, Provider};
use hedgerow_net::VersionRange;
use hedgerow_node::{
    Exports, GroupTiming, IscsiConfig, NbdConfig, NfsConfig, Node, NodeConfig, NvmeConfig,
    PoolConfig, StoreScale,
};
use hedgerow_protocol::{AdminReply, AdminRequest, Location, Policy, Residence, Roles};
use serde::{Deserialize, Serialize};

use self::address::{Address, NBD, NFS, NVME, port};
use self::announcement::announcement;
use self::objects::{Gateway, Key};
use crate::config_file::{default_discovery, performance_within};
use crate::node_command::stop_signal;
use crate::production::{Logging, Performance, production_env};
use crate::{gateway, out, progress};

/// Every initiator takes blocks of this size; some trip over larger ones.
const BLOCK_SIZE: u32 = 512;
/// How many nodes `dev` starts.
const NODES: usize = 3;
/// Capacity of each node's pool, unless its share of the file system is smaller.
const POOL_BYTES: u64 = 100 << 30;
/// The disk must be there within this time, or something is wrong.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// The one disk.
const DISK: &str = "demo";
/// For a server whose usual address is taken.
const ANY_FREE_PORT: &str = "127.0.0.1:0";

/// `hedgerow dev`
#[derive(Args, Debug)]
pub(crate) struct DevOptions {
    /// Where the nodes keep their data [default: hedgerow/dev in the user's data directory]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Where the iSCSI portal listens [default: as the last time; at first
    /// 127.0.0.1:3260, or a free port if that is taken]
    #[arg(long, value_name = "ADDR:PORT")]
    iscsi: Option<String>,
    /// Where the NBD server listens [default: as the last time; at first
    /// 127.0.0.1:10809; a free port if that is taken]
    #[arg(long, value_name = "ADDR:PORT")]
    nbd: Option<String>,
    /// Where the NVMe/TCP gateway listens [default: as the last time; at first
    /// 127.0.0.1:4420; a free port if that is taken]
    #[arg(long, value_name = "ADDR:PORT")]
    nvme: Option<String>,
    /// Where the NFS server listens [default: as the last time; at first
    /// 127.0.0.1:2049; a free port if that is taken]
    #[arg(long, value_name = "ADDR:PORT")]
    nfs: Option<String>,
    /// Also run a portmapper, for NFS clients such as qemu that cannot be told a port. Port 111
    /// needs root
    #[arg(long, value_name = "ADDR:PORT", num_args = 0..=1)]
    #[arg(default_missing_value = "127.0.0.1:111")]
    portmapper: Option<String>,
    /// Where the REST API and the web UI listen [default: 127.0.0.1:7480, or a free port if that is
    /// taken]
    #[arg(long, value_name = "ADDR:PORT")]
    api: Option<String>,
    /// Where the S3 gateway listens [default: 127.0.0.1:7900, or a free port if that is taken]
    #[arg(long, value_name = "ADDR:PORT")]
    s3: Option<String>,
    /// Accept this OpenID Connect issuer's tokens for temporary S3 credentials. Its keys are
    /// discovered below the URL
    #[arg(long, value_name = "URL")]
    issuer: Option<String>,
    /// The claim `aud` that those tokens must have
    #[arg(
        long,
        value_name = "NAME",
        requires = "issuer",
        default_value = "sts.amazonaws.com"
    )]
    audience: String,
    /// Where the Swift gateway listens [default: 127.0.0.1:7980, or a free port if that is taken]
    #[arg(long, value_name = "ADDR:PORT")]
    swift: Option<String>,
    /// Size of the disk `demo`, when it is created
    #[arg(long, value_name = "SIZE", default_value = "10GiB")]
    disk_size: String,
    /// Memory limit of each of the three nodes, at least 128MiB
    #[arg(long, value_name = "SIZE", default_value = "1GiB")]
    memory: String,
    #[command(flatten)]
    cache: cache::CacheOptions,
    /// Print endpoints and errors as JSON
    #[arg(long)]
    pub(crate) json: bool,
    /// For `cargo xtask bench`: run the workloads that come on standard input
    #[arg(long, hide = true)]
    bench_proxy: bool,
}

impl DevOptions {
    /// Those of `--nbd`, `--nfs` and `--nvme`.
    fn asked_addresses(&self) -> anyhow::Result<[Option<String>; 3]> {
        let nbd = self.nbd.clone().map(|option| NBD.parse(option));
        let nfs = self.nfs.clone().map(|option| NFS.parse(option));
        let nvme = self.nvme.clone().map(|option| NVME.parse(option));
        Ok([nbd.transpose()?, nfs.transpose()?, nvme.transpose()?])
    }

    /// Those of `--api`, `--s3` and `--swift` that are given.
    fn http_addresses(&self) -> impl Iterator<Item = &str> {
        let all = [&self.api, &self.s3, &self.swift].into_iter();
        all.filter_map(Option::as_deref)
    }

    fn check_http_addresses(&self) -> anyhow::Result<()> {
        for (flag, address) in [
            ("--api", &self.api),
            ("--s3", &self.s3),
            ("--swift", &self.swift),
        ] {
            let checked = address
                .as_ref()
                .map(|address| hedgerow_node::check_address(address, true));
            checked
                .transpose()
                .map_err(|problem| anyhow::anyhow!("{flag}: {problem}"))?;
        }
        Ok(())
    }
}

/// The URL of the disk for each service, and those of the HTTP servers, by the service's name.
type Endpoints = BTreeMap<&'static str, String>;

/// What clients log in with.
struct Credentials {
    token: String,
    key: Key,
}

/// What later starts and other commands need to know.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct DevFile {
    rpc: Vec<String>,
    iscsi: String,
}

fn default_directory() -> anyhow::Result<PathBuf> {
    let data = std::env::var_os("XDG_DATA_HOME").map(PathBuf::from);
    let home = std::env::var_os("HOME").filter(|home| !home.is_empty());
    let home = || Some(PathBuf::from(home?).join(".local/share"));
    let data = data.filter(|path| path.is_absolute()).or_else(home);
    let data = data.context("neither XDG_DATA_HOME nor HOME is set: use --dir DIR")?;
    Ok(data.join("hedgerow/dev"))
}

fn dev_file(directory: &Path) -> PathBuf {
    directory.join("dev.toml")
}

/// Beside the nodes' data directories, not in one.
fn key_file(directory: &Path) -> PathBuf {
    directory.join("master.keys")
}

/// Refuses a store that has lost its key file, since a new master key would unwrap nothing. Each
/// release with an access key creates the key file first. Preview 1 has neither, and gets both.
fn check_key_file(directory: &Path) -> anyhow::Result<()> {
    let path = key_file(directory);
    let has_served =
        directory.join(objects::SECRET_FILE).exists() && directory.join(node_name(0)).exists();
    if has_served && matches!(path.try_exists(), Ok(false)) {
        bail!(
            "{} is missing, and a new key would not open this store's secrets and encrypted \
             disks: restore the file, or start a new store with another --dir",
            path.display()
        );
    }
    Ok(())
}

/// `env` with the key file, which is created if need be. Without a usable one there is no key
/// service, so that the access key can still be stored.
fn with_keys(env: &Env, directory: &Path, is_first_node: bool) -> Env {
    let file = KeyFile::new(key_file(directory));
    if is_first_node {
        let path = file.path().display();
        note(&match file.create(env).and_then(|_| file.names()) {
            Ok(_) => format!("the master keys of encrypted disks are in {path}"),
            Err(error) => format!("encrypted disks cannot be used: {error}"),
        });
    }
    if file.names().is_err() {
        return env.clone();
    }
    env.with_key_service(Provider::File(file).into_service(env))
}

/// The RPC addresses of the development cluster in `directory` (or the default one).
pub(crate) fn addresses(directory: Option<&Path>) -> anyhow::Result<Vec<String>> {
    let directory = match directory {
        Some(directory) => directory.to_path_buf(),
        None => default_directory()?,
    };
    let path = dev_file(&directory);
    let file = read_file(&path)?.with_context(|| {
        format!(
            "{} is not there: start `hedgerow dev`, or name a node with --connect",
            path.display()
        )
    })?;
    Ok(file.rpc)
}

fn read_file(path: &Path) -> anyhow::Result<Option<DevFile>> {
    match std::fs::read_to_string(path) {
        Ok(text) => {
            let file: DevFile =
                toml::from_str(&text).with_context(|| path.display().to_string())?;
            if file.rpc.len() != NODES {
                bail!("{}: rpc: {NODES} addresses are expected", path.display());
            }
            Ok(Some(file))
        }
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error).with_context(|| path.display().to_string()),
    }
}

/// Where the cluster below a directory listens.
struct Prepared {
    file: DevFile,
    /// Another portal than the last time: to be kept once the disk is exported there.
    moved: bool,
}

/// Reads the file, or makes it with free ports. What cannot be right is refused before anything is
/// written.
fn prepare(directory: &Path, iscsi: Option<&str>) -> anyhow::Result<Prepared> {
    check_key_file(directory)?;
    let path = dev_file(directory);
    let known = read_file(&path)?;
    let new = known.is_none();
    let mut file = match known {
        Some(file) => file,
        None => DevFile {
            rpc: free_addresses()?,
            iscsi: default_portal(),
        },
    };
    let moved = iscsi.is_some_and(|iscsi| iscsi != file.iscsi);
    if let Some(iscsi) = iscsi {
        hedgerow_node::check_address(iscsi, true)
            .map_err(|problem| anyhow::anyhow!("--iscsi: {problem}"))?;
        file.iscsi = iscsi.to_owned();
    }
    for number in 0..NODES {
        node_config(&file, number).check().with_context(|| {
            let remedy = "correct it, or remove it if the directory holds no data";
            format!("{}: {remedy}", path.display())
        })?;
    }
    if new {
        // Before the nodes' data is: nobody would find it again.
        hedgerow_disk::os::create_root(directory)
            .with_context(|| format!("{}: cannot be created", directory.display()))?;
        keep(directory, &file)?;
    }
    let moved = moved && !new;
    Ok(Prepared { file, moved })
}

fn keep(directory: &Path, file: &DevFile) -> anyhow::Result<()> {
    write_durably(&dev_file(directory), &toml_text(file))
}

/// Starts the nodes, in order.
async fn start_nodes(
    directory: &Path,
    file: &DevFile,
    (nbd, nfs, nvme): (&str, &NfsConfig, &NvmeConfig),
    (performance, cache): (Performance, &cache::CacheOptions),
    logging: Logging,
) -> anyhow::Result<Vec<Node>> {
    let mut nodes = Vec::new();
    for number in 0..NODES {
        let mut config = node_config(file, number);
        config.nbd = (number == 0).then(|| NbdConfig {
            listen: nbd.to_owned(),
            exports: Exports::All,
            advertise: None,
        });
        let env = match production_env(
            &config.name,
            &directory.join(&config.name),
            logging,
            performance,
        ) {
            Ok(env) => env,
            Err(error) if error.downcast_ref::<DiskError>().is_some_and(is_locked) => {
                bail!(
                    "{error:#}\nIs another `hedgerow dev` running on {}?",
                    directory.display()
                )
            }
            Err(error) => return Err(error),
        };
        let is_taken = |error: std::io::Error| error.kind() == std::io::ErrorKind::AddrInUse;
        if number == 0 && TcpListener::bind(&file.iscsi).is_err_and(is_taken) {
            let portal = &file.iscsi;
            note(&format!("{portal} is in use: choose another with --iscsi"));
        }
        crate::production::log_erasure_kernel(&env);
        let env = env.with_disk(Arc::new(drive::DriveShare(env.disk_handle())));
        let env = with_keys(&env, directory, number == 0);
        let total_bytes = env.disk().total_bytes(&config.pools[0].directory).await;
        let config = fitted(config, total_bytes.ok().flatten());
        let mut options = hedgerow_node::NodeOptions::default();
        options.client_cache = Some(cache.of(directory, &config.name, performance));
        options.nfs = (number == 0).then(|| nfs.clone());
        options.nvme = (number == 0).then(|| nvme.clone());
        let node = Node::start_with(env, config, options).await?;
        crate::tls::report(&node, None, &node.rpc_address());
        gateway::install_webhooks(&node);
        nodes.push(node);
    }
    Ok(nodes)
}

/// Caps the pool at its share of the file system, above which a node warns. On a file system too
/// small for any pool the node is left to report that.
fn fitted(config: NodeConfig, total_bytes: Option<u64>) -> NodeConfig {
    let mut capped = config.clone();
    capped.pools[0].capacity_bytes = POOL_BYTES.min(total_bytes.unwrap_or(POOL_BYTES));
    if capped.check().is_ok() {
        capped
    } else {
        config
    }
}

fn is_locked(error: &DiskError) -> bool {
    matches!(error, DiskError::Locked { .. })
}

/// The nodes' data is durable at once; without these addresses nobody would find it again.
fn write_durably(path: &Path, text: &str) -> anyhow::Result<()> {
    Ok(hedgerow_pki::replace_file(
        path,
        text,
        hedgerow_pki::MODE_SECRET,
    )?)
}

fn toml_text(file: &DevFile) -> String {
    let rpc: Vec<String> = file
        .rpc
        .iter()
        .map(|address| format!("{address:?}"))
        .collect();
    format!(
        "# Written by `hedgerow dev`.\nrpc = [{}]\niscsi = {:?}\n",
        rpc.join(", "),
        file.iscsi
    )
}

/// Addresses that are free now; held together, so that they differ.
fn free_addresses() -> anyhow::Result<Vec<String>> {
    let mut held = Vec::new();
    for _ in 0..NODES {
        held.push(TcpListener::bind("127.0.0.1:0").context("no free port on loopback")?);
    }
    held.iter()
        .map(|listener| Ok(listener.local_addr()?.to_string()))
        .collect()
}

fn default_portal() -> String {
    let usual = "127.0.0.1:3260";
    if TcpListener::bind(usual).is_ok() {
        return usual.to_owned();
    }
    let free = TcpListener::bind("127.0.0.1:0").and_then(|listener| listener.local_addr());
    free.map_or_else(|_| usual.to_owned(), |address| address.to_string())
}

fn node_name(number: usize) -> String {
    format!("node-{}", number + 1)
}

fn node_config(file: &DevFile, number: usize) -> NodeConfig {
    NodeConfig {
        name: node_name(number),
        listen: file.rpc[number].clone(),
        advertise: file.rpc[number].clone(),
        seeds: file.rpc.clone(),
        roles: Roles::ALL,
        location: Location {
            data_centre: "dc-1".into(),
            rack: format!("rack-{}", number + 1),
        },
        pools: vec![PoolConfig {
            directory: "pool-0".into(),
            residence: Residence::Hdd,
            capacity_bytes: POOL_BYTES,
        }],
        iscsi: (number == 0).then(|| IscsiConfig {
            listen: file.iscsi.clone(),
            exports: Exports::All,
            chap: None,
            advertise: None,
        }),
        nbd: None,
        shards: 2,
        timing: GroupTiming::default(),
        scale: StoreScale::Workstation,
        versions: VersionRange::SPOKEN,
    }
}

/// Runs `hedgerow dev` until Ctrl-C or SIGTERM.
#[inline(never)]
pub(crate) fn run(
    options: DevOptions,
    logging: Logging,
) -> LocalBoxFuture<'static, anyhow::Result<()>> {
    Box::pin(async move {
        let size = parse_disk_size(&options.disk_size, BLOCK_SIZE)
            .map_err(|error| anyhow::anyhow!("--disk-size: {error}"))?;
        if size.0 == 0 || !size.0.is_multiple_of(u64::from(BLOCK_SIZE)) {
            bail!("--disk-size: more than 0, and a multiple of {BLOCK_SIZE} bytes");
        }
        let performance = performance_within(&options.memory)
            .map_err(|problem| anyhow::anyhow!("--memory: {problem}"))?;
        let directory = match &options.dir {
            Some(directory) => std::path::absolute(directory)?,
            None => default_directory()?,
        };
        let asked = options.asked_addresses()?;
        let portmapper = files::portmapper(options.portmapper.clone())?;
        options.check_http_addresses()?;
        let Prepared { file, moved } = prepare(&directory, options.iscsi.as_deref())?;
        let others = Vec::from_iter(options.http_addresses().chain([&*file.iscsi]));
        let addresses = choose_addresses(&directory, asked, &others)?;
        let [nbd, nfs, _] = addresses.each_ref().map(|address| &*address.listen);
        let nvme = nvme_config(&addresses, &others);
        let servers = (nbd, &files::config(nfs, portmapper), &nvme);
        let nodes = tokio::select! {
            biased;
            nodes = start_nodes(
                &directory, &file, servers, (performance, &options.cache), logging
            ) => nodes?,
            () = stop_signal() => return Ok(()),
        };
        let first = &nodes[0];
        let mut gateways = objects::gateways(&directory);
        let serving = async {
            let disks = (size.0, &[&*file.iscsi, nbd, nfs, &*nvme.listen][..]);
            let (_api, endpoints, credentials) =
                serve(&nodes, &options, disks, &directory, &mut gateways).await?;
            if moved {
                keep(&directory, &file)?;
            }
            for address in &addresses {
                address.save(&directory, &first.endpoints()[address.service.name])?;
            }
            out::offer(&announcement(
                &endpoints,
                &credentials,
                &directory,
                options.json,
            ));
            if options.bench_proxy {
                return crate::bench_proxy::serve(first, DISK).await;
            }
            std::future::pending().await
        };
        tokio::select! {
            biased;
            served = serving => served?,
            () = stop_signal() => {}
        }
        note("stopping");
        gateways.stop().await;
        for node in &nodes {
            node.shutdown().await;
        }
        Ok(())
    })
}

/// Where NBD, NFS and NVMe/TCP are to listen, beside the listeners at `others`. Says so if that is
/// not where they did the last time.
fn choose_addresses(
    directory: &Path,
    [nbd, nfs, nvme]: [Option<String>; 3],
    others: &[&str],
) -> anyhow::Result<[Address; 3]> {
    let mut reserved = others.to_vec();
    reserved.extend([&nfs, &nvme].into_iter().filter_map(Option::as_deref));
    let nbd = Address::choose(NBD, directory, nbd, &reserved)?;
    reserved.push(&nbd.listen);
    let nfs = Address::choose(NFS, directory, nfs.clone(), &reserved)?;
    reserved.push(&nfs.listen);
    let nvme = Address::choose(NVME, directory, nvme.clone(), &reserved)?;
    let below = directory.display();
    note(&format!("starting {NODES} nodes below {below}"));
    for address in [&nbd, &nfs, &nvme] {
        if let Some(taken) = &address.taken {
            let name = address.service.name.to_uppercase();
            note(&format!(
                "{taken} is in use: {name} gets a free port this time"
            ));
        }
    }
    Ok([nbd, nfs, nvme])
}

/// The gateway leaves the discovery port to any other listener of `dev` that is to have it.
fn nvme_config([nbd, nfs, nvme]: &[Address; 3], others: &[&str]) -> NvmeConfig {
    let all = [others, &[&*nbd.listen, &*nfs.listen]].concat();
    let mut config = NvmeConfig::new(&nvme.listen);
    config.discovery_listen = default_discovery(&nvme.listen)
        .filter(|own| all.iter().all(|other| port(other) != port(own)));
    config
}

/// Starts the HTTP servers and waits for the cluster. Addresses that were asked for are taken
/// first, so that no default takes one of them.
async fn serve(
    nodes: &[Node],
    options: &DevOptions,
    disks: (u64, &[&str]),
    directory: &Path,
    gateways: &mut gateway::Gateways,
) -> anyhow::Result<(hedgerow_api::Server, Endpoints, Credentials)> {
    let first = &nodes[0];
    let asked = [(Gateway::S3, &options.s3), (Gateway::Swift, &options.swift)];
    for (gateway, address) in asked {
        if let Some(address) = address {
            gateway
                .serve_at((first, gateways), address, options)
                .await?;
        }
    }
    let api = web::serve(first, options.api.as_deref()).await?;
    let (mut endpoints, credentials) = make_ready(nodes, disks, directory).await?;
    for (gateway, address) in asked {
        if address.is_none() {
            gateway.serve((first, gateways), options).await?;
        }
    }
    let nfs = first.endpoints().remove("nfs");
    endpoints.insert("nfs", nfs.context("the NFS server does not listen")?);
    endpoints.insert("api", api.url());
    endpoints.extend(gateways.endpoints());
    Ok((api, endpoints, credentials))
}

/// Waits for the cluster, and returns the disk's URLs and the credentials. `gateways` are the
/// addresses at which hosts are served.
async fn make_ready(
    nodes: &[Node],
    (size_bytes, gateways): (u64, &[&str]),
    directory: &Path,
) -> anyhow::Result<(Endpoints, Credentials)> {
    for (number, node) in nodes.iter().enumerate() {
        crate::api::start_background_work(node, &node_name(number));
        crate::doctor::install_inspector(node, &node_name(number), None);
        crate::pool::survey::start(node, &directory.join(node_name(number)));
    }
    let first = &nodes[0];
    let forming = || {
        first
            .waits_for()
            .unwrap_or_else(|| "making the disk".into())
    };
    let work = async {
        access::follow_addresses(first, gateways).await?;
        let endpoints = make_disk(first, size_bytes).await?;
        access::note_if_closed(first, DISK).await;
        let token = web::token(first).await?;
        let key = Key::store(first, directory).await?;
        Ok((endpoints, Credentials { token, key }))
    };
    progress::shown(first.env(), forming, work).await
}

fn note(line: &str) {
    crate::log::note(hedgerow_env::Level::Info, "", line);
}

/// Each service's URL among `urls`; `None` until iSCSI has one. The gateways share one list of
/// disks, so another service has none only if the disk's policy or access rules exclude it.
fn endpoints(urls: &[String]) -> Option<Endpoints> {
    let of = |service| {
        let scheme = format!("{service}://");
        Some((
            service,
            urls.iter().find(|url| url.starts_with(&scheme))?.clone(),
        ))
    };
    let mut all = Endpoints::from([of("iscsi")?]);
    all.extend(["nbd", "nvme"].into_iter().filter_map(of));
    Some(all)
}

/// Creates the disk if it is not there, and waits until it is exported.
async fn make_disk(node: &Node, size_bytes: u64) -> anyhow::Result<Endpoints> {
    let give_up = node.env().now() + READY_TIMEOUT;
    let nonce = node.env().random("dev-disk").bits();
    let mut last = String::from("the cluster is forming");
    while node.env().now() < give_up {
        match node
            .admin(AdminRequest::ShowDisk { name: DISK.into() })
            .await
        {
            AdminReply::Disk(disk) => {
                if node.groups().directory().shards().is_empty() {
                    "the shards are being created".clone_into(&mut last);
                } else if let Some(endpoints) = endpoints(&disk.urls) {
                    return Ok(endpoints);
                } else {
                    last = format!("{DISK} is not exported yet");
                }
            }
            AdminReply::Refused(_) => {
                let policy = Policy {
                    block_size: BLOCK_SIZE,
                    ..Policy::default()
                };
                let description = "A demo disk, made by hedgerow dev".into();
                let request =
                    AdminRequest::create_disk(nonce, DISK.into(), size_bytes, &policy, description);
                if let AdminReply::Refused(text) = node.admin(request).await {
                    bail!("disk {DISK}: {text}");
                }
            }
            AdminReply::TryAgain(text) => last = text,
            other => bail!("unexpected answer: {other:?}"),
        }
        node.env().sleep(Duration::from_millis(100)).await;
    }
    bail!("not ready after {} s: {last}", READY_TIMEOUT.as_secs())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_portal_is_kept_only_once_it_serves_and_never_when_it_cannot() {
        let temporary = tempfile::tempdir().unwrap();
        let directory = temporary.path().join("dev");
        let wrong = prepare(&directory, Some("nonsense")).err().unwrap();
        assert_eq!(
            wrong.to_string(),
            "--iscsi: \"nonsense\" is not HOST:PORT, such as \"10.0.0.1:7100\""
        );
        assert!(!directory.exists(), "nothing is written before it is right");

        let first = prepare(&directory, Some("127.0.0.1:33001")).unwrap();
        assert!(!first.moved, "a new cluster's addresses are kept at once");
        let moving = prepare(&directory, Some("127.0.0.1:33002")).unwrap();
        assert!(moving.moved);
        assert_eq!(moving.file.iscsi, "127.0.0.1:33002");
        let again = prepare(&directory, None).unwrap();
        assert_eq!(again.file.iscsi, "127.0.0.1:33001");
        assert_eq!(again.file.rpc, first.file.rpc);
    }

    #[test]
    fn a_store_that_has_lost_its_key_file_is_refused() {
        let temporary = tempfile::tempdir().unwrap();
        let directory = temporary.path();
        let write = |path: PathBuf| write_durably(&path, "text").unwrap();
        std::fs::create_dir(directory.join(node_name(0))).unwrap();
        assert!(prepare(directory, None).is_ok(), "preview 1 has no keys");

        write(directory.join(objects::SECRET_FILE));
        let refusal = prepare(directory, None).err().unwrap().to_string();
        assert!(refusal.contains("master.keys is missing"), "{refusal}");

        write(key_file(directory));
        assert!(prepare(directory, None).is_ok());
    }
}
