//! Programs that Debian lacks. micromamba installs them from conda-forge, below the target folder.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::Command;

use anyhow::bail;

use super::packages::{find, installing, logged, path_with};
use crate::repository;
use crate::run::expected;

/// The `engines` of `tests/ui/package.json`. Debian has an older release.
const NODE_MAJOR_MIN: u32 = 26;

/// A program that some tests need.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tool {
    /// The S3 service that backups are written to.
    SeaweedFs,
    /// The client of the CSI driver.
    Grpcurl,
    /// Runs the web UI's tests and linters.
    Node,
    /// The linter of the GitHub workflows.
    Actionlint,
}

impl Tool {
    pub(super) const ALL: [Self; 4] =
        [Self::SeaweedFs, Self::Grpcurl, Self::Node, Self::Actionlint];

    /// Its program and its package. The tests' flags are those of these versions.
    fn names(self) -> (&'static str, &'static str) {
        match self {
            Self::SeaweedFs => ("weed", "seaweedfs=4.18"),
            Self::Grpcurl => ("grpcurl", "grpcurl=1.9.3"),
            Self::Node => ("node", "nodejs=26"),
            Self::Actionlint => ("actionlint", "actionlint=1.7.12"),
        }
    }

    /// Whether it is on this machine, or can be installed.
    pub(crate) fn is_available(self) -> bool {
        let (program, package) = self.names();
        self.in_path().is_some() || own(program, package).is_file() || find("micromamba").is_some()
    }

    /// Its program, which is installed if it is missing.
    pub(crate) fn path(self) -> anyhow::Result<PathBuf> {
        let (program, package) = self.names();
        self.in_path()
            .map_or_else(|| conda_forge(program, package), Ok)
    }

    /// `PATH` with its directory first, for scripts that start it by name.
    pub(crate) fn search_path(self) -> anyhow::Result<OsString> {
        path_with(&self.path()?)
    }

    /// Why a test that needs it cannot run.
    pub(crate) fn advice(self) -> String {
        let package = self.names().1.replace('=', " ");
        format!("neither {package} nor micromamba, which installs it, is in PATH")
    }

    fn in_path(self) -> Option<PathBuf> {
        let path = find(self.names().0)?;
        let is_recent = || {
            let version = expected(Command::new(&path).arg("--version")).ok()?;
            let major = version.trim_start_matches('v').split('.').next()?;
            Some(major.parse::<u32>().ok()? >= NODE_MAJOR_MIN)
        };
        (self != Self::Node || is_recent()?).then_some(path)
    }
}

/// The path of `program`, from a package of conda-forge.
pub(crate) fn conda_forge(program: &str, package: &str) -> anyhow::Result<PathBuf> {
    let path = own(program, package);
    if !path.is_file() && find("micromamba").is_none() {
        let path = path.display();
        bail!("put {program} at {path}, or install micromamba, which takes it from conda-forge");
    }
    installing(|| {
        if !path.is_file() {
            let mut command = Command::new("micromamba");
            command.args(["create", "-y", "-p"]).arg(prefix(package));
            logged(
                &format!("installing {package}"),
                command.args(["-c", "conda-forge", package]),
            )?;
        }
        Ok(path)
    })
}

fn prefix(package: &str) -> PathBuf {
    repository::target().join(package.replace('=', "-"))
}

fn own(program: &str, package: &str) -> PathBuf {
    prefix(package).join("bin").join(program)
}
