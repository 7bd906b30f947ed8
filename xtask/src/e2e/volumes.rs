//! The volume drivers against `hedgerow dev`, as far as that goes without mounting: grpcurl calls
//! the CSI controller, and curl the Docker plugin. `cargo xtask conformance` has the mounts.

mod groups;
mod shares;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;

use anyhow::{Context as _, bail, ensure};
use serde_json::{Value, json};

use super::step;
use crate::ci::Tool;
use crate::cluster::{START_TIMEOUT, free_ports, program, start_with_api};
use crate::repository;
use crate::run::{Background, collected, expected};

const MIB: u64 = 1 << 20;
const HOSTS: [&str; 2] = [
    "iqn.2026-11.io.hedgerow.host:a",
    "iqn.2026-11.io.hedgerow.host:b",
];

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    let (_dev, url, token) = step("start hedgerow dev", || start_with_api(folder))?;
    let cluster = Cluster { url, token };
    // Drivers pass over a node that is down, and over what an editor adds to the token.
    let closed = format!("http://127.0.0.1:{}", free_ports(1)?[0]);
    let urls = format!("{closed},{}", cluster.url);
    let saved = format!("\u{feff}{}\r\n", cluster.token);
    let start =
        |name: &str, urls: &str, token: &str| Driver::start(&folder.join(name), urls, token);
    let csi = [
        start("csi-1", &urls, &saved)?,
        start("csi-2", &urls, &saved)?,
    ];
    step("CSI: create", || create(&csi[0], &cluster))?;
    step("CSI: two controllers publish at once", || publish(&csi))?;
    step("CSI: topology", || topology(&csi[0], &cluster))?;
    step("CSI: snapshot, expand, delete", || {
        snapshot(&csi[1], &cluster)
    })?;
    step("CSI: group snapshots", || groups::check(&csi, &cluster))?;
    step("CSI: volumes of several nodes", || many(&csi[0], &cluster))?;
    step("CSI: NVMe/TCP", || nvme(&csi[0], &cluster))?;
    let plugin = start("docker-a", &urls, &saved)?;
    let other = start("docker-b", &urls, &saved)?;
    step("Docker: two hosts and a refused token", || {
        two_hosts(&plugin, &other, &saved)
    })?;
    step("Docker: create, list, remove", || docker(&plugin, &cluster))?;
    step("shares are exported to their hosts alone", || {
        let ranged = [
            start("csi-ranged", &urls, &saved)?,
            start("docker-ranged", &urls, &saved)?,
        ];
        shares::check_csi(&csi[0], &ranged[0], &cluster)?;
        shares::check_docker(&plugin, &ranged[1], &cluster)
    })?;
    for (urls, token, code, cause) in [
        (&closed, &*saved, "Unavailable", "cluster is unreachable"),
        (&urls, "wrong", "Unauthenticated", "refuses the token"),
    ] {
        step(cause, || {
            let csi = start(&format!("csi-{code}"), urls, token)?;
            refused(csi.csi("CreateVolume", &volume("x", MIB)), &[code, cause])?;
            let plugin = start(&format!("docker-{code}"), urls, token)?;
            refused(plugin.docker("Create", &json!({ "Name": "x" })), &[cause])
        })?;
    }
    same(&cluster.disks()?, &json!(["demo"]))?;
    Ok("no disk is left".into())
}

fn volume(name: &str, bytes: u64) -> Value {
    json!({
        "name": name,
        "capacity_range": { "required_bytes": bytes },
        "volume_capabilities": [capability()],
    })
}

fn capability() -> Value {
    json!({ "mount": {}, "access_mode": { "mode": "SINGLE_NODE_WRITER" } })
}

fn create(driver: &Driver, cluster: &Cluster) -> anyhow::Result<()> {
    let mut request = volume("db", 64 * MIB);
    for (parameters, cause) in [
        (json!({ "colour": "red" }), "unknown option \"colour\""),
        (json!({ "class": "tin" }), "tin"),
        (json!({ "placement": "anywhere" }), "placement"),
    ] {
        request["parameters"] = parameters;
        refused(
            driver.csi("CreateVolume", &request),
            &["InvalidArgument", cause],
        )?;
    }
    request["parameters"] =
        json!({ "replication-factor": "2", "csi.storage.k8s.io/pv/name": "db" });
    let created = driver.csi("CreateVolume", &request)?;
    same(&driver.csi("CreateVolume", &request)?, &created)?;
    refused(
        driver.csi("CreateVolume", &volume("db", MIB)),
        &["AlreadyExists"],
    )?;
    same(&cluster.disks()?, &json!(["csi-db", "demo"]))?;

    let change = json!({ "volume_id": "csi-db", "mutable_parameters": { "max-iops": "700" } });
    driver.csi("ControllerModifyVolume", &change)?;
    let disk = cluster.get("/disks/csi-db")?;
    let settings = json!([disk["replication_factor"], disk["qos"]["max_iops"]]);
    same(&settings, &json!([2, 700]))
}

fn publish(drivers: &[Driver; 2]) -> anyhow::Result<()> {
    let on = |host: usize| json!({ "volume_id": "csi-db", "node_id": HOSTS[host] });
    let publish = |host: usize| {
        let mut request = on(host);
        request["volume_capability"] = capability();
        drivers[host].csi("ControllerPublishVolume", &request)
    };
    let (first, second) = std::thread::scope(|scope| {
        let second = scope.spawn(|| publish(1));
        (publish(0), second.join().expect("it does not panic"))
    });
    let (winner, loser) = if first.is_ok() { (0, 1) } else { (1, 0) };
    refused(first.and(second), &["FailedPrecondition", "in use by"])?;
    publish(winner)?;
    drivers[0].csi("ControllerUnpublishVolume", &on(loser))?;
    let deleted = drivers[0].csi("DeleteVolume", &json!({ "volume_id": "csi-db" }));
    refused(deleted, &["FailedPrecondition", "in use by"])?;
    drivers[0].csi("ControllerUnpublishVolume", &on(winner))?;
    publish(loser)?;
    drivers[0]
        .csi("ControllerUnpublishVolume", &on(loser))
        .map(drop)
}

fn topology(driver: &Driver, cluster: &Cluster) -> anyhow::Result<()> {
    let place =
        |name: &Value| json!([{ "segments": { "topology.hedgerow.io/data-centre": name } }]);
    let here = cluster.get("/nodes")?["items"][0]["data_centre"].take();
    let mut request = volume("near", MIB);
    request["parameters"] = json!({ "placement": "rack-aware", "data-centres": here });
    request["accessibility_requirements"] = json!({ "requisite": place(&json!("mars")) });
    refused(driver.csi("CreateVolume", &request), &["ResourceExhausted"])?;
    request["parameters"] = json!({ "class": "silver" });
    refused(driver.csi("CreateVolume", &request), &["mars"])?;
    request["accessibility_requirements"] = json!({ "requisite": place(&here) });
    let created = driver.csi("CreateVolume", &request)?;
    same(&created["volume"]["accessibleTopology"], &place(&here))?;
    driver
        .csi("DeleteVolume", &json!({ "volume_id": "csi-near" }))
        .map(drop)
}

fn snapshot(driver: &Driver, cluster: &Cluster) -> anyhow::Result<()> {
    let request = json!({ "source_volume_id": "csi-db", "name": "monday" });
    let taken = driver.csi("CreateSnapshot", &request)?;
    let grown = json!({ "volume_id": "csi-db", "capacity_range": { "required_bytes": 99 * MIB } });
    driver.csi("ControllerExpandVolume", &grown)?;
    same(
        &cluster.get("/disks/csi-db")?["size_bytes"],
        &json!(99 * MIB),
    )?;
    for _ in 0..2 {
        driver.csi("DeleteVolume", &json!({ "volume_id": "csi-db" }))?;
    }
    same(&driver.csi("CreateSnapshot", &request)?, &taken)?;
    same(
        &driver.csi("ListSnapshots", &json!({}))?["entries"],
        &json!([taken]),
    )?;

    let id = json!({ "snapshot_id": taken["snapshot"]["snapshotId"] });
    let mut request = volume("restored", MIB);
    request["volume_content_source"] = json!({ "snapshot": id });
    request["parameters"] = json!({ "backup": "2w" });
    driver.csi("CreateVolume", &request)?;
    let disk = cluster.get("/disks/csi-restored")?;
    let found = json!([
        disk["size_bytes"],
        disk["read_only"],
        disk["schedule"]["every_seconds"]
    ]);
    same(&found, &json!([64 * MIB, false, 86_400]))?;
    driver.csi("DeleteSnapshot", &id)?;
    driver.csi("DeleteVolume", &json!({ "volume_id": "csi-restored" }))?;
    let foreign = driver.csi("DeleteVolume", &json!({ "volume_id": "demo" }));
    refused(foreign, &["not created by this driver"])
}

/// A raw volume for several writers, and a restore of it for several readers.
fn many(driver: &Driver, cluster: &Cluster) -> anyhow::Result<()> {
    let raw = |mode: &str| json!({ "block": {}, "access_mode": { "mode": mode } });
    let (writers, readers) = (
        raw("MULTI_NODE_MULTI_WRITER"),
        raw("MULTI_NODE_READER_ONLY"),
    );
    let files = json!({ "mount": {}, "access_mode": readers["access_mode"] });
    driver.csi("CreateVolume", &volume("one", MIB))?;
    let publish = |id: &str, host: &str, capability: &Value| {
        let request = json!({ "volume_id": id, "node_id": host, "volume_capability": capability });
        driver.csi("ControllerPublishVolume", &request)
    };
    refused(publish("csi-one", HOSTS[0], &writers), &["clustered"])?;
    refused(publish("csi-one", HOSTS[0], &files), &["for one node"])?;
    let source = json!({ "volume": { "volume_id": "csi-one" } });
    for (name, capability, source, field) in [
        ("writers", &writers, &Value::Null, "/policy/clustered"),
        ("readers", &readers, &source, "/read_only"),
        ("files", &files, &source, "/read_only"),
    ] {
        let (id, mut request) = (format!("csi-{name}"), volume(name, MIB));
        request["volume_capabilities"] = json!([capability]);
        request["volume_content_source"] = source.clone();
        same(
            &driver.csi("CreateVolume", &request)?,
            &driver.csi("CreateVolume", &request)?,
        )?;
        for host in HOSTS {
            publish(&id, host, capability)?;
        }
        for (index, host) in HOSTS.iter().enumerate() {
            let disk = cluster.get(&format!("/disks/{id}"))?;
            same(&json!(disk.pointer(field)), &json!(true))?;
            same(&disk["access"]["initiators"], &json!(HOSTS[index..]))?;
            let request = json!({ "volume_id": id, "node_id": host });
            driver.csi("ControllerUnpublishVolume", &request)?;
        }
        driver.csi("DeleteVolume", &json!({ "volume_id": id }))?;
    }
    (driver.csi("DeleteVolume", &json!({ "volume_id": "csi-one" }))).map(drop)
}

/// The protocol stays with a volume, whose lock is then a host NQN. A clone follows its own class.
fn nvme(driver: &Driver, cluster: &Cluster) -> anyhow::Result<()> {
    let mut request = volume("fast", MIB);
    for (key, value, cause) in [
        ("type", "nfs", "a share"),
        ("clustered", "true", "a clustered disk"),
        ("block-size", "64K", "block-size"),
    ] {
        request["parameters"] = json!({ "protocol": "nvme", key: value });
        let created = driver.csi("CreateVolume", &request);
        refused(created, &["InvalidArgument", cause])?;
    }
    request["parameters"] = json!({ "protocol": "nvme" });
    driver.csi("CreateVolume", &request)?;
    let mut request = volume("copy", MIB);
    request["volume_content_source"] = json!({ "volume": { "volume_id": "csi-fast" } });
    driver.csi("CreateVolume", &request)?;
    let change = json!({ "volume_id": "csi-copy", "mutable_parameters": { "protocol": "nvme" } });
    let changed = driver.csi("ControllerModifyVolume", &change);
    refused(changed, &["keeps its protocol"])?;

    let (nqn, by_hand) = (
        "nqn.2026-11.io.hedgerow.host:a",
        json!({ "protocol": "nvme" }),
    );
    for (id, attributes, scheme, holder) in [
        ("csi-fast", json!({}), "nvme://", nqn),
        ("csi-copy", json!({}), "iscsi://", HOSTS[0]),
        ("csi-copy", by_hand, "nvme://", nqn),
    ] {
        let on = |host: usize| json!({ "volume_id": id, "node_id": HOSTS[host] });
        let publish = |host: usize| {
            let mut request = on(host);
            request["volume_capability"] = capability();
            request["volume_context"] = attributes.clone();
            driver.csi("ControllerPublishVolume", &request)
        };
        let urls = publish(0)?["publishContext"]["urls"].to_string();
        ensure!(urls.contains(scheme), "{id}: {urls}");
        refused(publish(1), &["in use by a"])?;
        driver.csi("ControllerUnpublishVolume", &on(1))?;
        let disk = cluster.get(&format!("/disks/{id}"))?;
        same(&disk["access"]["initiators"], &json!([holder]))?;
        driver.csi("ControllerUnpublishVolume", &on(0))?;
    }
    driver.csi("DeleteVolume", &json!({ "volume_id": "csi-copy" }))?;
    (driver.csi("DeleteVolume", &json!({ "volume_id": "csi-fast" }))).map(drop)
}

fn two_hosts(own: &Driver, other: &Driver, token: &str) -> anyhow::Result<()> {
    let name = json!({ "Name": "db" });
    own.docker("Create", &name)?;
    other.docker("List", &json!({}))?;
    refused(
        other.docker("Remove", &name),
        &["not been removed on docker-a"],
    )?;

    // Docker would take an error for "no such volume", and make a local one.
    std::fs::write(other.folder.join("token"), "expired")?;
    let status = other.docker("Get", &name)?["Volume"]["Status"].to_string();
    ensure!(status.contains("refuses the token"), "{status}");
    refused(other.docker("Mount", &name), &["refuses the token"])?;
    let unknown = other.docker("Get", &json!({ "Name": "new" }));
    refused(unknown, &["refuses the token"])?;
    std::fs::write(other.folder.join("token"), token)?;

    own.docker("Remove", &name)?;
    refused(other.docker("Get", &name), &["docker-db"])
}

fn docker(plugin: &Driver, cluster: &Cluster) -> anyhow::Result<()> {
    let create =
        |options: Value| plugin.docker("Create", &json!({ "Name": "My_db", "Opts": options }));
    refused(create(json!({ "colour": "red" })), &["unknown option"])?;
    refused(create(json!({ "fs": "ntfs" })), &["ext4 or xfs"])?;
    let options = json!({
        "size": "1G", "class": "bronze", "replication-factor": "2", "placement": "rack-aware",
        "residence": "hdd", "block-size": "4096", "compression": "", "deduplication": "true",
        "cipher": "aes-256-gcm", "client-cache": "true", "max-bandwidth": "10M",
        "allow-ip": "10.0.0.0/24", "snapshot-every": "1h", "snapshot-keep": "1d",
        "protocol": "nvme",
    });
    for options in [&options, &options, &Value::Null] {
        create(options.clone())?;
    }
    refused(create(json!({ "size": "2G" })), &["other settings"])?;
    let name = json!({ "Name": "My_db" });
    let status = plugin.docker("Get", &name)?["Volume"]["Status"].take();
    same(&status["protocol"], &json!("nvme"))?;
    let disk = cluster.get(&format!(
        "/disks/{}",
        status["disk"].as_str().context("no disk")?
    ))?;
    let policy = json!({
        "replication_factor": 2, "placement": "rack-aware", "residence": "hdd",
        "block_size": 4096, "compression": true, "deduplication": true,
        "encryption": "aes-256-gcm", "client_cache": true,
    });
    for (field, value) in policy.as_object().into_iter().flatten() {
        same(&disk["policy"][field], value)?;
    }
    same(&disk["access"]["ip_ranges"], &json!(["10.0.0.0/24"]))?;
    let listed = json!({ "Volumes": [{ "Name": "My_db", "Mountpoint": "" }] });
    same(&plugin.docker("List", &json!({}))?, &listed)?;
    plugin.docker("Remove", &name)?;
    plugin.docker("Remove", &name).map(drop)
}

fn same(found: &Value, wanted: &Value) -> anyhow::Result<()> {
    ensure!(found == wanted, "expected {wanted}, found {found}");
    Ok(())
}

fn refused(answer: anyhow::Result<Value>, causes: &[&str]) -> anyhow::Result<()> {
    match answer {
        Ok(answer) => bail!("expected {causes:?}, found {answer}"),
        Err(error) if causes.iter().all(|one| error.to_string().contains(one)) => Ok(()),
        Err(error) => Err(error.context(format!("expected {causes:?}"))),
    }
}

fn curl() -> Command {
    let mut curl = Command::new("curl");
    curl.args(["-sS", "--fail-with-body", "--noproxy", "*"]);
    curl
}

struct Cluster {
    url: String,
    token: String,
}

impl Cluster {
    fn get(&self, path: &str) -> anyhow::Result<Value> {
        Ok(serde_json::from_str(&self.call("GET", path)?)?)
    }

    fn call(&self, method: &str, path: &str) -> anyhow::Result<String> {
        let header = format!("Authorization: Bearer {}", self.token);
        let url = format!("{}/api/v1{path}", self.url);
        expected(curl().args(["-X", method, "-H", &header, &url]))
    }

    fn send(&self, method: &str, path: &str, body: &Value) -> anyhow::Result<String> {
        let header = format!("Authorization: Bearer {}", self.token);
        let url = format!("{}/api/v1{path}", self.url);
        let body = body.to_string();
        expected(curl().args(["-X", method, "-H", &header, "--json", &body, &url]))
    }

    fn disks(&self) -> anyhow::Result<Value> {
        let list = self.get("/disks")?;
        let disks = list["items"].as_array().context("no items")?.iter();
        Ok(disks.map(|disk| disk["name"].clone()).collect())
    }
}

/// Its socket is named relative to its folder, since a socket's path has at most 107 bytes.
struct Driver {
    folder: PathBuf,
    /// In a mutex so that two threads can call the driver.
    _process: Mutex<Background>,
}

impl Driver {
    /// The folder's name begins with `csi` or `docker`. With `ranged` it has the hosts' range.
    fn start(folder: &Path, urls: &str, token: &str) -> anyhow::Result<Self> {
        std::fs::create_dir(folder)?;
        std::fs::write(folder.join("token"), token)?;
        let name = folder.file_name().unwrap_or_default().to_string_lossy();
        let (driver, arguments) = match name.starts_with("csi") {
            true => ("hedgerow-csi", "--controller --topology --endpoint socket"),
            false => ("hedgerow-docker", "--state state --socket socket"),
        };
        let mut command = Command::new(program().with_file_name(driver));
        command.current_dir(folder).args(arguments.split(' '));
        command.args(["--api", urls, "--token-file", "token"]);
        command.env("HEDGEROW_HOST_NAME", &*name);
        if name.ends_with("ranged") {
            command.env("HEDGEROW_ALLOW_IP", shares::CONFIGURED);
        }
        let mut process = Background::start(driver, &mut command)?;
        process.wait_line("ready", START_TIMEOUT)?;
        Ok(Self {
            folder: folder.to_owned(),
            _process: Mutex::new(process),
        })
    }

    fn csi(&self, call: &str, request: &Value) -> anyhow::Result<Value> {
        let mut command = Command::new(Tool::Grpcurl.path()?);
        command.args([
            "-plaintext",
            "-authority",
            "localhost",
            "-proto",
            "csi.proto",
        ]);
        let proto = repository::root().join("integrations/volumes/proto");
        command.arg("-import-path").arg(proto);
        let group = if call.contains("Group") { "Group" } else { "" };
        let call = format!("csi.v1.{group}Controller/{call}");
        self.ask(command.args(["-d", &request.to_string(), "unix:socket", &call]))
    }

    fn docker(&self, call: &str, request: &Value) -> anyhow::Result<Value> {
        let url = format!("http://plugin/VolumeDriver.{call}");
        self.ask(curl().args(["--unix-socket", "socket", "-d", &request.to_string(), &url]))
    }

    /// An error has only the answer, so that no check finds its words in the request.
    fn ask(&self, client: &mut Command) -> anyhow::Result<Value> {
        let answer = collected(client.current_dir(&self.folder))?;
        ensure!(answer.status.success(), "{}", answer.text);
        Ok(serde_json::from_str(&answer.text)?)
    }
}
