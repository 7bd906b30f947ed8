//! The last release's `hedgerow`, built from this repository's history and cached below `target/`.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, bail};

use crate::ci::PROFILE;
use crate::e2e::empty_folder;
use crate::repository;
use crate::run::{collected, expected, shown};

/// The commit of the last release.
const COMMIT: &str = "20944dd77766e0dbaed70073b8dfebae4ef4631c";

/// The release's name in paths and messages.
pub(super) fn name() -> &'static str {
    &COMMIT[..7]
}

/// The path of the program; the first call builds it.
pub(super) fn program() -> anyhow::Result<PathBuf> {
    let cache = format!("upgrade/{}", name());
    let program = repository::target().join(&cache).join("hedgerow");
    if program.is_file() {
        return Ok(program);
    }
    let source = empty_folder(&format!("{cache}/source"))?;
    extract(&repository::root(), COMMIT, &source)?;
    eprintln!(
        "-- building {}; later runs reuse {}",
        name(),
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
        let folder = std::env::temp_dir().join(format!("hedgerow-shallow-{}", std::process::id()));
        expected(Command::new("git").arg("init").arg(&folder)).unwrap();
        let text = extract(&folder, COMMIT, &folder).unwrap_err().to_string();
        std::fs::remove_dir_all(&folder).unwrap();
        assert!(
            text.contains("git fetch --unshallow") && text.contains("--old"),
            "{text}"
        );
    }
}
