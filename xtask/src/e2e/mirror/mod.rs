//! SQLite on ext4, a share and a versioned bucket fail over from the cluster `ams` to `fra` and back,
//! and are mirrored to `lon` once `ams` is lost, by the commands of
//! `docs/operations/mirroring.md`.

mod site;

use std::collections::BTreeSet;
use std::io::Write as _;
use std::path::Path;
use std::time::Instant;

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};

use self::site::Site;
use super::erasure::await_coded;
use super::loop_disk::{LoopDisk, need_root};
use super::secure::pages::Line;
use super::{Manual, image, step};
use crate::cluster::{Link, await_mid_round, list, pair, text, wait_for, wait_until};
use crate::run::{collected, expected};

const ONE_COPY: &str = "--replication-factor 1";
/// A file whose round is interrupted.
const LARGE_BYTES: usize = 12 << 20;
/// What the share and the bucket each hold unchanged. The disk holds more.
const BALLAST_BYTES: u64 = 2 << 20;
/// The numbers of the large files that reach `fra`, and of the one that does not.
const MIRRORED: [u64; 2] = [1, 2];
const UNFINISHED: u64 = 3;

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    let mut story = Story::begin(folder, 1, ONE_COPY)?;
    story.fail_over_and_back()
}

pub(super) fn tell_coded(folder: &Path) -> anyhow::Result<String> {
    let mut story = Story::begin(folder, 3, "--erasure 2+1 --erasure-after 1s")?;
    step("the standby is coded", || {
        for (kind, name) in [("disk", "db"), ("disk", "files"), ("bucket", "photos")] {
            await_coded(&story.fra.cluster, kind, name, BALLAST_BYTES)?;
        }
        Ok(())
    })?;
    story.fail_over_and_back()
}

struct Story {
    ams: Site,
    fra: Site,
    /// It is started when `ams` is lost for good.
    lon: Option<Site>,
    link: Link,
    manual: Manual,
    followed: BTreeSet<Line>,
    /// The runbook's `$DIVERGED`.
    diverged: String,
    /// The runbook's `$TOKEN`.
    token: String,
}

impl Story {
    /// `nodes` and `class` are those of `fra`.
    fn begin(folder: &Path, nodes: usize, class: &str) -> anyhow::Result<Self> {
        need_root()?;
        let ams = step("start ams", || {
            Site::start(&folder.join("ams"), 1, ONE_COPY)
        })?;
        let fra = step("start fra", || {
            Site::start(&folder.join("fra"), nodes, class)
        })?;
        step("a failed pairing names address and direction", || {
            fail_to_pair(&ams, &fra)
        })?;
        let mut story = Self {
            link: step("pair them", || pair(&ams.cluster, &fra.cluster))?,
            ams,
            fra,
            lon: None,
            manual: Manual::read()?,
            followed: BTreeSet::new(),
            diverged: String::new(),
            token: String::new(),
        };
        let disk = step("mirror a disk, a share and a bucket", || story.create())?;
        step("the standby refuses clients", || {
            story.fra.check_all_refused()
        })?;
        step("a round resumes after kill -9", || {
            story.resume(&disk, MIRRORED[0], |story| {
                story.fra.kill()?;
                story.link.cut_after(0);
                story.fra.restart()
            })
        })?;
        let synced = Instant::now();
        step("a cut link shows as lag, and the round resumes", || {
            story.resume(&disk, MIRRORED[1], |story| {
                story.link.cut_after(0);
                check_lag(&story.ams, synced)?;
                check_lag(&story.fra, synced)
            })
        })?;
        disk.unmount().map(|()| story)
    }

    fn fail_over_and_back(&mut self) -> anyhow::Result<String> {
        step("a drill has the data, and changes nothing", || self.drill())?;
        let [safe, written] = step("ams dies under load, in a round", || self.lose_ams())?;
        step("fra is promoted by force, and is closed", || self.force())?;
        let at_fra = step("it has one point, and takes writes", || {
            self.run_at_fra(safe, written)
        })?;
        let before = self.link.bytes();
        step("ams returns, and keeps its diverged data", || {
            self.resync(written)
        })?;
        let sent = step("fail back, sending only the difference", || {
            self.follow("Fail back")?;
            let sent = self.link.bytes() - before;
            ensure!(sent < BALLAST_BYTES, "the link carried {sent} bytes");
            Ok(sent)
        })?;
        let at_ams = step("ams equals fra, and takes writes", || {
            self.ams.admit_barred()?;
            let disk = self.ams.open("")?;
            check_large(&disk, false)?;
            same(&self.ams.run("", "read")?, &at_fra)?;
            self.ams.run("", "write back 2")?;
            let found = self.ams.run("", "read")?;
            disk.unmount().map(|()| found)
        })?;
        step("a planned failover loses nothing", || {
            self.follow("Planned failover")?;
            self.fra.admit_barred()?;
            same(&self.fra.read("")?, &at_ams)?;
            self.ams.await_state("secondary", "mirroring")?;
            self.ams.cluster.ask("mirror verify shop")
        })?;
        step("ams is lost for good, and lon takes its place", || {
            self.replace_ams()
        })?;
        self.manual
            .check_all_ran("mirror", |line| self.followed.contains(line))?;
        Ok(format!("the failback sent {} KiB", sent >> 10))
    }

    /// Runs a section of the runbook, and returns what it printed.
    fn follow(&mut self, heading: &str) -> anyhow::Result<String> {
        let mut printed = String::new();
        for line in self.manual.lines(heading)? {
            let sites = [&self.ams, &self.fra].into_iter().chain(&self.lon);
            let mut clusters = sites.map(|site| &site.cluster);
            let cluster = clusters.find(|one| line.cluster == Some(one.name()));
            let mut shell = cluster
                .context("a block names no cluster")?
                .shell(&line.text);
            shell.envs([("HOSTS", "127.0.0.1"), ("DIVERGED", &self.diverged)]);
            shell.envs([("CLASS", "local"), ("TOKEN", &self.token)]);
            let is_invitation = line.text.contains(" peer invite ");
            // A new cluster may need a moment before it can sign, and a handshake may time out.
            let is_pairing = is_invitation || line.text.contains(" peer add ");
            let mut result = Ok(String::new());
            // The runbook says to repeat a demotion until the nodes have seen their hosts leave.
            let waited = wait_until(|| {
                result = expected(&mut shell);
                Ok(!result.as_ref().is_err_and(|error| {
                    let is_in_use = error.to_string().contains("in use");
                    is_pairing || is_in_use && line.text.contains(" demote ")
                }))
            });
            let output = result?;
            waited?;
            if is_invitation {
                let token = output.split_whitespace().max_by_key(|word| word.len());
                token.context("no token")?.clone_into(&mut self.token);
            }
            printed += &output;
            self.followed.insert(line);
        }
        Ok(printed)
    }

    fn create(&self) -> anyhow::Result<LoopDisk> {
        let (ams, fra) = (&self.ams.cluster, &self.fra.cluster);
        ams.ask("peer set fra --class local")?;
        // At this rate kill -9 strikes a round that still runs, and has recorded its cursor.
        fra.ask("peer set ams --class local --bandwidth 2MiB")?;
        ams.ask("disk create db 128MiB --class local --encryption")?;
        ams.ask(
            "disk create files 1GiB --class local --type nfs --export any,no-root-squash,insecure",
        )?;
        ams.ask("bucket create photos --class local --partitions 2")?;
        let disk = self.ams.mount("db", true)?;
        self.ams.await_share("")?;
        self.ams.run("", "prepare")?;
        self.ams.run("", "write first 2")?;
        same(
            &self.ams.run("", "probe")?,
            &json!({ "owner": 200, "anybody": 200 }),
        )?;
        ams.ask("disk create scratch 1MiB --class local")?;
        ams.ask("mirror create db scratch files --to fra --name shop --every 1h --wait")?;
        ams.ask("mirror remove shop scratch --wait")?;
        fra.ask("disk delete scratch --yes")?;
        let added = ams.ask("mirror add shop photos --wait")?;
        let copied = added["mirror"]["last_round"]["copied_bytes"].as_u64();
        ensure!(copied < Some(2 * BALLAST_BYTES), "{added}");
        let standby = fra.ask("disk show db")?;
        ensure!(
            text(&standby, "/disk/policy/encryption")? != "none",
            "{standby}"
        );
        Ok(disk)
    }

    /// Writes a large file, and returns the bytes that its round has copied so far.
    fn begin_round(&self, disk: &LoopDisk, number: u64) -> anyhow::Result<u64> {
        let mut file = std::fs::File::create(disk.mount.join(number.to_string()))?;
        file.write_all(&image::noise(number, LARGE_BYTES))?;
        file.sync_all()?;
        let clusters = [&self.ams.cluster, &self.fra.cluster];
        await_mid_round(clusters, &self.link, "shop", LARGE_BYTES as u64)
    }

    /// `fault` leaves the link cut. A round that began again would send all of the file afterwards.
    fn resume(
        &mut self,
        disk: &LoopDisk,
        number: u64,
        fault: impl FnOnce(&mut Self) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let old = self.fra.await_state("secondary", "mirroring")?;
        let copied = self.begin_round(disk, number)?;
        fault(self)?;
        let stalled = self
            .fra
            .await_mirror(|mirror| mirror["error"].is_string())?;
        same(&stalled["point"], &old["point"])?;
        self.fra.cluster.ask("peer set ams --bandwidth none")?;
        let before = self.link.bytes();
        self.link.restore();
        self.fra
            .await_mirror(|it| it["point"] != old["point"] && it["error"].is_null())?;
        let sent = self.link.bytes() - before;
        ensure!(
            sent < LARGE_BYTES as u64,
            "{copied} bytes were copied, and then {sent} sent"
        );
        self.ams
            .await_mirror(|mirror| mirror["error"].is_null())
            .map(drop)
    }

    fn drill(&mut self) -> anyhow::Result<()> {
        self.follow("Run a drill")?;
        let disk = self.fra.open("-drill")?;
        same(&self.fra.run("-drill", "read")?, &self.ams.read("")?)?;
        self.fra.run("-drill", "write drill 1")?;
        disk.unmount()?;
        self.ams.cluster.ask("mirror sync shop --wait")?;
        self.follow("End the drill")?;
        self.follow("Check the standby").map(drop)
    }

    /// Returns the records that were acknowledged before the last finished point, and before the crash.
    fn lose_ams(&mut self) -> anyhow::Result<[u64; 2]> {
        let disk = self.ams.mount("db", false)?;
        let load = self.ams.start_load()?;
        let safe = load.advance()?;
        self.ams.cluster.ask("mirror sync shop --wait")?;
        self.begin_round(&disk, UNFINISHED)?;
        let written = load.advance()?;
        self.ams.kill()?;
        drop(load);
        // Its device is gone, so the last flush may fail.
        drop(disk.unmount());
        Ok([safe, written])
    }

    fn force(&mut self) -> anyhow::Result<()> {
        let point = text(&self.fra.cluster.ask("mirror show shop")?, "/mirror/point")?;
        let printed = self.follow("Forced failover")?;
        ensure!(
            printed.contains(&format!("{point}, whose age is ")),
            "{printed}"
        );
        let names_grants = printed.contains("photos does not have these settings");
        ensure!(names_grants, "{printed}");
        let statuses = wait_for(
            || self.fra.run("", "probe"),
            |statuses| (statuses["owner"] == 200).then(|| statuses.clone()),
        )?;
        ensure!(statuses["anybody"] == 403, "{statuses}");
        for name in ["db", "files"] {
            let shown = self.fra.cluster.ask(&format!("disk show {name}"))?;
            ensure!(shown["disk"]["closed"] == true, "{shown}");
        }
        self.fra.check_hosts_refused()
    }

    /// Returns all that `fra` has in the end.
    fn run_at_fra(&mut self, safe: u64, written: u64) -> anyhow::Result<Value> {
        self.follow("Admit the hosts")?;
        let disk = self.fra.open("")?;
        check_large(&disk, false)?;
        self.fra.run("", "write fra 3")?;
        let found = self.fra.run("", "read")?;
        let records = |batch: &str| found[batch]["records"].as_u64().unwrap_or(0);
        let is_right = (safe..written).contains(&records("load"))
            && ["first", "fra"].map(records) == [2, 3]
            && found["drill"].is_null();
        ensure!(is_right, "{safe} of {written} records were safe: {found}");
        disk.unmount().map(|()| found)
    }

    fn resync(&mut self, written: u64) -> anyhow::Result<()> {
        self.link.restore();
        self.ams.restart()?;
        self.ams.await_state("primary", "split-brain")?;
        self.fra.await_state("primary", "split-brain")?;
        self.follow("Two primaries")?;
        self.ams.await_state("secondary", "mirroring")?;
        // Unlike a new standby's, the access rules of these disks admit everybody.
        self.ams.check_all_refused()?;
        let snapshots = self.ams.cluster.ask("snapshot list db")?;
        let mut names = list(&snapshots, "snapshots")
            .iter()
            .flat_map(|it| text(it, "/name"));
        let name = names.find(|name| name.starts_with("diverged-"));
        self.diverged = name.with_context(|| snapshots.to_string())?;
        self.follow("Read the diverged data")?;
        let disk = self.ams.open("-diverged")?;
        check_large(&disk, true)?;
        let found = self.ams.run("-diverged", "read")?;
        let has_all = found["load"]["records"].as_u64() >= Some(written);
        ensure!(
            has_all && found["fra"].is_null(),
            "{written} were written: {found}"
        );
        disk.unmount()
    }

    fn replace_ams(&mut self) -> anyhow::Result<()> {
        self.ams.kill()?;
        self.follow("A site is lost for good")?;
        let (peers, points) = (
            self.fra.cluster.ask("peer list")?,
            self.fra.cluster.ask("snapshot list db")?,
        );
        same(&peers["peers"], &json!([]))?;
        same(&points["snapshots"], &json!([]))?;
        let folder = self.fra.cluster.folder.with_file_name("lon");
        self.lon = Some(Site::start(&folder, 1, ONE_COPY)?);
        self.follow("Mirror to a new site")?;
        let lon = self.lon.as_ref().context("lon has started")?;
        let mirror = lon.await_state("secondary", "mirroring")?;
        same(&mirror["disks"], &json!(["db", "files", "photos"]))
    }
}

/// Each cluster in turn names an address at which its peer cannot reach it.
fn fail_to_pair(ams: &Site, fra: &Site) -> anyhow::Result<()> {
    let mut link = Link::default();
    link.cut_after(0);
    let dead = link.relay_to(&ams.node().address)?.to_string();
    for (ams_at, fra_at, direction) in [
        (
            &dead,
            &fra.node().address,
            "this cluster cannot reach peer ams",
        ),
        (
            &ams.node().address,
            &dead,
            "peer ams cannot reach this cluster",
        ),
    ] {
        let token = ams.cluster.invite(&format!("fra --address {ams_at}"))?;
        let line = format!("peer add ams {token} --address {fra_at}");
        let added = collected(&mut fra.cluster.command(&line))?;
        let is_named = added.text.contains(&dead) && added.text.contains(direction);
        ensure!(!added.status.success() && is_named, "{added:?}");
    }
    Ok(())
}

/// The newest finished point was taken before `synced`, and the link is cut.
fn check_lag(site: &Site, synced: Instant) -> anyhow::Result<()> {
    let token = site.cluster.token("lag", "admin")?;
    let least = synced.elapsed().as_secs();
    let cli = site.cluster.ask("mirror show shop")?;
    let rest: Value = serde_json::from_str(&site.get("/api/v1/mirrors/shop", &token)?)?;
    for shown in [&cli["mirror"], &rest] {
        let lag = shown["lag_seconds"].as_u64();
        ensure!(lag >= Some(least), "the lag is at least {least} s: {shown}");
    }
    let sample = || {
        let page = site.get("/metrics", &token)?;
        let line = page
            .lines()
            .find(|line| line.starts_with("hedgerow_mirror_lag_seconds{"));
        let value = line.and_then(|line| line.rsplit(' ').next());
        Ok(json!(
            value.context("no metric of the lag")?.parse::<f64>()?
        ))
    };
    let lag = wait_for(sample, Value::as_f64)?;
    ensure!(
        lag >= least as f64,
        "the lag is at least {least} s, and its metric {lag}"
    );
    Ok(())
}

fn check_large(disk: &LoopDisk, has_unfinished: bool) -> anyhow::Result<()> {
    let path = |number: u64| disk.mount.join(number.to_string());
    for number in MIRRORED
        .into_iter()
        .chain(has_unfinished.then_some(UNFINISHED))
    {
        let found = std::fs::read(path(number)).with_context(|| format!("the file {number}"))?;
        ensure!(
            found == image::noise(number, LARGE_BYTES),
            "the file {number} differs"
        );
    }
    ensure!(
        has_unfinished || !path(UNFINISHED).try_exists()?,
        "the disk has the file of an unfinished round"
    );
    Ok(())
}

fn same(found: &Value, wanted: &Value) -> anyhow::Result<()> {
    ensure!(found == wanted, "found {found}, expected {wanted}");
    Ok(())
}
