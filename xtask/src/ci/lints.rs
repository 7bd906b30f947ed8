//! The steps `clippy` and `ships`.
//!
//! `xtask/rustc-wrapper.sh` has clippy-driver compile every test harness. A harness is its whole
//! crate with its tests, so the build has linted everything, and cargo replays the warnings.

use std::path::{Path, PathBuf};

use anyhow::ensure;
use serde::Deserialize;

use super::{FEATURES, PROFILE, Tally, build_command};
use crate::repository;
use crate::run::{expected, shown};

/// One line of cargo's JSON output.
#[derive(Deserialize)]
#[serde(tag = "reason", rename_all = "kebab-case")]
enum Message {
    CompilerMessage {
        message: Diagnostic,
    },
    CompilerArtifact {
        profile: Profile,
        executable: Option<PathBuf>,
    },
}

#[derive(Deserialize)]
struct Diagnostic {
    level: String,
    rendered: String,
}

#[derive(Deserialize)]
struct Profile {
    test: bool,
}

/// Fails on any warning of rustc or clippy in the workspace.
pub(super) fn workspace() -> anyhow::Result<Tally> {
    let output = expected(build_command().args(["--all-targets", "--message-format=json"]))?;
    let (warnings, harnesses) = parse(&output);
    ensure!(warnings.is_empty(), "warnings:\n{}", warnings.concat());
    ensure!(!harnesses.is_empty(), "cargo names no test program");
    if let Some(harness) = harnesses.iter().find(|harness| !was_linted(harness)) {
        eprintln!(
            "clippy did not compile {}: linting again",
            harness.display()
        );
        return clippy(&["--workspace", "--all-targets", "--features", FEATURES]);
    }
    Ok(Tally::passed(1))
}

/// The program as it ships, without the features of tests: nothing else here compiles that.
pub(super) fn shipped() -> anyhow::Result<Tally> {
    clippy(&["--package", "hedgerow"])
}

fn clippy(what: &[&str]) -> anyhow::Result<Tally> {
    let mut command = repository::cargo();
    command.args(["clippy", "--profile", PROFILE]).args(what);
    shown(command.args(["--", "-D", "warnings"]))?;
    Ok(Tally::passed(1))
}

/// The warnings, each once, and the test programs.
fn parse(output: &str) -> (Vec<String>, Vec<PathBuf>) {
    let (mut warnings, mut harnesses) = (Vec::new(), Vec::new());
    for message in output.lines().flat_map(serde_json::from_str) {
        match message {
            Message::CompilerMessage { message } => {
                if message.level == "warning" && !warnings.contains(&message.rendered) {
                    warnings.push(message.rendered);
                }
            }
            Message::CompilerArtifact {
                profile,
                executable,
            } => harnesses.extend(executable.filter(|_| profile.test)),
        }
    }
    (warnings, harnesses)
}

/// A plain `cargo test`, or another `RUSTC_WRAPPER`, builds a harness without clippy, and cargo
/// reuses it. clippy-driver records its variable in the dependency file, and rustc does not.
fn was_linted(harness: &Path) -> bool {
    let dependencies = std::fs::read_to_string(harness.with_extension("d"));
    dependencies.is_ok_and(|text| text.contains("# env-dep:CLIPPY_ARGS"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_and_test_programs_are_read_from_the_build() {
        let output = r#"
            {"reason":"compiler-message","message":{"level":"warning","rendered":"unused"}}
            {"reason":"compiler-message","message":{"level":"warning","rendered":"unused"}}
            {"reason":"compiler-artifact","profile":{"test":true},"executable":"deps/a-1"}
            {"reason":"compiler-artifact","profile":{"test":false},"executable":"a"}
            {"reason":"build-finished","success":true}
            Finished `ci` profile"#;
        let expected = (vec!["unused".to_owned()], vec![PathBuf::from("deps/a-1")]);
        assert_eq!(parse(output), expected);
        assert!(!was_linted(Path::new("absent")));
    }
}
