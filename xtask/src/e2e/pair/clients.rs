//! [`Clients`]: verified load on the virtual address, over iSCSI, NBD, NFS and S3 at once.
//!
//! qemu reconnects by itself. curl is run again after a broken connection, as every S3 library
//! does, but an error from the server ends the load.

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, bail, ensure};
use serde_json::json;

use super::site::Site;
use super::upload::Upload;
use crate::cluster::{CONVERGE_TIMEOUT, Gateway};
use crate::e2e::load::{Load, REGION_BYTES};
use crate::e2e::qemu;
use crate::run::{collected, expected, limited};

/// Operations of each client that must succeed after each event.
const OPERATIONS: u64 = 10;
const PAUSE: Duration = Duration::from_millis(50);
/// curl's exit codes for a connection that was refused, timed out or broke.
const BROKEN: [i32; 6] = [7, 18, 28, 52, 55, 56];

pub(super) struct Clients {
    folder: PathBuf,
    /// By protocol, with qemu's name of the disk or file.
    loads: Vec<(&'static str, String, Load)>,
    objects: Arc<Progress>,
    /// The URL of an object, and the key for it.
    object: (String, String),
    object_load: Option<JoinHandle<anyhow::Result<()>>>,
}

#[derive(Default)]
struct Progress {
    stop: AtomicBool,
    rounds: AtomicU64,
    longest_ms: AtomicU64,
}

/// qemu's name of the NBD export `disk`, which it tries to reach again for `patience`.
pub(super) fn nbd(host: IpAddr, disk: &str, patience: Duration) -> String {
    let server = json!({ "type": "inet", "host": host.to_string(), "port": "10809" });
    let file = json!({
        "driver": "nbd", "server": server, "export": disk, "reconnect-delay": patience.as_secs(),
    });
    format!("json:{}", json!({ "driver": "raw", "file": file }))
}

/// Makes a file of zeros in a new share.
fn nfs_file(site: &Site) -> anyhow::Result<String> {
    site.cluster
        .ask("disk create files 1GiB --type nfs --export any,no-root-squash,insecure")?;
    let (url, bytes) = (format!("nfs://{}/files/image", site.address), REGION_BYTES);
    let create = ["create", "-f", "raw", &url, &bytes.to_string()];
    expected(limited(CONVERGE_TIMEOUT, "qemu-img").args(create))?;
    // libnfs ignores the write verifier, so it must not depend on an unstable allocation.
    let [ones, zeros] = [1, 0].map(|byte| format!("write -P {byte} 0 {bytes}"));
    qemu::io(&url, &[&ones, &zeros])?;
    Ok(url)
}

impl Clients {
    pub(super) fn start(site: &Site, folder: &Path) -> anyhow::Result<Self> {
        site.cluster.ask("disk create for-iscsi 1GiB")?;
        site.cluster.ask("disk create for-nbd 1GiB")?;
        let shown = site.cluster.ask("disk show for-iscsi")?;
        let [iscsi, _nbd] = &shown["disk"]["urls"].as_array().context("no URLs")?[..] else {
            bail!("one URL for each protocol is expected: {shown}");
        };
        let iscsi = iscsi.as_str().context("a URL is text")?.to_owned();
        let portal = format!("iscsi://{}/", SocketAddr::new(site.address, 3260));
        ensure!(iscsi.starts_with(&portal), "{iscsi} is not at {portal}");
        let mut urls = vec![
            ("iSCSI", iscsi),
            ("NBD", nbd(site.address, "for-nbd", CONVERGE_TIMEOUT)),
        ];
        // qemu's URLs of NFS have no form for an IPv6 address.
        if site.address.is_ipv4() {
            urls.push(("NFS", nfs_file(site)?));
        }
        let mut loads = Vec::new();
        for (seed, (protocol, url)) in (1..).zip(urls) {
            let load = Load::start(&url, seed)?;
            loads.push((protocol, url, load));
        }
        site.cluster.ask("bucket create objects")?;
        let key = site.cluster.ask("key create test")?;
        let text = |name: &str| key[name].as_str().context("the key is incomplete");
        let user = format!("{}:{}", text("id")?, text("secret")?);
        let url = format!(
            "http://{}/objects/n",
            SocketAddr::new(site.address, Gateway::S3.standard_port())
        );
        let objects = Arc::<Progress>::default();
        let progress = Arc::clone(&objects);
        Ok(Self {
            folder: folder.to_owned(),
            loads,
            objects,
            object: (url.clone(), user.clone()),
            object_load: Some(std::thread::spawn(move || count(&url, &user, &progress))),
        })
    }

    /// Waits until every client has got further, and tells each one's slowest operation since the
    /// last call.
    pub(super) fn advance(&mut self) -> anyhow::Result<String> {
        let mut pauses = Vec::new();
        for (protocol, _, load) in &mut self.loads {
            load.advance(OPERATIONS)?;
            pauses.push(format!(
                "{protocol} {:.2} s",
                load.take_longest().as_secs_f64()
            ));
        }
        let goal = self.objects.rounds.load(Relaxed) + 2;
        while self.objects.rounds.load(Relaxed) < goal {
            if (self.object_load.as_ref()).is_none_or(JoinHandle::is_finished) {
                self.stop_objects()?;
                bail!("the S3 load has ended");
            }
            std::thread::sleep(PAUSE);
        }
        let longest = Duration::from_millis(self.objects.longest_ms.swap(0, Relaxed));
        pauses.push(format!("S3 {:.2} s", longest.as_secs_f64()));
        Ok(pauses.join(", "))
    }

    pub(super) fn begin_upload(&self) -> anyhow::Result<Upload> {
        let (url, user) = &self.object;
        Upload::begin(&curl(&format!("{url}-slow"), user))
    }

    fn stop_objects(&mut self) -> anyhow::Result<()> {
        self.objects.stop.store(true, Relaxed);
        let thread = self.object_load.take().context("it was stopped before")?;
        thread.join().map_err(|_| anyhow!("the S3 load panicked"))?
    }

    /// Stops them, and compares all that they have written.
    pub(super) fn finish(mut self) -> anyhow::Result<()> {
        self.stop_objects()?;
        let (written, read) = (self.folder.join("written"), self.folder.join("read"));
        for (protocol, url, load) in &mut self.loads {
            std::fs::write(&written, load.finish()?.contents)?;
            let mut command = limited(CONVERGE_TIMEOUT, "qemu-img");
            command.args(["dd", "-f", "raw", "-O", "raw", "bs=1M"]);
            command.arg(format!("count={}", REGION_BYTES >> 20));
            command.args([format!("if={url}"), format!("of={}", read.display())]);
            expected(&mut command)?;
            qemu::same(&written, &read).context(*protocol)?;
        }
        Ok(())
    }
}

impl Drop for Clients {
    fn drop(&mut self) {
        drop(self.stop_objects());
    }
}

fn curl(url: &str, user: &str) -> Command {
    let mut curl = Command::new("curl");
    curl.args(["-q", "-gsS", "--fail-with-body", "--noproxy", "*"]);
    curl.args(["-u", user, "--aws-sigv4", "aws:amz:us-east-1:s3"]);
    curl.args(["-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD", url]);
    curl
}

/// Overwrites one object with 0, 1, 2 and so on, and reads each number back.
fn count(url: &str, user: &str, progress: &Progress) -> anyhow::Result<()> {
    let request = |arguments: &[&str]| {
        let began = Instant::now();
        loop {
            let ended = collected(curl(url, user).args(["--max-time", "5"]).args(arguments))?;
            if ended.status.success() {
                let took_ms = u64::try_from(began.elapsed().as_millis())?;
                progress.longest_ms.fetch_max(took_ms, Relaxed);
                return Ok(ended.text);
            }
            let is_broken = ended.status.code().is_some_and(|it| BROKEN.contains(&it));
            let is_refused = ended.text.contains("hands its clients over");
            ensure!(
                (is_broken || is_refused) && began.elapsed() < CONVERGE_TIMEOUT,
                "S3: {}",
                ended.text
            );
            std::thread::sleep(PAUSE);
        }
    };
    while !progress.stop.load(Relaxed) {
        let number = progress.rounds.load(Relaxed).to_string();
        request(&["-X", "PUT", "-H", "content-type: text/plain", "-d", &number])?;
        std::thread::sleep(PAUSE);
        let read = request(&[])?;
        ensure!(read == number, "S3: {number} was written, and {read} read");
        progress.rounds.fetch_add(1, Relaxed);
    }
    Ok(())
}
