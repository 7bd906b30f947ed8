//! A disk's access rules, seen by libiscsi, qemu and libnbd: LUN masking, dedicated proxies, CHAP
//! and QoS limits.
//!
//! A login fetches the rules first, so no step waits for a change to arrive. Rates are checked
//! from above only: a slow machine cannot fail the scenario.

use std::path::Path;
use std::process::Command;
use std::time::Instant;

use anyhow::{Context as _, ensure};

use super::{qemu, step};
use crate::cluster::{CONVERGE_TIMEOUT, Dev, DevStart, free_ports};
use crate::run::{Background, collected, expected, limited};

const DISK: &str = "db";
const TARGET: &str = "iqn.2026-11.io.hedgerow:db";
const HOST: &str = "iqn.2026-01.org.example:host";
const STRANGER: &str = "iqn.2026-01.org.example:stranger";
const SECRET: &str = "the-initiators-secret";
const TARGET_SECRET: &str = "the-targets-secret";

struct Site {
    dev: Dev,
    portal: String,
    nbd: String,
}

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    let mut site = step("start hedgerow dev, create a tenant and its disk", || {
        Site::start(&folder.join("data"))
    })?;
    step("masking by initiator name", || by_name(&site))?;
    step("masking by address ends a session", || by_address(&site))?;
    step("dedicated proxies", || dedicated(&site))?;
    step("CHAP for one disk, mutual too", || chap(&site, folder))?;
    let iops = step("iSCSI and NBD share 100 IOPS", || {
        site.set("--max-iops 100")?;
        rate(&site, 150, "4k")
    })?;
    // The burst is a tenth of a second and one request.
    ensure!(iops <= 100.0 * 300.0 / 289.0, "{iops:.0} IOPS");
    let mib = step("iSCSI and NBD share 4 MiB/s", || {
        site.set("--max-iops none --max-bandwidth 4MiB")?;
        Ok(rate(&site, 24, "256k")? / 4.0)
    })?;
    ensure!(mib <= 4.0 * 12.0 / 11.35, "{mib:.1} MiB/s");
    step("Ctrl-C", || site.dev.interrupt())?;
    Ok(format!("{iops:.0} IOPS of 100, {mib:.1} MiB/s of 4"))
}

impl Site {
    fn start(data: &Path) -> anyhow::Result<Self> {
        let ports = free_ports(2)?;
        let [portal, nbd] = [ports[0], ports[1]].map(|port| format!("127.0.0.1:{port}"));
        let mut start = DevStart::new(data, ports[0]);
        start.arguments = vec![format!("--nbd={nbd}")];
        let dev = start.start()?;
        dev.ask(&["tenant", "create", "acme", "--quota", "1GiB"])?;
        dev.ask(&["disk", "create", DISK, "64MiB", "--tenant", "acme"])?;
        Ok(Self { dev, portal, nbd })
    }

    fn set(&self, flags: &str) -> anyhow::Result<()> {
        let words = ["disk", "set", DISK].into_iter().chain(flags.split(' '));
        self.dev.ask(&words.collect::<Vec<_>>()).map(drop)
    }

    fn iscsi_url(&self, disk: &str) -> String {
        format!("iscsi://{}/iqn.2026-11.io.hedgerow:{disk}/0", self.portal)
    }

    fn nbd_url(&self, disk: &str) -> String {
        format!("nbd://{}/{disk}", self.nbd)
    }

    /// Whether discovery shows the disk to `initiator`; a login has to agree.
    fn is_seen_over_iscsi(&self, initiator: &str) -> anyhow::Result<bool> {
        let portal = format!("iscsi://{}", self.portal);
        let list = expected(client("iscsi-ls").args(["-i", initiator, &portal]))?;
        let login =
            |disk| collected(client("iscsi-inq").args(["-i", initiator, &self.iscsi_url(disk)]));
        let (is_listed, answer) = (list.contains(TARGET), login(DISK)?);
        let agrees = match is_listed {
            true => answer.status.success(),
            false => !answer.status.success() && answer.text == login("missing")?.text,
        };
        ensure!(agrees, "discovery: {list}login: {}", answer.text);
        Ok(is_listed)
    }

    /// Whether NBD lists the disk; opening it has to agree.
    fn is_seen_over_nbd(&self) -> anyhow::Result<bool> {
        let list = expected(client("nbdinfo").args(["--list", &self.nbd_url("")]))?;
        let open = |disk| collected(client("qemu-img").args(["info", &self.nbd_url(disk)]));
        let (is_listed, answer) = (list.contains("export=\"db\""), open(DISK)?);
        let agrees = match is_listed {
            true => answer.status.success(),
            false => {
                !answer.status.success()
                    && answer.text == open("missing")?.text.replace("missing", DISK)
            }
        };
        ensure!(agrees, "list: {list}open: {}", answer.text);
        Ok(is_listed)
    }

    /// Checks who sees the disk: the host and a stranger over iSCSI, and an NBD client.
    fn check_seen(&self, wanted: [bool; 3]) -> anyhow::Result<()> {
        let seen = [
            self.is_seen_over_iscsi(HOST)?,
            self.is_seen_over_iscsi(STRANGER)?,
            self.is_seen_over_nbd()?,
        ];
        ensure!(seen == wanted, "host, stranger, NBD: {seen:?}");
        Ok(())
    }

    fn check_url_count(&self, disk: &str, wanted: usize) -> anyhow::Result<()> {
        let list = self.dev.ask(&["disk", "list"])?;
        let mut disks = list["disks"].as_array().into_iter().flatten();
        let urls = &disks
            .find(|one| one["name"] == disk)
            .context("not listed")?["urls"];
        ensure!(
            urls.as_array().map(Vec::len) == Some(wanted),
            "{disk}: {urls}"
        );
        Ok(())
    }
}

fn client(program: &str) -> Command {
    limited(CONVERGE_TIMEOUT, program)
}

fn by_name(site: &Site) -> anyhow::Result<()> {
    site.check_seen([true; 3])?;
    site.set(&format!("--allow-initiator {HOST}"))?;
    site.check_seen([true, false, false])?;
    site.check_url_count(DISK, 2)?;
    site.set("--allow-initiator any")
}

fn by_address(site: &Site) -> anyhow::Result<()> {
    site.set("--allow-ip 127.0.0.0/8")?;
    site.check_seen([true; 3])?;
    let mut command = Command::new("qemu-io");
    command.args(["-f", "raw", &site.nbd_url(DISK)]);
    let mut session = Background::start_talking("qemu-io", &mut command)?;
    session.say("read 0 4k")?;
    session.wait_line("read 4096/4096", CONVERGE_TIMEOUT)?;
    site.set("--allow-ip 192.0.2.0/24")?;
    site.check_seen([false; 3])?;
    session.say("read 0 4k")?;
    session.wait_line("read failed", CONVERGE_TIMEOUT)?;
    site.set("--allow-ip any")
}

/// Of the nodes of `dev`, the first has the gateways.
fn dedicated(site: &Site) -> anyhow::Result<()> {
    let dedicate = |nodes| site.dev.ask(&["tenant", "set", "acme", "--proxies", nodes]);
    dedicate("node-2")?;
    site.check_seen([false; 3])?;
    site.check_url_count(DISK, 0)?;
    site.check_url_count("demo", 3)?;
    dedicate("node-1")?;
    site.check_seen([true; 3])?;
    site.check_url_count("demo", 0)?;
    dedicate("any").map(drop)
}

fn chap(site: &Site, folder: &Path) -> anyhow::Result<()> {
    let mut arguments = vec!["disk".to_owned(), "set".to_owned(), DISK.to_owned()];
    for (flag, user, secret) in [
        ("chap", "host", SECRET),
        ("mutual-chap", "storage", TARGET_SECRET),
    ] {
        let file = folder.join(flag);
        std::fs::write(&file, secret)?;
        expected(Command::new("chmod").arg("600").arg(&file))?;
        arguments.push(format!("--{flag}-user={user}"));
        arguments.push(format!("--{flag}-secret-file={}", file.display()));
    }
    site.dev
        .ask(&arguments.iter().map(String::as_str).collect::<Vec<_>>())?;
    let url = |secret: &str, target_secret: &str| {
        let url = site
            .iscsi_url(DISK)
            .replace("//", &format!("//host%{secret}@"));
        format!("{url}?target_user=storage&target_password={target_secret}")
    };
    let commands = ["write -P 0x5a 0 4k", "read -P 0x5a 0 4k"];
    qemu::io(&url(SECRET, TARGET_SECRET), &commands)?;
    for (url, refusal) in [
        (site.iscsi_url(DISK), "Authentication failure"),
        (url(TARGET_SECRET, TARGET_SECRET), "Authentication failure"),
        (url(SECRET, "not-the-targets-secret"), "Invalid CHAP_R"),
    ] {
        let login = collected(client("iscsi-inq").arg(&url))?;
        let is_refused = !login.status.success() && login.text.contains(refusal);
        ensure!(is_refused, "{url}: {}", login.text);
    }
    ensure!(!site.is_seen_over_nbd()?, "NBD bypasses CHAP");
    expected(client("iscsi-inq").arg(site.iscsi_url("demo")))?;
    site.set("--no-chap --no-mutual-chap --allow-ip any")
}

/// Requests a second when an iSCSI client writes and an NBD client reads `count` times each.
fn rate(site: &Site, count: u32, size: &str) -> anyhow::Result<f64> {
    let began = Instant::now();
    let start = |arguments: &[&str]| {
        let mut command = Command::new("qemu-img");
        command.args(["bench", "-f", "raw", "-t", "none", "-d", "16", "-s", size]);
        Background::start(
            "qemu-img bench",
            command.args(["-c", &count.to_string()]).args(arguments),
        )
    };
    for mut bench in [
        start(&["-w", &site.iscsi_url(DISK)])?,
        start(&[&site.nbd_url(DISK)])?,
    ] {
        bench.finish(CONVERGE_TIMEOUT)?;
    }
    Ok(f64::from(2 * count) / began.elapsed().as_secs_f64())
}
