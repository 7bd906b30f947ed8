//! The job `cinder`: the guest mounts volumes that Cinder's services make with the driver.
//!
//! `tests/cinder/mounts.py` tells the story, and this passes its lines on to the guest.

use std::time::Duration;

use super::lab::{HOSTS, Lab};
use super::volumes::give_multipath_conf;
use crate::e2e::drivers::{install, python_in};
use crate::repository;
use crate::run::Background;

/// For Cinder's start, and for each of its operations.
const STEP_TIMEOUT: Duration = Duration::from_secs(600);

/// Downloads Cinder, so it has to run before the job loses its route.
pub(super) fn prepare() -> anyhow::Result<()> {
    install("cinder").map(drop)
}

pub(super) fn volumes(lab: &mut Lab) -> anyhow::Result<()> {
    let mut command = python_in(&lab.folder, &install("cinder")?);
    command.arg(repository::root().join("tests/cinder/mounts.py"));
    command.arg(&lab.folder);
    let urls = HOSTS.map(|host| format!("http://{host}:7480"));
    command.args([urls.join(","), lab.token()?]);
    give_multipath_conf(lab)?;
    let mut cinder = Background::start_talking("Cinder", &mut command)?;
    let mut guest = lab.boot()?;
    loop {
        let line = cinder.wait_line("guest ", STEP_TIMEOUT)?;
        match line.split_once(' ').unwrap_or((&line, "")) {
            ("done", _) => return Ok(()),
            ("kill", node) => lab.kill(node.parse()?)?,
            ("start", node) => lab.start_again(node.parse()?)?,
            _ => guest.run(&line)?,
        }
        cinder.say("passed")?;
    }
}
