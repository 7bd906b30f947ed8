//! Three `hedgerow node` processes with one disk of three copies. Clients use the first node.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::Context as _;
use serde_json::{Value, json};

use super::figures::{Figures, Role, Target};
use super::fio::Disk;
use super::meter::{Client, measure};
use super::options::Scenario;
use super::process::{COMMAND_TIMEOUT, Folder, sleep, supervise, wait_for};
use super::rounds::{Plan, System};
use super::s3::{BUCKET, Gateway};
use super::workload::{Protocol, Reach, Workload};
use super::{load, qemu_img};
use crate::ci::packages::QEMU_DRIVERS;
use crate::cluster::Gateway::{Api, Iscsi, Nbd, Nfs, Nvme, S3};
use crate::cluster::{self, Node, logs, whole};
use crate::run::Background;

/// What each pool preallocates.
pub(super) const JOURNAL_BYTES: u64 = 1 << 30;
pub(super) const DISK: &str = "bench";
/// A socket's path is short, and qemu wants it absolute. Both ends run in the cluster's directory.
const BRIDGE_SOCKET: &str = "/proc/self/cwd/bridge.sock";
/// qemu's NBD server handles no more requests of one connection at a time.
const BRIDGE_DEPTH: u32 = 16;
/// Long enough to write to nearly every container of the thin disks.
const WARM_UP_S: u64 = 4;

/// A binary and its settings.
#[derive(Debug, Clone)]
pub(super) struct Build {
    pub(super) name: String,
    pub(super) role: Role,
    pub(super) binary: PathBuf,
    /// The service that its disks have.
    pub(super) with: Option<String>,
    /// A key of `[tuning]`, and its value.
    pub(super) tuning: Option<(String, Value)>,
    /// The client of the direct protocols, if any is measured. Only then do nodes serve NVMe, which a
    /// baseline may lack.
    pub(super) load_client: Option<PathBuf>,
    pub(super) nodes: usize,
}

impl Build {
    fn policy_flags(&self) -> Vec<&'static str> {
        match self.with.as_deref() {
            Some("deduplication") => vec!["--deduplication"],
            Some("encryption") => vec!["--encryption"],
            Some("aes-256-gcm") => vec!["--cipher=aes-256-gcm"],
            Some("compression") => vec!["--compression"],
            Some("silver") => vec!["--class=silver"],
            _ => Vec::new(),
        }
    }

    /// Whether it has neither a service nor a changed setting.
    pub(super) fn is_plain(&self) -> bool {
        self.with.is_none() && self.tuning.is_none()
    }

    /// Only the scenarios that need NFS or the API get them, since a baseline may lack them.
    fn plan(&self, folder: &Path, scenario: Option<Scenario>) -> cluster::Plan {
        let plan = cluster::Cluster::plan(folder).program(&self.binary);
        let mut plan = plan.nodes(self.nodes).serve(0, &[Iscsi, Nbd, S3]);
        if self.load_client.is_some() {
            plan = plan.serve(0, &[Nvme]);
        }
        if matches!(self.with.as_deref(), Some("encryption" | "aes-256-gcm")) {
            plan = plan.key_file();
        }
        plan.configure(.., |config| {
            if let Some((key, value)) = &self.tuning {
                config.set(json!({ "tuning": { key: value } }));
            }
            match scenario {
                Some(Scenario::Scale) => config.set(json!({ "shards": 1 })),
                Some(Scenario::Steady) => {
                    config.serve(&[Api]);
                    config.pools[0].keys["residence"] = json!("flash");
                }
                Some(Scenario::Files) => {
                    config.serve(&[Nfs]);
                    config.set(json!({ "nfs": { "portmapper": "off" } }));
                }
                _ => {}
            }
        })
    }
}

pub(super) struct Cluster {
    // Fields are dropped in this order: the processes end before their directory goes.
    /// `qemu-nbd`, which serves the iSCSI disk to fio. Its session also keeps the disk attached
    /// between runs, as a host would.
    bridge: Option<Background>,
    /// Keeps the wide disk attached.
    holder: Option<Background>,
    fixture: cluster::Cluster,
    pub(super) folder: Folder,
    build: Build,
    gateway: Option<Gateway>,
    /// Whether its pools are declared as flash. Its disks then ask for flash, whatever their class.
    is_flash: bool,
}

impl Cluster {
    /// Starts the nodes, each with a pool of `capacity_bytes`, without waiting for them.
    pub(super) fn start(
        parent: &Path,
        build: &Build,
        capacity_bytes: u64,
        scenario: Option<Scenario>,
    ) -> anyhow::Result<Cluster> {
        let folder = Folder::create(parent.join(build.name.replace(' ', "-")))?;
        let plan = build.plan(folder.path(), scenario);
        let mut fixture = plan.capacity(capacity_bytes).prepare()?;
        for node in &mut fixture.nodes {
            // The default level, since logging is part of what is measured.
            node.log_level = "warn";
            node.before_start = |command| supervise(without_credential(command));
        }
        let mut cluster = Cluster {
            bridge: None,
            holder: None,
            fixture,
            folder,
            build: build.clone(),
            gateway: None,
            is_flash: scenario == Some(Scenario::Steady),
        };
        cluster.start_nodes()?;
        Ok(cluster)
    }

    pub(super) fn start_nodes(&mut self) -> anyhow::Result<()> {
        self.fixture.nodes.iter_mut().try_for_each(Node::spawn)
    }

    /// Kills the last node that runs, and returns it.
    pub(super) fn kill_last_node(&mut self) -> anyhow::Result<&mut Node> {
        let node = self.fixture.nodes.iter_mut().rfind(|one| one.is_started());
        let node = node.context("no node runs")?;
        node.kill()?;
        Ok(node)
    }

    /// Kills the last node, and starts an empty one with its name and address.
    pub(super) fn replace_last_node(&mut self) -> anyhow::Result<()> {
        let node = self.kill_last_node()?;
        std::fs::remove_dir_all(&node.data_directory)?;
        node.spawn()
    }

    /// `kill -9` of all nodes at once, while the disk is attached.
    pub(super) fn kill_nodes(&mut self) -> anyhow::Result<()> {
        self.fixture.kill_all()?;
        self.bridge = None;
        Ok(())
    }

    /// Raises the capacity of each node's pool, while it serves.
    pub(super) fn grow_pools(&mut self, capacity_bytes: u64) -> anyhow::Result<()> {
        let (capacity, mut pools) = (format!("{}MiB", capacity_bytes >> 20), Vec::new());
        for node in &mut self.fixture.nodes {
            let name = node.name.clone();
            node.reconfigure(|config| {
                config.pools[0].keys["capacity"] = json!(capacity);
                pools.push((name, config.pools[0].directory.clone()));
            })?;
        }
        for (node, pool) in &pools {
            self.ask(&["pool", "add", node, pool, "--capacity", &capacity])?;
        }
        Ok(())
    }

    /// The page `/metrics` of the node that the clients use.
    pub(super) fn metrics(&self, token: &str) -> anyhow::Result<String> {
        self.fixture.metrics(0, token)
    }

    /// Whether every node has printed its `ready` line.
    pub(super) fn is_listening(&self) -> bool {
        let is_ready = |node: &Node| node.log().is_ok_and(|log| log.contains("ready node"));
        self.fixture.nodes.iter().all(is_ready)
    }

    /// Waits until all nodes are up and no copy is missing.
    pub(super) fn await_health(&mut self) -> anyhow::Result<()> {
        wait_for("a healthy cluster", COMMAND_TIMEOUT, || {
            self.daemons()?;
            sleep(Duration::from_millis(200))?;
            // A cluster that forms may refuse to answer.
            let status = self.ask(&["status"]);
            Ok(status
                .ok()
                .and_then(|status| whole(&status, self.build.nodes)))
        })
    }

    /// Waits for the cluster, creates the empty disk and attaches it.
    pub(super) fn create_disk(&mut self, bytes: u64) -> anyhow::Result<()> {
        self.await_health()?;
        // A baseline that lacks this setting closes no disk.
        drop(self.ask(&["cluster", "set", "new-disks", "open"]));
        self.create(DISK, bytes)?;
        self.attach()
    }

    fn create(&self, name: &str, bytes: u64) -> anyhow::Result<()> {
        let size = format!("{}MiB", bytes >> 20);
        let arguments = [
            vec!["disk", "create", name, &size],
            self.build.policy_flags(),
            Vec::from_iter(self.is_flash.then_some("--residence=flash")),
        ];
        self.ask(&arguments.concat()).map(drop)
    }

    /// Creates the thin disks, and has their containers placed.
    fn create_thin_disks(&mut self, plan: &Plan) -> anyhow::Result<()> {
        let reaches = Reach::THIN.into_iter().filter(|one| plan.has(*one));
        for (names, bytes) in reaches.clone().map(Reach::thin_disks) {
            names.iter().try_for_each(|name| self.create(name, bytes))?;
        }
        if plan.has(Reach::Wide) {
            let mut holder = Command::new("qemu-io");
            holder.args([
                "-f",
                "raw",
                "-c",
                "sleep 2000000000",
                &self.nbd_url_of("wide"),
            ]);
            self.holder = Some(self.folder.spawn("holder", &mut holder)?);
        }
        for reach in reaches {
            let writes = Workload::SMALL_WRITES.with(reach);
            (self.folder).run(&mut self.nbd(reach).client(writes, 0, WARM_UP_S).command)?;
        }
        Ok(())
    }

    fn nbd(&self, reach: Reach) -> Disk {
        let uri = |name: String| format!("--uri={}", self.nbd_url_of(&name));
        match reach {
            Reach::Plain | Reach::Cold => Disk::nbd(&self.nbd_url()),
            Reach::Wide => Disk::nbd(&self.nbd_url_of("wide")),
            Reach::Many | Reach::Spread => {
                Disk::new(&["--ioengine=nbd"]).several(reach.thin_disks().0.into_iter().map(uri))
            }
        }
    }

    /// The disk's URL with this scheme.
    fn url(&self, scheme: &str) -> anyhow::Result<String> {
        let list = self.ask(&["disk", "list"])?;
        let urls = list["disks"][0]["urls"].as_array().into_iter().flatten();
        let mut urls = urls.filter_map(Value::as_str);
        let url = urls.find(|url| url.starts_with(&format!("{scheme}://")));
        let url = url.with_context(|| format!("the disk has no {scheme} URL: {list}"));
        url.map(str::to_owned)
    }

    pub(super) fn attach(&mut self) -> anyhow::Result<()> {
        let mut command = Command::new("qemu-nbd");
        command.args(["--persistent", "--shared=4", "--format=raw", "--cache=none"]);
        command.args(["--socket", BRIDGE_SOCKET, "--pid-file=bridge.pid"]);
        command.arg(self.url("iscsi")?);
        // It writes this file once it serves.
        let served = self.folder.path().join("bridge.pid");
        drop(std::fs::remove_file(&served));
        let bridge = self.folder.spawn("qemu-nbd", &mut command)?;
        let bridge = self.bridge.insert(bridge);
        wait_for("qemu-nbd to log in", COMMAND_TIMEOUT, || {
            let advice = || format!("qemu cannot log in; is {QEMU_DRIVERS} installed?");
            bridge.running().with_context(advice)?;
            Ok(served.exists().then_some(()))
        })
    }

    fn load(&self, scheme: &str, plan: &Plan, workload: Workload) -> anyhow::Result<Client> {
        let program = self.build.load_client.as_ref();
        let program = program.expect("a direct protocol has its client");
        Ok(load::client(program, &self.url(scheme)?, plan, workload))
    }

    /// Creates and fills what the plan's protocols use.
    pub(super) fn prepare(&mut self, plan: &Plan) -> anyhow::Result<()> {
        self.create_disk(plan.size_bytes)?;
        if plan.has_blocks() {
            self.nbd(Reach::Plain).fill(&self.folder, plan.size_bytes)?;
            self.create_thin_disks(plan)?;
        }
        if plan.protocols.contains(&Protocol::S3) {
            let gateway = self.gateway()?;
            gateway.fill(&self.folder)?;
            self.gateway = Some(gateway);
        }
        Ok(())
    }

    /// Creates a key for S3.
    pub(super) fn gateway(&self) -> anyhow::Result<Gateway> {
        let key = self.ask(&["key", "create", "bench"])?;
        let text = |name: &str| key[name].as_str().context("`key create` printed no key");
        Ok(Gateway {
            bucket: BUCKET,
            address: self.fixture.nodes[0].endpoint(S3),
            access_key: text("id")?.to_owned(),
            secret_key: text("secret")?.to_owned(),
        })
    }

    /// Runs `workload` through NBD once over the first `bytes`. Returns bytes a second.
    pub(super) fn pass(&self, workload: Workload, bytes: u64) -> anyhow::Result<f64> {
        let outcome = Disk::nbd(&self.nbd_url()).pass(&self.folder, workload, bytes)?;
        Ok((outcome.read_bytes + outcome.written_bytes) / outcome.seconds)
    }

    pub(super) fn nbd_url(&self) -> String {
        self.nbd_url_of(DISK)
    }

    pub(super) fn nbd_url_of(&self, disk: &str) -> String {
        self.fixture.nodes[0].nbd_url(disk)
    }

    pub(super) fn nfs_address(&self, node: usize) -> String {
        self.fixture.nodes[node].endpoint(Nfs)
    }

    pub(super) fn rpc_ports(&self) -> impl Iterator<Item = u16> {
        self.fixture.nodes.iter().map(Node::rpc_port)
    }

    /// The flags of `disk create` for this build's service.
    pub(super) fn policy_flags(&self) -> Vec<&'static str> {
        self.build.policy_flags()
    }

    /// The answer of `hedgerow ARGUMENTS --json`.
    pub(super) fn ask(&self, arguments: &[&str]) -> anyhow::Result<Value> {
        self.ask_within(arguments, COMMAND_TIMEOUT)
    }

    pub(super) fn ask_within(&self, arguments: &[&str], limit: Duration) -> anyhow::Result<Value> {
        let text = (self.folder).run_within(&mut self.command(arguments), limit)?;
        serde_json::from_str(&text).context(text)
    }

    /// `hedgerow ARGUMENTS --json`.
    pub(super) fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.build.binary);
        without_credential(&mut command).env_remove("HEDGEROW_LOG");
        command.args(arguments).args(["--json", "--connect"]);
        command.arg(&self.fixture.nodes[0].address);
        command
    }
}

/// The user's credential is for another cluster.
fn without_credential(command: &mut Command) -> &mut Command {
    command.env_remove("HEDGEROW_CREDENTIAL")
}

impl System for Cluster {
    fn targets(&self, plan: &Plan, workload: Workload) -> Vec<Target> {
        let target = |&protocol: &Protocol| Target {
            system: self.build.name.clone(),
            role: self.build.role,
            protocol,
            profile: None,
        };
        let protocols = plan.protocols.iter();
        // The bucket has no services, and all of its objects are equal.
        let served = protocols.filter(|protocol| match protocol {
            Protocol::Nbd => true,
            Protocol::Proxy => false,
            Protocol::S3 => workload.is_plain() && self.build.with.is_none(),
            _ => workload.is_plain(),
        });
        served.map(target).collect()
    }

    fn daemons(&mut self) -> anyhow::Result<Vec<u32>> {
        self.fixture.must_run().with_context(|| {
            // The backtrace of a panic may be longer than the output that the error shows.
            let crash = logs::find_crash(self.folder.path());
            let crash = crash.map_or_else(String::new, |crash| format!(" ({crash})"));
            format!("the cluster \"{}\"{crash}", self.build.name)
        })?;
        let started = self.fixture.nodes.iter().filter(|node| node.is_started());
        started.map(Node::pid).collect()
    }

    fn run(&mut self, plan: &Plan, target: &Target, workload: Workload) -> anyhow::Result<Figures> {
        let fio = |disk: Disk| disk.client(workload, plan.size_bytes, plan.seconds);
        let client = match (target.protocol, &self.bridge, &self.gateway) {
            (Protocol::S3, _, Some(gateway)) => gateway.client(workload, plan.seconds),
            (Protocol::Iscsi, ..) if !workload.is_random() && !plan.has_services => {
                qemu_img::client(&self.url("iscsi")?, workload, plan.seconds)
            }
            (Protocol::Iscsi, Some(bridge), _) => {
                let mut disk = Disk::nbd(&format!("nbd+unix:///?socket={BRIDGE_SOCKET}"));
                disk.connection_depth = BRIDGE_DEPTH;
                let mut client = fio(disk);
                client.helper = Some(bridge.running()?);
                client
            }
            (Protocol::Nvme, ..) => self.load("nvme", plan, workload)?,
            (Protocol::IscsiDirect, ..) => self.load("iscsi", plan, workload)?,
            (Protocol::Nbd, ..) => fio(self.nbd(workload.reach)),
            (protocol, ..) => unreachable!("{protocol:?} was not prepared"),
        };
        let nodes = self.daemons()?;
        let run = || measure(&self.folder, &nodes, client, plan.seconds, plan.await_flush);
        match workload.reach {
            Reach::Cold => super::os::uncached(self.folder.path(), run)?,
            _ => run(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::e2e::empty_folder;

    #[test]
    fn a_variant_turns_its_switch_off_and_any_path_survives() {
        let build = Build {
            name: "without io_uring".into(),
            role: Role::Variant,
            binary: "hedgerow".into(),
            with: None,
            tuning: Some(("io_uring".into(), false.into())),
            load_client: None,
            nodes: 4,
        };
        let folder = empty_folder("unit-tests/bench a \"b\"\\\u{301}").unwrap();
        let plan = build.plan(&folder, Some(Scenario::Scale));
        let cluster = plan.capacity(3 << 30).prepare().unwrap();
        let node = &cluster.nodes[0];
        let text = std::fs::read_to_string(&node.config_file).unwrap();
        let file: Value = toml::from_str(&text).unwrap();
        assert_eq!(file["data_directory"], json!(folder.join("node-1")));
        assert_eq!(file["tuning"], json!({ "io_uring": false }));
        assert_eq!(file["pool"][0]["capacity"], "3072MiB");
        assert_eq!(file["nbd"]["listen"], node.endpoint(Nbd));
        assert_eq!(file["shards"], 1);
        assert_eq!(cluster::list(&file, "seeds").len(), 3);
        // An older release refuses tables that it does not know.
        assert!(["nfs", "nvme", "tls"].iter().all(|key| file[key].is_null()));
    }
}
