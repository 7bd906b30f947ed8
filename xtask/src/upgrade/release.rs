//! The releases that this build upgrades from. Their programs are built from this repository's
//! history and cached below `target/`.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, bail};

use super::script::{self, Script};
use crate::ci::PROFILE;
use crate::e2e::empty_folder;
use crate::repository;
use crate::run::{collected, expected, shown};

/// The feature level of 1.0.0. This build migrates a cluster below it at its start.
pub(crate) const OLDEST_SERVING_LEVEL: u64 = 24;

/// Oldest first.
pub(crate) const RELEASES: &[Release] = &[
    Release {
        name: "20944dd",
        commit: "20944dd77766e0dbaed70073b8dfebae4ef4631c",
        level: 1,
        script: script::DISKS,
    },
    Release {
        name: "0377011",
        commit: "03770113a7f3142175cf6d519a00611046cd07df",
        level: 10,
        script: script::SERVICES,
    },
    Release {
        name: "8905c1a4",
        commit: "8905c1a43a755a2c4a94d20cf9b71209c75ed276",
        level: 16,
        script: script::STORAGE_STATES,
    },
    Release {
        name: "90c38a77",
        commit: "90c38a77bc15ec1481aa9c6633160708bee096e4",
        level: 23,
        script: script::CODING_AND_LOGS,
    },
    Release {
        name: "99a7f394",
        commit: "99a7f3949b9a22d6130fea3fa27b022c4755bcb6",
        level: 24,
        script: script::OPEN_AND_CLUSTERED,
    },
];

pub(crate) struct Release {
    /// An abbreviation of `commit`.
    name: &'static str,
    commit: &'static str,
    /// The feature level of a cluster that it forms.
    pub(crate) level: u64,
    /// Of its fixture.
    pub(crate) script: Script,
}

impl Release {
    /// Its name in paths and messages.
    pub(crate) fn name(&self) -> &'static str {
        self.name
    }
}

/// The path of the program; the first call builds it.
pub(super) fn program(release: &Release) -> anyhow::Result<PathBuf> {
    let cache = format!("upgrade/{}", release.name());
    let program = repository::target().join(&cache).join("hedgerow");
    if program.is_file() {
        return Ok(program);
    }
    let source = empty_folder(&format!("{cache}/source"))?;
    extract(&repository::root(), release.commit, &source)?;
    eprintln!(
        "-- building {}; later runs reuse {}",
        release.name(),
        program.display()
    );
    // Beside the source, so that an interrupted build resumes.
    let build = source.with_file_name("build");
    let mut cargo = repository::cargo();
    cargo.args([
        "build",
        "--locked",
        "--profile",
        PROFILE,
        "--bin",
        "hedgerow",
    ]);
    // From the repository's root: inside `source` cargo would merge both trees'
    // `.cargo/config.toml`.
    cargo.arg("--manifest-path").arg(source.join("Cargo.toml"));
    shown(cargo.arg("--target-dir").arg(&build))?;
    std::fs::rename(build.join(PROFILE).join("hedgerow"), &program)?;
    for folder in [source, build] {
        std::fs::remove_dir_all(&folder).with_context(|| folder.display().to_string())?;
    }
    Ok(program)
}

/// Puts the tree of `commit` into the empty folder `source`.
fn extract(repository: &Path, commit: &str, source: &Path) -> anyhow::Result<()> {
    let git = || {
        let mut git = Command::new("git");
        git.current_dir(repository);
        git
    };
    if !collected(git().args(["cat-file", "-e", commit]))?
        .status
        .success()
    {
        bail!(
            "commit {commit} is not in this repository: in a shallow clone run `git fetch \
             --unshallow`, or name a build of that commit with --old BINARY"
        );
    }
    let archive = source.join("source.tar");
    expected(git().args(["archive", commit, "--output"]).arg(&archive))?;
    expected(
        Command::new("tar")
            .arg("-xf")
            .arg(&archive)
            .current_dir(source),
    )?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clone_without_the_release_is_told_what_to_do() {
        let temporary = tempfile::tempdir().unwrap();
        let folder = temporary.path().to_owned();
        expected(Command::new("git").arg("init").arg(&folder)).unwrap();
        let text = extract(&folder, RELEASES[0].commit, &folder)
            .unwrap_err()
            .to_string();
        assert!(
            text.contains("git fetch --unshallow") && text.contains("--old"),
            "{text}"
        );
    }
}
