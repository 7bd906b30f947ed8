//! A KMIP server and a command: each rotates, goes away, and comes back with other keys.

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, ensure};
use serde_json::json;

use super::{Site, contents};
use crate::cluster::{START_TIMEOUT, free_ports, make_certificate, wait_for};
use crate::e2e::qemu;
use crate::repository;
use crate::run::Background;

/// An authority, and the certificates that it gives the server and the nodes.
fn make_certificates(folder: &Path) -> anyhow::Result<()> {
    let leaf = "-CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE -addext";
    for (name, more) in [
        ("ca", "-addext keyUsage=keyCertSign".to_owned()),
        ("server", format!("{leaf} subjectAltName=IP:127.0.0.1")),
        ("client", format!("{leaf} extendedKeyUsage=clientAuth")),
    ] {
        make_certificate(folder, name, &more)?;
    }
    Ok(())
}

fn wait_for_key_alert(site: &Site, is_firing: bool) -> anyhow::Result<()> {
    let has_alert = |list: &serde_json::Value| {
        let mut alerts = list["alerts"].as_array().into_iter().flatten();
        alerts.any(|alert| alert["kind"] == "key_unavailable")
    };
    let is_reached = |list: &serde_json::Value| (has_alert(list) == is_firing).then_some(());
    wait_for(|| site.cluster.ask("alert list"), is_reached)
}

pub(super) fn kmip(folder: &Path, python: &Path) -> anyhow::Result<()> {
    let own = folder.join("kmip");
    std::fs::create_dir(&own)?;
    make_certificates(&own)?;
    let ports = free_ports(2)?;
    let (port, spare) = (ports[0], ports[1]);
    let serve = |port: u16, database: &str| {
        let mut command = Command::new(python);
        command.arg(repository::root().join("tests/kmip/server.py"));
        command
            .args([&port.to_string(), database])
            .current_dir(&own);
        command.env("PYTHONPYCACHEPREFIX", repository::target().join("pycache"));
        let mut server = Background::start_talking("PyKMIP", &mut command)?;
        server.wait_line("ready", START_TIMEOUT)?;
        anyhow::Ok(server)
    };
    let server = serve(port, "keys.db")?;
    let table = json!({ "kmip": {
        "servers": [format!("127.0.0.1:{port}"), format!("127.0.0.1:{spare}")],
        "ca": "ca.crt",
        "certificate": "client.crt",
        "private_key": "client.key",
    } });
    let site = Site::start(folder, "kmip", &[table])?;
    site.cluster
        .ask("disk create idle 2MiB --encryption --replication-factor 1")?;
    site.import("busy")?;
    site.rotate(2)?;
    let mut qemu_io = Command::new("qemu-io");
    qemu_io.args(["-f", "raw", &site.cluster.url("busy")?]);
    let mut host = Background::start_talking("qemu-io", &mut qemu_io)?;
    let mut write = |value: u8| {
        host.say(&format!("write -P {value} 0 4k"))?;
        host.wait_line("wrote 4096/4096", START_TIMEOUT)
    };
    write(1)?;

    drop(server);
    site.cluster
        .refused("kms status", &format!("KMIP server 127.0.0.1:{port}"))?;
    write(2)?;
    let attach = qemu::io(&site.cluster.url("idle")?, &["read 0 4k"]);
    ensure!(attach.is_err(), "a disk was attached without the server");
    let reason = "the key service (KMS) is unavailable";
    site.cluster.nodes[0].wait_for_log(reason)?;
    site.cluster.refused(
        "disk create new 1MiB --encryption --replication-factor 1",
        reason,
    )?;

    wait_for_key_alert(&site, true)?;

    // The first server answers again, but only the second has the keys.
    let _servers = (serve(port, "empty.db")?, serve(spare, "keys.db")?);
    wait_for(|| site.cluster.ask("kms status"), |_| Some(()))?;
    wait_for_key_alert(&site, false)?;
    qemu::io(&site.cluster.url("idle")?, &["read -P 0 0 4k"])?;
    site.holds("busy", &[&[2; 4096], &contents()[4096..]].concat())
}

pub(super) fn command(folder: &Path) -> anyhow::Result<()> {
    let (own, keys) = (folder.join("command"), folder.join("command/keys"));
    std::fs::create_dir_all(&keys)?;
    let page = std::fs::read_to_string(repository::root().join("docs/operations/encryption.md"))?;
    let script = (page.split("```bash\n").nth(1)).and_then(|rest| rest.split("```").next());
    std::fs::write(
        own.join("keys.sh"),
        script.context("the page has no script")?,
    )?;
    let table = json!({ "command": ["bash", "keys.sh", "keys"] });
    let mut site = Site::start(folder, "command", &[table])?;
    site.import("scripted")?;
    let key = keys.join(site.rotate(1)?);
    ensure!(
        std::fs::read_dir(&keys)?.count() == 2,
        "the old key is gone"
    );

    let right = std::fs::read(&key)?;
    std::fs::write(&key, "another key\n")?;
    site.restart()?;
    site.cluster.refused("kms status", "wrong master key")?;
    site.cluster
        .refused("disk export scripted wrong.raw", "wrong master key")?;
    std::fs::write(&key, right)?;
    // A node caches a failure of its key service for a moment.
    let export = || site.cluster.ask("disk export scripted right.raw");
    wait_for(export, |_| Some(()))?;
    site.holds("scripted", &contents())
}
