//! The job `package`: the guest installs the Debian package, and runs its unit under systemd.

use super::lab::Lab;
use crate::dist;
use crate::e2e::cluster::program;
use crate::e2e::step;

pub(super) fn service(lab: &mut Lab) -> anyhow::Result<()> {
    let (programs, out) = (program().with_file_name(""), lab.folder.join("dist"));
    let packages = step("make the packages", || dist::make(&programs, &out))?;
    lab.give(&packages.deb, "hedgerow.deb")?;
    let mut guest = lab.boot()?;
    guest.run("start_iscsid; package_start_systemd")?;
    for step in ["install", "serve", "restart", "purge"] {
        guest.run(&format!("package_inside package_{step}"))?;
    }
    Ok(())
}
