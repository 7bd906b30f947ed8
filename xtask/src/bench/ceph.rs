//! Ceph as the peer: a monitor, BlueStore OSDs on files, an RBD image and radosgw.
//!
//! Every setting that differs from Ceph's default either confines it to loopback and its directory,
//! or helps it. No manager runs, since I/O needs none and it would only add to Ceph's costs.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};

use super::cluster::DISK;
use super::figures::{Figures, Role, Target};
use super::fio::Disk;
use super::meter::measure;
use super::options::AwaitFlush;
use super::process::{COMMAND_TIMEOUT, Folder, finish, wait_for};
use super::rounds::{Plan, System};
use super::s3::{BUCKET, Gateway};
use super::workload::{Protocol, Reach, Workload};
use crate::cluster::free_ports;
use crate::run::Background;

pub(super) const OSDS: u64 = 3;
/// An OSD's file has a multiple of this size.
pub(super) const OSD_STEP_BYTES: u64 = 16 << 20;
/// RocksDB's own file, where it has one. Its write-ahead log alone takes up to 1 GiB.
pub(super) const DATABASE_BYTES: u64 = 2 << 30;
const KEYRING: &str = "keyring";
/// radosgw keeps objects here, and creates the pool unless it exists.
const DATA_POOL: &str = "default.rgw.buckets.data";

/// BlueStore's two ways to write: its defaults for hard disks, and for flash. Either may be the
/// faster on a given device, and a running OSD can change between them.
const PROFILES: [(&str, [u32; 2]); 2] = [("deferred", [65_536, 64]), ("in place", [0, 16])];
/// The settings to which a profile gives values.
const PROFILE_SETTINGS: [&str; 2] = [
    "bluestore_prefer_deferred_size",
    "bluestore_deferred_batch_ops",
];

pub(super) struct Ceph {
    // Fields are dropped in this order: the processes end before their directory goes.
    radosgw: Option<(Background, Gateway)>,
    /// The monitor and the OSDs.
    daemons: Vec<Background>,
    osds: u64,
    pub(super) folder: Folder,
    profile: Option<&'static str>,
}

impl Ceph {
    /// The image, the objects, and room for RocksDB.
    pub(super) fn osd_bytes(plan: &Plan) -> u64 {
        plan.size_bytes / 4 * 5 + plan.thin_bytes() / 4 + (3 << 30)
    }

    /// Starts the cluster, and fills what the plan's protocols are compared with.
    pub(super) fn start(parent: &Path, plan: &Plan) -> anyhow::Result<Ceph> {
        let (mut ceph, gateway_port) =
            Ceph::start_empty(parent, OSDS, &[("block", Ceph::osd_bytes(plan))])?;
        if plan.has_blocks() {
            ceph.create_pool(plan.size_bytes)?;
            image(DISK).fill(&ceph.folder, plan.size_bytes)?;
        }
        for reach in Reach::THIN.into_iter().filter(|one| plan.has(*one)) {
            let (names, bytes) = reach.thin_disks();
            (names.iter()).try_for_each(|name| ceph.create_image(name, bytes))?;
        }
        if plan.protocols.contains(&Protocol::S3) {
            ceph.start_gateway(gateway_port)?.fill(&ceph.folder)?;
        }
        Ok(ceph)
    }

    /// Starts a cluster that has only an empty image. RocksDB has a file of its own, so all of
    /// `osd_bytes` is for data.
    pub(super) fn with_image(parent: &Path, osd_bytes: u64, bytes: u64) -> anyhow::Result<Ceph> {
        let files = [("block", osd_bytes), ("block.db", DATABASE_BYTES)];
        let (ceph, _) = Ceph::start_empty(parent, OSDS, &files)?;
        // Ceph counts all of RocksDB's file as used, and would refuse writes early.
        ceph.tool("ceph osd set-full-ratio 1")?;
        ceph.create_pool(bytes)?;
        Ok(ceph)
    }

    /// Starts six OSDs and a gateway whose data pool has 4+2. Its index keeps three copies.
    pub(super) fn with_erasure(parent: &Path, osd_bytes: u64) -> anyhow::Result<(Ceph, Gateway)> {
        let (mut ceph, port) = Ceph::start_empty(parent, 6, &[("block", osd_bytes)])?;
        // ISA-L is faster than the default plugin, but is not built for every processor.
        let plugin = if cfg!(target_arch = "x86_64") {
            "isa"
        } else {
            "jerasure"
        };
        ceph.tool(&format!(
            "ceph osd erasure-code-profile set coded k=4 m=2 plugin={plugin} \
             crush-failure-domain=osd"
        ))?;
        ceph.tool(&format!(
            "ceph osd pool create {DATA_POOL} 16 16 erasure coded"
        ))?;
        ceph.tool(&format!("ceph osd pool application enable {DATA_POOL} rgw"))?;
        let gateway = ceph.start_gateway(port)?;
        Ok((ceph, gateway))
    }

    /// Each OSD gets `files`, by name and size. Also returns the port for a gateway.
    fn start_empty(parent: &Path, osds: u64, files: &[(&str, u64)]) -> anyhow::Result<(Ceph, u16)> {
        let mut ceph = Ceph {
            radosgw: None,
            daemons: Vec::new(),
            osds,
            folder: Folder::create(parent.join("ceph"))?,
            profile: None,
        };
        let ports = free_ports(2)?;
        ceph.start_monitor(ports[0], ports[1])?;
        ceph.start_osds(files)?;
        Ok((ceph, ports[1]))
    }

    /// With an image of `bytes`.
    fn create_pool(&self, bytes: u64) -> anyhow::Result<()> {
        self.tool("ceph osd pool create rbd 32 32")?;
        self.create_image(DISK, bytes)
    }

    pub(super) fn create_image(&self, name: &str, bytes: u64) -> anyhow::Result<()> {
        let size = bytes >> 20;
        self.tool(&format!(
            "rbd create rbd/{name} --size {size} --image-feature layering"
        ))?;
        Ok(())
    }

    /// Whether the OSDs keep what they read. Without that they also forget what they have.
    fn cache_reads(&self, is_on: bool) -> anyhow::Result<()> {
        for osd in 0..self.daemons.len() - 1 {
            configure(
                &self.socket(osd),
                "bluestore_default_buffered_read",
                is_on.into(),
            )?;
            if !is_on {
                self.tool(&format!("ceph tell osd.{osd} cache drop"))?;
            }
        }
        Ok(())
    }

    /// The directory's own path may be too long for a socket's address.
    fn socket(&self, osd: usize) -> String {
        format!("/proc/{}/cwd/osd.{osd}.asok", self.daemons[osd + 1].pid())
    }

    /// What an OSD's objects take, on average.
    pub(super) fn allocated_bytes(&self) -> anyhow::Result<u64> {
        let request = json!({ "prefix": "perf dump", "logger": "bluestore" });
        let allocated = |osd| {
            let counters: Value = serde_json::from_str(&ask(&self.socket(osd), &request)?)?;
            let bytes = counters["bluestore"]["bluestore_allocated"].as_u64();
            bytes.context("an OSD does not report its allocated bytes")
        };
        let all = (0..self.daemons.len() - 1).map(allocated);
        Ok(all.sum::<anyhow::Result<u64>>()? / self.osds)
    }

    /// Such as `16.2.15`.
    pub(super) fn version(&self) -> anyhow::Result<String> {
        let text = self.folder.run(Command::new("ceph-osd").arg("--version"))?;
        Ok(text.split(' ').nth(2).unwrap_or("unknown").to_owned())
    }

    fn start_monitor(&mut self, port: u16, gateway_port: u16) -> anyhow::Result<()> {
        let (id, shards) = (uuid()?, crate::cores().get().min(8));
        let text = include_str!("ceph.conf")
            .replace("{id}", &id)
            .replace("{port}", &port.to_string())
            .replace("{gateway_port}", &gateway_port.to_string())
            .replace("{shards}", &shards.to_string());
        self.folder.write("ceph.conf", text)?;
        self.folder.write(KEYRING, "")?;
        let osds = (0..self.osds).map(|osd| format!("osd.{osd}"));
        for name in osds.chain(["mon.".into(), "client.admin".into()]) {
            let mut command = command(&format!("ceph-authtool {KEYRING} --gen-key -n {name}"));
            command.args(["--cap", "mon", "allow *", "--cap", "osd", "allow *"]);
            self.folder.run(&mut command)?;
        }
        self.tool(&format!(
            "monmaptool --create --fsid {id} --addv a [v2:127.0.0.1:{port}] monmap"
        ))?;
        self.tool("ceph-mon -i a --mkfs --monmap monmap")?;
        let monitor = self.folder.spawn("mon", &mut command("ceph-mon -i a -f"))?;
        self.daemons.push(monitor);
        self.await_port("Ceph's monitor", port)
    }

    fn start_osds(&mut self, files: &[(&str, u64)]) -> anyhow::Result<()> {
        let mut formatting = Vec::new();
        for osd in 0..self.osds {
            let (name, id) = (format!("osd.{osd}"), uuid()?);
            std::fs::create_dir(self.folder.path().join(&name))?;
            // Written in full, so that no measured write waits for the file system to allocate.
            for (file, bytes) in files {
                let blocks = bytes / OSD_STEP_BYTES;
                let mut dd = command(&format!(
                    "dd if=/dev/zero of={name}/{file} bs={OSD_STEP_BYTES} count={blocks} oflag=direct"
                ));
                let limit = COMMAND_TIMEOUT * u32::try_from(1 + (bytes >> 32))?;
                self.folder.run_within(&mut dd, limit)?;
            }
            self.tool(&format!("ceph osd new {id} {osd}"))?;
            let mut mkfs = command(&format!("ceph-osd -i {osd} --mkfs --osd-uuid {id}"));
            formatting.push(self.folder.spawn(&format!("mkfs.{osd}"), &mut mkfs)?);
        }
        for (osd, mkfs) in formatting.into_iter().enumerate() {
            finish(mkfs, COMMAND_TIMEOUT).with_context(|| format!("formatting osd.{osd}"))?;
            let mut start = command(&format!("ceph-osd -i {osd} -f"));
            let daemon = self.folder.spawn(&format!("osd.{osd}"), &mut start)?;
            self.daemons.push(daemon);
        }
        // A pool that is created earlier would begin with too few copies.
        wait_for("Ceph's OSDs", COMMAND_TIMEOUT, || {
            self.daemons()?;
            let osds: Value = serde_json::from_str(&self.tool("ceph osd stat -f json")?)?;
            Ok(
                (osds["num_up_osds"] == self.osds && osds["num_in_osds"] == self.osds)
                    .then_some(()),
            )
        })
    }

    fn start_gateway(&mut self, port: u16) -> anyhow::Result<Gateway> {
        let gateway = Gateway {
            bucket: BUCKET,
            address: format!("127.0.0.1:{port}"),
            access_key: "bench".into(),
            secret_key: uuid()?,
        };
        self.tool(&format!(
            "radosgw-admin user create --uid bench --display-name bench \
             --access-key {} --secret {}",
            gateway.access_key, gateway.secret_key
        ))?;
        let mut start = command("radosgw -n client.admin -f");
        self.radosgw = Some((self.folder.spawn("radosgw", &mut start)?, gateway.clone()));
        self.await_port("radosgw", port)?;
        Ok(gateway)
    }

    fn await_port(&mut self, what: &str, port: u16) -> anyhow::Result<()> {
        wait_for(what, COMMAND_TIMEOUT, || {
            self.daemons()?;
            Ok(TcpStream::connect(("127.0.0.1", port)).ok().map(drop))
        })
    }

    pub(super) fn tool(&self, line: &str) -> anyhow::Result<String> {
        self.folder.run(&mut command(line))
    }

    fn use_profile(&mut self, name: &'static str) -> anyhow::Result<()> {
        if self.profile != Some(name) {
            let profile = PROFILES.iter().find(|profile| profile.0 == name);
            let (_, values) = profile.context("an unknown profile")?;
            for osd in 0..self.daemons.len() - 1 {
                let socket = self.socket(osd);
                for (setting, value) in PROFILE_SETTINGS.into_iter().zip(values) {
                    configure(&socket, setting, *value).with_context(|| format!("osd.{osd}"))?;
                }
            }
            self.profile = Some(name);
        }
        Ok(())
    }
}

impl System for Ceph {
    fn targets(&self, plan: &Plan, workload: Workload) -> Vec<Target> {
        let protocols = [
            (plan.has(workload.reach) || plan.has_blocks() && workload.is_plain())
                .then_some(Protocol::Rbd),
            (self.radosgw.is_some() && workload.is_plain()).then_some(Protocol::S3),
        ];
        let profiles = match workload.writes() {
            true => PROFILES.map(|(name, _)| Some(name)).to_vec(),
            false => vec![None],
        };
        let of_profile = |profile| {
            protocols.into_iter().flatten().map(move |protocol| Target {
                system: "ceph".into(),
                role: Role::Peer,
                protocol,
                profile,
            })
        };
        profiles.into_iter().flat_map(of_profile).collect()
    }

    fn daemons(&mut self) -> anyhow::Result<Vec<u32>> {
        let radosgw = self.radosgw.iter().map(|(process, _)| process);
        let all = self.daemons.iter().chain(radosgw);
        all.map(Background::running).collect()
    }

    fn run(&mut self, plan: &Plan, target: &Target, workload: Workload) -> anyhow::Result<Figures> {
        if let Some(profile) = target.profile {
            self.use_profile(profile)?;
        }
        self.cache_reads(workload.reach != Reach::Cold)?;
        let mut daemons = self.daemons()?;
        let client = match (target.protocol, &self.radosgw) {
            (Protocol::S3, Some((_, gateway))) => gateway.client(workload, plan.seconds),
            _ => {
                // RBD is not charged for an idle radosgw.
                daemons.truncate(self.daemons.len());
                images(workload.reach).client(workload, plan.size_bytes, plan.seconds)
            }
        };
        measure(
            &self.folder,
            &daemons,
            client,
            plan.seconds,
            AwaitFlush::None,
        )
    }
}

/// Asks a daemon through its admin socket, which takes far less time than `ceph tell`.
fn ask(socket: &str, request: &Value) -> anyhow::Result<String> {
    let mut stream = UnixStream::connect(socket)?;
    stream.set_read_timeout(Some(COMMAND_TIMEOUT))?;
    stream.write_all(format!("{request}\0").as_bytes())?;
    // The reply's length comes first.
    stream.read_exact(&mut [0; 4])?;
    Ok(std::io::read_to_string(stream)?)
}

fn configure(socket: &str, setting: &str, value: u32) -> anyhow::Result<()> {
    let request = json!({ "prefix": "config set", "var": setting, "val": [value.to_string()] });
    let reply = ask(socket, &request)?;
    ensure!(
        reply.contains("\"success\""),
        "cannot set {setting}: {reply}"
    );
    Ok(())
}

/// What confines a Ceph program in the cluster's directory to that cluster, whatever else the
/// machine or the user has configured.
const ENVIRONMENT: [(&str, &str); 3] = [
    ("CEPH_CONF", "./ceph.conf"),
    ("CEPH_ARGS", ""),
    ("CEPH_KEYRING", KEYRING),
];

/// No word of `line` may hold a space.
fn command(line: &str) -> Command {
    let mut words = line.split(' ');
    let mut command = Command::new(words.next().unwrap_or_default());
    command.args(words).envs(ENVIRONMENT);
    command
}

const POOL: [&str; 3] = ["--ioengine=rbd", "--clientname=admin", "--pool=rbd"];

pub(super) fn image(name: &str) -> Disk {
    let name = format!("--rbdname={name}");
    confined(Disk::new(&[&POOL[..], &[&name]].concat()))
}

fn images(reach: Reach) -> Disk {
    match reach {
        Reach::Plain | Reach::Cold => image(DISK),
        Reach::Wide => image("wide"),
        Reach::Many | Reach::Spread => {
            let names = reach.thin_disks().0.into_iter();
            confined(Disk::new(&POOL).several(names.map(|name| format!("--rbdname={name}"))))
        }
    }
}

fn confined(mut disk: Disk) -> Disk {
    disk.environment = &ENVIRONMENT;
    disk
}

fn uuid() -> anyhow::Result<String> {
    let text = std::fs::read_to_string("/proc/sys/kernel/random/uuid")?;
    Ok(text.trim().to_owned())
}
