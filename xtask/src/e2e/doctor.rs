//! `hedgerow doctor` and `support-bundle` on a configured server, with and without a quorum.

use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};

use super::step;
use crate::cluster::Gateway::Iscsi;
use crate::cluster::{Cluster, Node, program};
use crate::run::{collected, expected, is_root};

const SECRET: &str = "not-for-the-bundle";

/// A shell on the first server.
struct Server<'a>(&'a Path);

impl Server<'_> {
    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(program());
        command
            .args(line.split(' '))
            .current_dir(self.0)
            .env_clear();
        command
            .env("HOME", self.0)
            .env("HEDGEROW_CONFIG", "node-1.toml");
        command
    }

    fn ask(&self, line: &str) -> anyhow::Result<Value> {
        let text = expected(&mut self.command(&format!("{line} --json")))?;
        serde_json::from_str(&text).context(text)
    }

    /// `doctor` ends with `code`, and prints each of `lines`.
    fn diagnose(&self, code: i32, lines: &[&str]) -> anyhow::Result<()> {
        let ended = collected(&mut self.command("doctor"))?;
        let is_right =
            ended.status.code() == Some(code) && lines.iter().all(|it| ended.text.contains(it));
        ensure!(
            is_right,
            "expected {code} and {lines:?}: {}: {}",
            ended.status,
            ended.text
        );
        Ok(())
    }

    /// A new bundle has each of `parts` in a name or a file, and none of `secrets`.
    fn bundle(&self, file: &str, parts: &[&str], secrets: &[&str]) -> anyhow::Result<()> {
        self.ask(&format!("support-bundle {file}"))?;
        let text = expected(Command::new("tar").arg("-xvzOf").arg(self.0.join(file)))?;
        let lacking = parts.iter().find(|part| !text.contains(**part));
        ensure!(lacking.is_none(), "{file} lacks {lacking:?}");
        ensure!(
            !secrets.iter().any(|secret| text.contains(secret)),
            "{file} has a secret"
        );
        Ok(())
    }
}

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    let (server, keys) = (Server(folder), folder.join("master.keys"));
    let mut cluster = step("start three nodes", || start(&server))?;
    let nodes = &mut cluster.nodes;
    let key = server.ask("key create app")?;
    let secrets = [SECRET, key["secret"].as_str().context("no secret")?];
    server.ask(&format!(
        "disk create open 1GiB --allow-ip any --description {SECRET}"
    ))?;
    server.ask("disk clone open view --read-only --allow-ip any")?;
    step("risks have a cure, and are no failure", || {
        let open = "may write open\n           cure: name the hosts";
        let unsaved = "no backup is scheduled";
        server.diagnose(0, &["ok       clocks", open, "may read view\n", unsaved])
    })?;
    step("every node checks a new backup target", || {
        add_target(&server)
    })?;
    step("a bundle has every node's files", || {
        let parts = [
            "nodes/node-3/config.json",
            "hedgerow_pool",
            "\"usable_bytes\"",
            "info  node-2",
        ];
        server.bundle("all.tar.gz", &parts, &secrets)
    })?;
    step("a key file that the node refuses is a fault", || {
        std::fs::set_permissions(&keys, std::fs::Permissions::from_mode(0o644))?;
        server.diagnose(1, &["broken   keys", "chmod 600"])?;
        Ok(std::fs::set_permissions(
            &keys,
            std::fs::Permissions::from_mode(0o600),
        )?)
    })?;
    step(
        "commands find another node, and both work without a quorum",
        || lose_two(&server, nodes, &secrets),
    )?;
    step("and without any node", || {
        nodes[2].kill()?;
        std::fs::rename(folder.join("node-1/pool-0"), folder.join("unmounted"))?;
        server.diagnose(1, &["pool-0 is missing"])?;
        std::fs::write(
            folder.join("node-1.toml"),
            format!("chap_secret = {SECRET}"),
        )?;
        server.diagnose(1, &["broken   configuration", "at line 1"])?;
        server.bundle("none.tar.gz", &["doctor.json"], &secrets)
    })?;
    if is_root()? {
        step("root's key file belongs to the directory's user", || {
            chown(folder.join("unmounted"), Some(4321), None)?;
            server.ask("kms keygen unmounted/keys")?;
            ensure!(folder.join("unmounted/keys").metadata()?.uid() == 4321);
            Ok(())
        })?;
    }
    Ok("6 diagnoses and 3 bundles".into())
}

fn add_target(server: &Server<'_>) -> anyhow::Result<()> {
    let add = format!(
        "backup target add far {}/absent/backups",
        server.0.display()
    );
    let ended = collected(&mut server.command(&add))?;
    let is_refused = !ended.status.success() && ended.text.contains("on node-3, ");
    ensure!(is_refused, "{}", ended.text);
    server.ask(&format!("{add} --no-check")).map(drop)
}

fn lose_two(server: &Server<'_>, nodes: &mut [Node], secrets: &[&str]) -> anyhow::Result<()> {
    nodes[0].kill()?;
    server.ask("status --wait")?;
    server.ask(&format!(
        "status --connect {},{}",
        nodes[0].address, nodes[2].address
    ))?;
    server.diagnose(
        1,
        &[
            "ok       clocks",
            "far is unusable on node-2",
            "Not checked: node-1",
        ],
    )?;
    nodes[1].kill()?;
    // Each command waits for the quorum until it times out, so they run together.
    let mut list = server.command("alert list");
    let listing = std::thread::spawn(move || collected(&mut list));
    server.diagnose(
        1,
        &["node-2 at 127.0.0.1", "gives no status", "unknown  backups"],
    )?;
    let alerts = listing.join().expect("it does not panic")?.text;
    ensure!(alerts.contains("no_quorum"), "{alerts}");
    server.bundle(
        "one.tar.gz",
        &["nodes/node-3/metrics.txt", "this-server/config.json"],
        secrets,
    )
}

fn start(server: &Server<'_>) -> anyhow::Result<Cluster> {
    let plan = Cluster::plan(server.0).key_file().configure(.., |config| {
        config.serve(&[Iscsi]);
        config.set(json!({ "iscsi": { "chap_user": "host", "chap_secret": SECRET } }));
        // So that the nodes' CHAP does not protect the disk `open`.
        config.set(json!({ "iscsi": { "exports": ["guarded"] } }));
    });
    // Not `start`, since `status --wait` must do the waiting.
    let mut cluster = plan.prepare()?;
    cluster.nodes.iter_mut().try_for_each(Node::start)?;
    let first = server.ask("status --wait")?;
    ensure!(
        first["shards"][0].is_object() && first["disk_health"].is_array(),
        "too early: {first}"
    );
    cluster.wait_until_whole()?;
    Ok(cluster)
}
