//! Ordinary users for nodes and commands. Switching to one needs root.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};

use crate::run::expected;

/// A user and group id. It is in no account database, so a test leaves no account behind.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Account(pub(crate) u32);

impl Account {
    /// Runs the nodes, like the package's `hedgerow`.
    pub(crate) const SERVICE: Self = Self(64_101);
    /// A person who is logged in on a server.
    pub(crate) const OPERATOR: Self = Self(64_102);

    /// Makes `command` run as this user, without root's supplementary groups.
    pub(super) fn run(self, command: &mut Command) {
        command.uid(self.0).gid(self.0);
    }

    /// Makes this user the owner of `path`.
    pub(crate) fn give(self, path: &Path) -> anyhow::Result<()> {
        Ok(std::os::unix::fs::chown(path, Some(self.0), Some(self.0))?)
    }
}

/// Bind mounts of a test's folder and program, at paths that every user can reach. The checkout
/// may be below a directory that only root can enter.
pub(super) struct PublicPaths(PathBuf);

impl PublicPaths {
    pub(super) fn mount(folder: &Path, program: &Path) -> anyhow::Result<Self> {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let (pid, number) = (std::process::id(), COUNT.fetch_add(1, Ordering::Relaxed));
        let paths = Self(format!("/tmp/hedgerow-test-{pid}-{number}").into());
        std::fs::create_dir_all(paths.folder())?;
        std::fs::write(paths.program(), "")?;
        for directory in [&paths.0, folder] {
            std::fs::set_permissions(directory, Permissions::from_mode(0o755))?;
        }
        for (source, target) in [(folder, paths.folder()), (program, paths.program())] {
            expected(Command::new("mount").arg("--bind").args([source, &target]))?;
        }
        Ok(paths)
    }

    pub(super) fn folder(&self) -> PathBuf {
        self.0.join("files")
    }

    pub(super) fn program(&self) -> PathBuf {
        self.0.join("hedgerow")
    }
}

impl Drop for PublicPaths {
    fn drop(&mut self) {
        let mounts = [self.folder(), self.program()];
        drop(expected(Command::new("umount").arg("-l").args(mounts)));
        // Not recursively: behind a mount that stayed are the files of a failed test.
        drop(std::fs::remove_file(self.program()));
        drop(std::fs::remove_dir(self.folder()));
        drop(std::fs::remove_dir(&self.0));
    }
}
