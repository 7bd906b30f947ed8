//! The package's systemd generator, which orders `hedgerow-shutdown.service` before network mounts.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use crate::repository;

const SOURCE: &str = "packaging/hedgerow-generator";
const INSTALLED: &str = "lib/systemd/system-generators/hedgerow-generator";

/// Installs it below the prefix `stage`. systemd skips a generator that is not executable.
pub(super) fn stage(stage: &Path) -> anyhow::Result<()> {
    let path = stage.join(INSTALLED);
    super::write(&path, fs::read(repository::root().join(SOURCE))?)?;
    Ok(fs::set_permissions(path, Permissions::from_mode(0o755))?)
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;
    use crate::run::expected;

    #[test]
    fn the_shutdown_unit_precedes_all_network_mounts_unless_the_node_needs_one() {
        let temporary = tempfile::tempdir().unwrap();
        let folder = temporary.path().to_owned();
        stage(&folder).unwrap();
        let (all, none) = ("remote-fs-pre.target open-iscsi.service", "");
        for (fstab, wanted) in [
            ("", all),
            ("a /var/lib/hedgerow/pool-1 xfs nofail 0 0\n", all),
            ("# /var/lib/hedgerow xfs _netdev\n\na / xfs _netdev\n", all),
            ("a /var/lib/hedgerow/pool-1 xfs nofail,_netdev 0 0\n", none),
            ("a /var/lib/hedgerow/ xfs _netdev", none),
            ("a /var/lib/hedgerow/backups nfs defaults\n", all),
            ("a /var nfs defaults\n", none),
            ("a /b xfs _netdev,x-systemd.before=hedgerow.service\n", none),
        ] {
            fs::write(folder.join("fstab"), fstab).unwrap();
            let mut generator = Command::new("sh");
            generator.args([&folder.join(INSTALLED), &folder]);
            expected(generator.env("SYSTEMD_FSTAB", folder.join("fstab"))).unwrap();
            let order = fs::read_to_string(folder.join("hedgerow-shutdown.service.d/mounts.conf"));
            let ending = format!("\nBefore={wanted}\n");
            assert!(order.unwrap().ends_with(&ending), "{fstab}");
        }
    }
}
