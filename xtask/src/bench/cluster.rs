//! Three `hedgerow node` processes with one disk of three copies. Clients use the first node.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::Context as _;
use serde_json::Value;

use super::figures::{Figures, Role, Target};
use super::fio::Disk;
use super::load;
use super::meter::{Client, measure};
use super::options::Scenario;
use super::process::{COMMAND_TIMEOUT, Folder, Process, sleep, wait_for};
use super::rounds::{Plan, System};
use super::s3::{BUCKET, Gateway};
use super::workload::{Protocol, Reach, Workload};
use crate::ci::packages::QEMU_DRIVERS;
use crate::cluster::{free_ports, whole};

/// The nodes that found the cluster. The others join it.
const SEEDS: usize = 3;
/// What each pool preallocates.
pub(super) const JOURNAL_BYTES: u64 = 1 << 30;
pub(super) const DISK: &str = "bench";
const KEY_FILE: &str = "master.keys";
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
    /// The switch that is off.
    pub(super) without: Option<String>,
    /// The service that its disks have.
    pub(super) with: Option<String>,
    /// A line of `[tuning]`.
    pub(super) setting: Option<String>,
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

    fn encrypts(&self) -> bool {
        matches!(self.with.as_deref(), Some("encryption" | "aes-256-gcm"))
    }
}

/// Ports of loopback.
struct Ports {
    rpc: Vec<u16>,
    iscsi: u16,
    nbd: u16,
    s3: u16,
    nfs: Option<u16>,
    nvme: Option<u16>,
}

pub(super) struct Cluster {
    // Fields are dropped in this order: the processes end before their directory goes.
    /// `qemu-nbd`, which serves the iSCSI disk to fio. Its session also keeps the disk attached
    /// between runs, as a host would.
    bridge: Option<Process>,
    /// Keeps the wide disk attached.
    holder: Option<Process>,
    nodes: Vec<Process>,
    pub(super) folder: Folder,
    build: Build,
    ports: Ports,
    gateway: Option<Gateway>,
}

impl Cluster {
    /// Starts the nodes, each with a pool of `capacity_bytes`, without waiting for them. Only the
    /// scenario that needs NFS gets it, since a baseline may lack it.
    pub(super) fn start(
        parent: &Path,
        build: &Build,
        capacity_bytes: u64,
        scenario: Option<Scenario>,
    ) -> anyhow::Result<Cluster> {
        let ports = free_ports(build.nodes + 5)?;
        let mut cluster = Cluster {
            bridge: None,
            holder: None,
            nodes: Vec::new(),
            folder: Folder::create(parent.join(build.name.replace(' ', "-")))?,
            build: build.clone(),
            ports: Ports {
                iscsi: ports[0],
                nbd: ports[1],
                s3: ports[2],
                nfs: (scenario == Some(Scenario::Files)).then_some(ports[3]),
                nvme: build.load_client.is_some().then_some(ports[4]),
                rpc: ports[5..].to_vec(),
            },
            gateway: None,
        };
        if build.encrypts() {
            let mut init = cluster.hedgerow();
            cluster.folder.run(init.args(["kms", "keygen", KEY_FILE]))?;
        }
        for node in 0..build.nodes {
            let data = cluster.folder.path().join(format!("node-{node}"));
            let mut text = configuration(build, &cluster.ports, node, &data, capacity_bytes);
            if scenario == Some(Scenario::Scale) {
                text.insert_str(0, "shards = 1\n");
            }
            cluster.folder.write(&format!("node-{node}.toml"), text)?;
        }
        cluster.start_nodes()?;
        Ok(cluster)
    }

    pub(super) fn start_nodes(&mut self) -> anyhow::Result<()> {
        (0..self.build.nodes).try_for_each(|node| self.start_node(node))
    }

    fn start_node(&mut self, node: usize) -> anyhow::Result<()> {
        let name = format!("node-{node}");
        let mut command = self.hedgerow();
        command.args(["node", "--config", &format!("{name}.toml")]);
        self.nodes.push(self.folder.spawn(&name, &mut command)?);
        Ok(())
    }

    pub(super) fn kill_last_node(&mut self) {
        drop(self.nodes.pop());
    }

    /// Kills the last node, and starts an empty one with its name and address.
    pub(super) fn replace_last_node(&mut self) -> anyhow::Result<()> {
        self.kill_last_node();
        let node = self.nodes.len();
        std::fs::remove_dir_all(self.folder.path().join(format!("node-{node}")))?;
        self.start_node(node)
    }

    /// `kill -9` of all nodes at once, while the disk is attached.
    pub(super) fn kill_nodes(&mut self) {
        self.nodes.iter_mut().for_each(Process::kill);
        self.nodes.clear();
        self.bridge = None;
    }

    /// Whether every node has printed its `ready` line.
    pub(super) fn is_listening(&self) -> bool {
        let is_ready = |node: &Process| node.output().contains("ready node");
        self.nodes.iter().all(is_ready)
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
            self.nbd(Reach::Plain).prepare(&self.folder, plan)?;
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
            address: format!("127.0.0.1:{}", self.ports.s3),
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
        format!("nbd://127.0.0.1:{}/{disk}", self.ports.nbd)
    }

    pub(super) fn nfs_address(&self, node: usize) -> anyhow::Result<String> {
        let port = self.ports.nfs.context("the cluster has no NFS server")?;
        Ok(format!("127.0.0.{}:{port}", node + 1))
    }

    pub(super) fn rpc_ports(&self) -> &[u16] {
        &self.ports.rpc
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
        let mut command = self.hedgerow();
        command.args(arguments).args(["--json", "--connect"]);
        command.arg(format!("127.0.0.1:{}", self.ports.rpc[0]));
        let text = self.folder.run_within(&mut command, limit)?;
        serde_json::from_str(&text).context(text)
    }

    fn hedgerow(&self) -> Command {
        let mut command = Command::new(&self.build.binary);
        // The user's settings are for another cluster.
        command.env_remove("HEDGEROW_CREDENTIAL");
        command.env_remove("HEDGEROW_LOG");
        command
    }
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
        let pids: anyhow::Result<_> = self.nodes.iter_mut().map(Process::running).collect();
        pids.with_context(|| format!("the cluster \"{}\"", self.build.name))
    }

    fn run(&mut self, plan: &Plan, target: &Target, workload: Workload) -> anyhow::Result<Figures> {
        let fio = |disk: Disk| disk.client(workload, plan.size_bytes, plan.seconds);
        let client = match (target.protocol, &mut self.bridge, &self.gateway) {
            (Protocol::S3, _, Some(gateway)) => gateway.client(workload, plan.seconds),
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

fn configuration(
    build: &Build,
    ports: &Ports,
    node: usize,
    data: &Path,
    capacity_bytes: u64,
) -> String {
    let addresses = Vec::from_iter(ports.rpc.iter().map(|port| format!("127.0.0.1:{port}")));
    let seeds = &addresses[..SEEDS];
    let mut text = format!(
        "name = \"node-{node}\"\n\
         data_directory = {}\n\
         listen = {:?}\n\
         seeds = {seeds:?}\n\
         [location]\n\
         rack = \"rack-{node}\"\n\
         [[pool]]\n\
         directory = \"pool\"\n\
         capacity = \"{}MiB\"\n",
        // A JSON string is also a TOML string.
        Value::from(data.to_string_lossy()),
        addresses[node],
        capacity_bytes >> 20,
    );
    if node == 0 {
        for (name, port) in [("iscsi", ports.iscsi), ("nbd", ports.nbd), ("s3", ports.s3)] {
            text += &format!("[{name}]\nlisten = \"127.0.0.1:{port}\"\n");
        }
    }
    if let (0, Some(port)) = (node, ports.nvme) {
        text += &format!("[nvme]\nlisten = \"127.0.0.1:{port}\"\n");
    }
    if let Some(port) = ports.nfs {
        let address = format!("127.0.0.{}:{port}", node + 1);
        text += &format!("[nfs]\nlisten = \"{address}\"\nportmapper = \"off\"\n");
    }
    if build.encrypts() {
        let file = data.with_file_name(KEY_FILE);
        text += &format!("[kms]\nfile = {}\n", Value::from(file.to_string_lossy()));
    }
    if let Some(switch) = &build.without {
        text += &format!("[tuning]\n{switch} = false\n");
    }
    if let Some(setting) = &build.setting {
        text += &format!("[tuning]\n{setting}\n");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_variant_turns_its_switch_off_and_any_path_survives() {
        let build = Build {
            name: "without io_uring".into(),
            role: Role::Variant,
            binary: "hedgerow".into(),
            without: Some("io_uring".into()),
            with: None,
            setting: None,
            load_client: None,
            nodes: 3,
        };
        let ports = Ports {
            rpc: vec![1, 2, 3],
            iscsi: 4,
            nbd: 5,
            s3: 6,
            nfs: None,
            nvme: None,
        };
        let data = "a \"b\"\\\u{301}/node";
        let text = configuration(&build, &ports, 0, Path::new(data), 3 << 30);
        let file: toml::Table = text.parse().unwrap();
        assert_eq!(file["data_directory"].as_str(), Some(data));
        assert_eq!(file["tuning"]["io_uring"].as_bool(), Some(false));
        assert_eq!(file["pool"][0]["capacity"].as_str(), Some("3072MiB"));
        assert_eq!(file["nbd"]["listen"].as_str(), Some("127.0.0.1:5"));
    }
}
