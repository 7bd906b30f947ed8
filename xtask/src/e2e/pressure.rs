//! One client's silent connections, speed limit or bulk deletions hurt no other client of a small node.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::ensure;
use serde_json::json;

use super::memory::{MEMORY_MIB, peak_mib};
use super::{image, step};
use crate::cluster::Gateway::{self, Api, Iscsi, Nbd, Nfs, Nvme, S3, Swift};
use crate::cluster::{Cluster, text};
use crate::run::{Background, expected};

const GATEWAYS: [Gateway; 7] = [Iscsi, Nbd, Nvme, Nfs, S3, Swift, Api];
/// More than the node affords in all.
const SILENT_CONNECTIONS: usize = 200;
const DOWNLOADS: usize = 12;
const OBJECT_BYTES: usize = 3 << 20;
/// Requests at once, each of the most keys that S3 allows.
const DELETIONS: usize = 24;
/// Only bounds a hang.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(120);

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    let plan = Cluster::plan(folder).serve(0, &GATEWAYS);
    let plan = plan.configure(.., |config| {
        config.set(json!({ "memory": format!("{MEMORY_MIB}MiB") }));
    });
    let mut cluster = step("start three nodes", || plan.start())?;
    let object = image::noise(3, OBJECT_BYTES);
    std::fs::write(folder.join("object"), &object)?;
    cluster.ask("disk create vm 16MiB --block-size 512")?;
    for bucket in ["slow", "other"] {
        cluster.rclone(&format!("copy object :s3:{bucket}"))?;
    }
    step("hosts log in beside silent connections", || {
        beside_silence(&cluster)
    })?;
    step("and beside idle ones", || beside_idleness(&cluster))?;
    step("a speed limit slows its bucket alone", || {
        beside_limit(&cluster, &object)
    })?;
    step("delete in bulk", || delete_in_bulk(&cluster))?;
    let peak = peak_mib(&cluster.nodes[0])?;
    let figures = format!("peak resident memory {peak} MiB, of {MEMORY_MIB}");
    ensure!(peak <= MEMORY_MIB, "{figures}");
    step("stop", || cluster.stop())?;
    Ok(figures)
}

/// It repeats a request that gets 503, but not one that breaks off.
fn curl(cluster: &Cluster, path: &str) -> anyhow::Result<Command> {
    let (mut curl, key) = (cluster.s3_client("curl")?, cluster.access_key()?);
    let user = format!("{}:{}", text(key, "/id")?, text(key, "/secret")?);
    curl.args(["--aws-sigv4", "aws:amz:us-east-1:s3", "--user", &user]);
    curl.args(["--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]);
    curl.args(["--silent", "--show-error", "--fail"]);
    curl.args(["--retry", "30", "--retry-delay", "1"]);
    curl.arg(cluster.nodes[0].http_url(S3) + path);
    Ok(curl)
}

fn beside_silence(cluster: &Cluster) -> anyhow::Result<()> {
    let node = &cluster.nodes[0];
    for gateway in GATEWAYS {
        let connect = |_| TcpStream::connect(node.endpoint(gateway));
        let silent = (0..SILENT_CONNECTIONS).map(connect);
        let _silent = silent.collect::<Result<Vec<_>, _>>()?;
        for url in [node.iscsi_url("vm"), node.nbd_url("vm")] {
            expected(Command::new("qemu-io").args(["-f", "raw", "-c", "read 0 4k", &url]))?;
        }
        expected(curl(cluster, "/other/object")?.args(["--retry", "0", "--head"]))?;
    }
    Ok(())
}

/// Each connection has had a request admitted, and its client keeps it unless it is told not to.
fn beside_idleness(cluster: &Cluster) -> anyhow::Result<()> {
    let mut idle = Vec::new();
    let policy = json!({"Version": "2012-10-17", "Statement": [{"Effect": "Allow",
        "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::other/*"}]});
    let mut put = curl(cluster, "/other?policy=")?;
    put.args(["--header", "content-type: application/json"]);
    expected(put.args(["--request", "PUT", "--data", &policy.to_string()]))?;
    for number in 0..SILENT_CONNECTIONS {
        let mut stream = TcpStream::connect(cluster.nodes[0].endpoint(S3))?;
        stream.set_read_timeout(Some(CLIENT_TIMEOUT))?;
        stream.write_all(b"HEAD /other/object HTTP/1.1\r\nhost: localhost\r\n\r\n")?;
        let lines = BufReader::new(&stream).lines().map_while(Result::ok);
        let head = Vec::from_iter(lines.take_while(|line| !line.is_empty())).join("\n");
        ensure!(
            head.starts_with("HTTP/1.1 200"),
            "connection {number}: {head}"
        );
        idle.extend((!head.contains("connection: close")).then_some(stream));
    }
    ensure!(idle.len() >= 100, "only {} were kept", idle.len());
    Ok(())
}

fn beside_limit(cluster: &Cluster, object: &[u8]) -> anyhow::Result<()> {
    cluster.ask("bucket set slow --max-bandwidth 3MiB/s")?;
    let download = |bucket: &str, file: &str| {
        let mut curl = curl(cluster, &format!("/{bucket}/object"))?;
        Background::start("curl", curl.arg("--output").arg(cluster.folder.join(file)))
    };
    // The gateway and the holder learn of the limit within two seconds.
    std::thread::sleep(Duration::from_secs(2));
    let mut files = Vec::from_iter((0..DOWNLOADS).map(|number| format!("slow-{number}")));
    let slow = files.iter().map(|file| download("slow", file));
    let mut slow = slow.collect::<anyhow::Result<Vec<_>>>()?;
    for number in 0..3 {
        files.push(format!("other-{number}"));
        download("other", &format!("other-{number}"))?.finish(CLIENT_TIMEOUT)?;
    }
    let running = slow.iter().filter(|it| it.is_running()).count();
    ensure!(running > 2, "the other bucket has waited for the slow one");
    for curl in &mut slow {
        curl.finish(CLIENT_TIMEOUT)?;
    }
    for file in files {
        let read = std::fs::read(cluster.folder.join(&file))?;
        ensure!(read == object, "{file} differs");
    }
    Ok(())
}

fn delete_in_bulk(cluster: &Cluster) -> anyhow::Result<()> {
    let keys = (0..1000).map(|number| format!("<Object><Key>logs/{number}</Key></Object>"));
    let body = format!("<Delete>{}</Delete>", String::from_iter(keys));
    let delete = |_| {
        let mut curl = curl(cluster, "/other?delete=")?;
        curl.args(["--header", "content-type: application/xml"]);
        Background::start(
            "curl",
            curl.args(["--output", "/dev/null", "--data", &body]),
        )
    };
    let running = (0..DELETIONS).map(delete);
    for mut curl in running.collect::<anyhow::Result<Vec<_>>>()? {
        curl.finish(CLIENT_TIMEOUT)?;
    }
    Ok(())
}
