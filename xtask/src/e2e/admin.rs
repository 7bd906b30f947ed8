//! An operator's commands against three node processes: sizes, space, error codes, protection,
//! prompts on a terminal, clients of a deleted disk, and the loss of a node.

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};

use super::{qemu, step};
use crate::cluster::Gateway::Iscsi;
use crate::cluster::{CONVERGE_TIMEOUT, Cluster, program, whole};
use crate::run::{Background, collected, expected, limited};

/// 1.1 GiB, rounded up to a block of 512 bytes.
const DISK_BYTES: u64 = 1_181_116_416;
const WRITTEN_BYTES: u64 = 4 << 20;

/// An operator who talks to the first node.
struct Operator(Cluster);

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    // No file system has the last node's capacity.
    let plan = Cluster::plan(folder).key_file().serve(0, &[Iscsi]);
    let plan = plan.configure(2, |config| config.pools[0].capacity = "512Pi");
    let mut operator = Operator(step("start three nodes", || plan.start())?);
    step("status shows space, and warns of a capacity", || {
        operator.fresh_status()
    })?;
    let url = step("a new disk serves at once", || operator.create_and_write())?;
    step("usage follows writes and trims", || operator.usage(&url))?;
    step("refusals have codes", || operator.refusals())?;
    step("a protected disk stays whole", || operator.protection())?;
    step("a terminal is asked first", || operator.prompts())?;
    step("a deleted disk's client needs admitting", || {
        operator.admission()
    })?;
    step("a clone takes its parent's name", || operator.renaming())?;
    step("backups follow a renamed disk", || {
        operator.renamed_backups(folder)
    })?;
    step("a new cluster needs no upgrade", || {
        let levels = operator.0.ask("cluster upgrade")?;
        ensure!(
            levels["feature_level"] == levels["newest_level"],
            "{levels}"
        );
        ensure!(
            levels["nodes"][2]["feature_level"] == levels["newest_level"],
            "{levels}"
        );
        Ok(())
    })?;
    step("a lost node degrades the cluster", || {
        operator.0.nodes[2].kill()?;
        let status = operator.0.wait_until("status", |status| {
            status["health"] == "degraded" && status["silent_nodes"] == json!(["node-3"])
        })?;
        let pool = pool_of(&status, "node-3")?;
        ensure!(
            pool["state"] == "unknown" && pool["used_bytes"].is_null(),
            "{status}"
        );
        Ok(())
    })?;
    Ok("every command answered as documented".into())
}

fn pool_of<'a>(status: &'a Value, node: &str) -> anyhow::Result<&'a Value> {
    let mut pools = status["pools"].as_array().into_iter().flatten();
    let pool = pools.find(|pool| pool["node"] == node);
    pool.with_context(|| format!("no pool of {node}: {status}"))
}

fn url_of(answer: &Value) -> anyhow::Result<String> {
    let url = answer["disk"]["urls"][0].as_str();
    Ok(url.with_context(|| format!("no URL: {answer}"))?.to_owned())
}

impl Operator {
    fn refused(&self, line: &str, code: &str) -> anyhow::Result<()> {
        let finished = collected(self.0.command(line).arg("--json"))?;
        let text = finished.text;
        let answer: Value = serde_json::from_str(&text).with_context(|| text.clone())?;
        let is_refused = finished.status.code() == Some(1) && answer["error"]["code"] == code;
        ensure!(is_refused, "{line}: expected {code}: {text}");
        Ok(())
    }

    /// Runs a command on a pseudo-terminal, types `answer`, and returns whether it was asked.
    fn on_terminal(&self, line: &str, answer: &str) -> anyhow::Result<bool> {
        let mut command = limited(CONVERGE_TIMEOUT, "sh");
        let shell = r#"echo "$1" | script -qc "\"\$HEDGEROW\" $2" /dev/null"#;
        command.args(["-c", shell, "sh", answer, line]);
        command
            .env("HEDGEROW", program())
            .env("HEDGEROW_CONNECT", &self.0.nodes[0].address);
        Ok(expected(command.env("SHELL", "/bin/sh"))?.contains("[y/N]"))
    }

    fn renaming(&self) -> anyhow::Result<()> {
        let url = url_of(&self.0.ask("disk create vm 1GiB")?)?;
        qemu::io(&url, &["write -P 1 0 1M"])?;
        self.0.ask("disk clone vm copy")?;
        qemu::io(&url, &["write -P 2 0 1M"])?;
        self.refused("disk rename copy vm", "exists")?;
        let former = url_of(&self.0.ask("disk rename vm vm-old")?)?;
        let renamed = self.0.ask("disk rename copy vm")?;
        ensure!(renamed["disk"]["parent"]["disk"] == "vm-old", "{renamed}");
        qemu::io(&url, &["read -P 1 0 1M"])?;
        qemu::io(&former, &["read -P 2 0 1M"])?;
        self.refused("disk show copy", "not_found")
    }

    fn renamed_backups(&self, folder: &Path) -> anyhow::Result<()> {
        let target = folder.join("backups").display().to_string();
        let ask = |line: &str| self.0.ask(&line.replace("TARGET", &target));
        let first = ask("backup create vm TARGET --encrypt")?;
        ask("disk rename vm vm2")?;
        let second = ask("backup create vm2 TARGET")?;
        ensure!(
            second["backup"]["base"] == first["backup"]["id"],
            "{second}"
        );
        let base = second["backup"]["snapshot"]
            .as_str()
            .context("no snapshot")?;
        ask(&format!("snapshot delete vm2@{base} --force"))?;
        ask("disk rename vm2 vm3")?;
        ask("disk set vm3 --allow-ip 127.0.0.0/8")?;
        let restored = ask("backup restore TARGET vm3 restored")?;
        ensure!(restored.to_string().contains("127.0.0.0/8"), "{restored}");
        qemu::io(&url_of(&restored)?, &["read -P 1 0 1M"])?;
        let third = ask("backup create vm3 TARGET")?;
        ensure!(third["backup"]["master_key"].is_string(), "{third}");
        Ok(())
    }

    fn fresh_status(&self) -> anyhow::Result<()> {
        let status = self.0.wait_until("status", |status| {
            let is_sized =
                pool_of(status, "node-3").is_ok_and(|pool| pool["file_system_bytes"].is_u64());
            whole(status, 3).is_some() && status["health"] == "ok" && is_sized
        })?;
        let capacity = (40_u64 << 30) + (512 << 50);
        ensure!(status["capacity_bytes"] == capacity, "{status}");
        let sum = |pointer| crate::cluster::pool_sum(&status, pointer);
        ensure!(sum("/space/journal_bytes") > Some(0), "{status}");
        let used = sum("/space/metadata_bytes").context("a pool has no figures")?;
        ensure!(status["used_bytes"] == used, "{status}");
        let text = expected(&mut self.0.command("status"))?;
        ensure!(
            text.contains("warning: pool pool-0 of node node-3 has a capacity of 512 PiB"),
            "{text}"
        );
        Ok(())
    }

    fn create_and_write(&self) -> anyhow::Result<String> {
        let created = self
            .0
            .ask("disk create db 1.1G --compression --description a\u{1b}[2J")?;
        ensure!(created["disk"]["size_bytes"] == DISK_BYTES, "{created}");
        ensure!(created["disk"]["used_bytes"] == 0, "{created}");
        let url = url_of(&created)?;
        qemu::io(&url, &[&format!("write -P 0x5a 0 {WRITTEN_BYTES}")])?;
        let text = expected(&mut self.0.command("disk show db"))?;
        ensure!(
            text.contains(r"a\u{1b}[2J") && !text.contains('\u{1b}'),
            "{text:?}"
        );
        Ok(url)
    }

    fn usage(&self, url: &str) -> anyhow::Result<()> {
        let shown = self.0.wait_until("disk show db", |shown| {
            shown["disk"]["used_bytes"] == WRITTEN_BYTES
        })?;
        let stored = shown["disk"]["stored_bytes"].as_u64().unwrap_or(0);
        ensure!(
            (1..WRITTEN_BYTES / 2).contains(&stored),
            "not compressed: {shown}"
        );
        let mut trim = limited(CONVERGE_TIMEOUT, "qemu-io");
        expected(trim.args(["-f", "raw", "-d", "unmap", "-c", "discard 0 2M", url]))?;
        self.0.wait_until("disk list", |list| {
            list["disks"][0]["used_bytes"] == WRITTEN_BYTES / 2
        })?;
        Ok(())
    }

    fn refusals(&self) -> anyhow::Result<()> {
        for (line, code) in [
            ("disk create db 1G", "exists"),
            ("disk create odd 1000001", "invalid"),
            ("disk create odd 1,5G", "invalid"),
            ("disk create Odd 1G", "invalid"),
            ("disk resize db 1000001", "invalid"),
            ("disk resize db 4096", "invalid"),
            ("disk resize db 200M", "invalid"),
            ("disk admit db nobody", "invalid"),
            ("disk show nothing", "not_found"),
            ("disk delete nothing", "not_found"),
            ("drain nobody", "not_found"),
            ("shard split 999", "not_found"),
        ] {
            self.refused(line, code)?;
        }
        Ok(())
    }

    fn protection(&self) -> anyhow::Result<()> {
        let created = self.0.ask("disk create safe 1Gi --protect")?;
        ensure!(created["disk"]["protected"] == true, "{created}");
        self.refused("disk delete safe --yes", "protected")?;
        self.refused("disk resize safe 0.5G", "protected")?;
        self.0.ask("disk resize safe 2G")?;
        for protect in [false, true, false] {
            let set = self.0.ask(&format!("disk set safe --protect {protect}"))?;
            ensure!(set["disk"]["protected"] == protect, "{set}");
        }
        Ok(())
    }

    fn prompts(&self) -> anyhow::Result<()> {
        for (line, answer, is_asked, gibibytes) in [
            ("disk resize safe 3G", "n", false, 3_u64),
            ("disk resize safe 2G", "n", true, 3),
            ("disk resize safe 2G", "y", true, 2),
            ("disk resize safe 1G --yes", "n", false, 1),
            ("disk resize db 1G --yes >/dev/null", "n", false, 1),
            ("disk delete safe", "", true, 1),
        ] {
            ensure!(self.on_terminal(line, answer)? == is_asked, "{line}");
            let shown = self.0.ask("disk show safe")?;
            ensure!(
                shown["disk"]["size_bytes"] == gibibytes << 30,
                "{line}: {shown}"
            );
        }
        ensure!(self.on_terminal("disk delete safe", "yes")?, "not asked");
        self.refused("disk show safe", "not_found")
    }

    fn admission(&self) -> anyhow::Result<()> {
        let url = url_of(&self.0.ask("disk create web 64M")?)?;
        let mut command = Command::new("qemu-io");
        let mut host = Background::start_talking("qemu-io", command.args(["-f", "raw", &url]))?;
        host.say("write 0 4k")?;
        let shown = self.0.wait_until("disk show web", |shown| {
            let disk = &shown["disk"];
            disk["attached_to"] == json!(["node-1"]) && disk["clients"][0]["node"] == "node-1"
        })?;
        let client = &shown["disk"]["clients"][0]["name"];
        self.refused("disk resize web 32M --yes", "in_use")?;
        self.refused("disk delete web", "in_use")?;
        self.0.ask("disk delete web --force")?;
        let text = expected(&mut self.0.command("disk create web 64M"))?;
        host.kill()?;
        ensure!(text.contains("hedgerow disk admit web --all"), "{text}");
        ensure!(text.contains("disk set web --allow-ip RANGE"), "{text}");
        let shown = self.0.ask("disk show web")?;
        ensure!(
            shown["disk"]["refused_clients"] == json!([client]),
            "{shown}"
        );
        let client = client.as_str().context("a client has a name")?;
        let admitted = self.0.ask(&format!("disk admit web {client}"))?;
        ensure!(
            admitted["disk"]["refused_clients"] == json!([]),
            "{admitted}"
        );
        qemu::io(&url, &["read -P 0 0 4k"])
    }
}
