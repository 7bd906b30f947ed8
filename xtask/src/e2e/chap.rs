//! One node with CHAP: libiscsi's initiator gets in with the secret, and nobody else does.

use std::path::Path;

use anyhow::{bail, ensure};
use serde_json::json;

use super::{qemu, step};
use crate::cluster::Gateway::{Iscsi, Nbd, Nvme};
use crate::cluster::{CONVERGE_TIMEOUT, Cluster};
use crate::run::{collected, limited};

/// What libiscsi says when a target refuses a login (RFC 7143 11.13.5: status class 2, detail 1).
const REFUSED: &str = "Authentication failure";
const DISK: &str = "guarded";
const USER: &str = "initiator";
const SECRET: &str = "a-long-enough-secret";

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    let plan = Cluster::plan(folder).nodes(1).configure(0, |config| {
        config.serve(&[Iscsi, Nbd, Nvme]);
        config.set(json!({ "iscsi": { "chap_user": USER, "chap_secret": SECRET } }));
    });
    let mut cluster = step("start a node with CHAP", || plan.start())?;
    cluster.ask(&format!("disk create {DISK} 64MiB --replication-factor 1"))?;
    let url = cluster.url(DISK)?;
    let with = |login: &str| url.replacen("iscsi://", &format!("iscsi://{login}"), 1);
    let good = with(&format!("{USER}%{SECRET}@"));
    step("log in with the secret, write and read", || {
        must_log_in(&good)?;
        qemu::io(&good, &["write -P 0x5a 0 4k", "read -P 0x5a 0 4k"])
    })?;
    let wrong = [
        ("another secret", format!("{USER}%another-long-secret@")),
        ("another user", format!("somebody%{SECRET}@")),
        ("no secret", String::new()),
    ];
    for (what, login) in &wrong {
        step(&format!("{what} is refused"), || {
            if logs_in(&with(login))? {
                bail!("it was let in");
            }
            cluster.must_run()
        })?;
    }
    step("NBD and NVMe/TCP do not serve the disk", || {
        let shown = cluster.ask(&format!("disk show {DISK}"))?;
        ensure!(shown["disk"]["urls"] == json!([url]), "{shown}");
        ensure!(shown["disk"]["access_notice"].is_null(), "{shown}");
        let read = qemu::io(&cluster.nodes[0].nbd_url(DISK), &["read 0 4k"]);
        let refusal = read.err().map(|error| format!("{error:#}"));
        let is_hidden = |text: &String| text.contains("no such disk is exported here");
        ensure!(refusal.as_ref().is_some_and(is_hidden), "{refusal:?}");
        Ok(())
    })?;
    step("the secret still opens", || must_log_in(&good))?;
    step("SIGTERM", || cluster.stop())?;
    Ok(format!("{} wrong logins refused", wrong.len()))
}

fn must_log_in(url: &str) -> anyhow::Result<()> {
    match logs_in(url)? {
        true => Ok(()),
        false => bail!("{url}: the login was refused"),
    }
}

/// Whether an initiator gets in at `url` and hears who is there. Any other end than these two, also a
/// time-out, tells nothing and is an error.
fn logs_in(url: &str) -> anyhow::Result<bool> {
    let finished = collected(limited(CONVERGE_TIMEOUT, "iscsi-inq").arg(url))?;
    if finished.status.success() {
        return Ok(true);
    }
    if finished.text.contains(REFUSED) {
        return Ok(false);
    }
    bail!(
        "iscsi-inq {url}: {}\n{}",
        finished.status,
        finished.text.trim_end()
    );
}
