//! The guest's root, kernel and emulator: built once from Debian packages, below the target folder.

use std::path::PathBuf;
use std::process::Command;

use crate::ci::packages::require;
use crate::e2e::empty_folder;
use crate::repository;
use crate::run::shown;

/// The Debian release that a guest runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Release {
    /// The oldest one that the Debian package supports.
    Debian12,
    /// Its kernel has NFS over TLS, and NVMe's authentication.
    Debian13,
}

impl Release {
    const fn suite(self) -> &'static str {
        match self {
            Self::Debian12 => "bookworm",
            Self::Debian13 => "trixie",
        }
    }

    /// Its folder's path below the target folder.
    const fn name(self) -> &'static str {
        match self {
            Self::Debian12 => "conformance/guest-bookworm",
            Self::Debian13 => "conformance/guest",
        }
    }

    pub(super) fn folder(self) -> PathBuf {
        repository::target().join(self.name())
    }
}

/// The folder of the usual guest, which also has the emulator.
pub(super) fn folder() -> PathBuf {
    Release::Debian13.folder()
}

/// The scripts that build the guest and run in it.
pub(super) fn scripts() -> PathBuf {
    repository::root().join("tests/conformance")
}

/// Builds it, unless it was built from the present script and list of packages.
pub(super) fn build(release: Release) -> anyhow::Result<()> {
    let script = scripts().join("guest/build.sh");
    let mut recipe = std::fs::read(&script)?;
    let packages = scripts().join(format!("guest/{}.packages", release.suite()));
    recipe.extend(std::fs::read(packages)?);
    let built_from = release.folder().join("recipe");
    if std::fs::read(&built_from).is_ok_and(|built| built == recipe) {
        return Ok(());
    }
    require(&[("debootstrap", "debootstrap"), ("mkfs.ext4", "e2fsprogs")])?;
    eprintln!("-- building the guest, once; this takes some minutes");
    // An interrupted build must leave no mount in a folder that the next one removes.
    let mut command = Command::new("unshare");
    command.args(["--mount", "bash"]).arg(script);
    shown(
        command
            .arg(release.suite())
            .arg(empty_folder(release.name())?),
    )?;
    Ok(std::fs::write(built_from, recipe)?)
}

/// The root's qemu, with the root's libraries and firmware.
pub(super) fn emulator() -> Command {
    let usr = folder().join("root/usr");
    let libraries = usr.join("lib/x86_64-linux-gnu");
    let mut command = Command::new(libraries.join("ld-linux-x86-64.so.2"));
    command.env("QEMU_MODULE_DIR", libraries.join("qemu"));
    command.arg("--library-path").arg(libraries);
    command.arg(usr.join("bin/qemu-system-x86_64"));
    for firmware in ["share/qemu", "share/seabios"] {
        command.arg("-L").arg(usr.join(firmware));
    }
    command
}
