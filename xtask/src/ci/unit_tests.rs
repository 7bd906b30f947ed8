//! [`UnitTests`]: the libraries' test programs, listed once and then run without cargo.

use std::path::PathBuf;
use std::process::Command;

use anyhow::bail;
use serde::Deserialize;

use super::{Tally, build_command, libtest_tally};
use crate::run::{collected, expected};

/// Each program, with the output of its `--list`.
pub(crate) struct UnitTests(Vec<(Program, String)>);

/// One of cargo's `compiler-artifact` messages that names an executable.
#[derive(Deserialize)]
struct Program {
    executable: PathBuf,
    manifest_path: PathBuf,
    target: Target,
}

#[derive(Deserialize)]
struct Target {
    kind: Vec<String>,
}

impl Program {
    /// Runs in its package's folder, as it does under cargo.
    fn command(&self) -> Command {
        let folder = self.manifest_path.with_file_name("");
        let mut command = Command::new(&self.executable);
        command.env("CARGO_MANIFEST_DIR", &folder);
        command.current_dir(folder);
        command
    }
}

impl UnitTests {
    /// Builds the programs if they are out of date.
    pub(crate) fn list() -> anyhow::Result<Self> {
        let messages = expected(build_command().args(["--tests", "--message-format=json"]))?;
        let listed = programs(&messages).map(|program| {
            let names = expected(program.command().args(["--list", "--format=terse"]))?;
            Ok((program, names))
        });
        listed.collect::<anyhow::Result<_>>().map(Self)
    }

    /// Runs the tests whose names contain `test`, with a bug planted.
    pub(crate) fn run_with_mutant(&self, test: &str, mutant: &str) -> anyhow::Result<Tally> {
        let mut output = String::new();
        for (program, _) in self.0.iter().filter(|(_, names)| names.contains(test)) {
            let finished = collected(program.command().arg(test).env("HEDGEROW_MUTANT", mutant))?;
            if !finished.status.success() && libtest_tally(&finished.text).failed == 0 {
                bail!("{test}: {}\n{}", finished.status, finished.text.trim_end());
            }
            output += &finished.text;
        }
        Ok(libtest_tally(&output))
    }
}

fn programs(messages: &str) -> impl Iterator<Item = Program> {
    let lines = messages.lines();
    let all = lines.filter_map(|line| serde_json::from_str::<Program>(line).ok());
    all.filter(|program| program.target.kind == ["lib"])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_test_programs_of_libraries_are_taken() {
        let messages = r#"
            {"executable":null,"manifest_path":"a/Cargo.toml","target":{"kind":["lib"]}}
            {"executable":"a-1","manifest_path":"a/Cargo.toml","target":{"kind":["lib"]}}
            {"executable":"b","manifest_path":"b/Cargo.toml","target":{"kind":["bin"]}}
            Finished `ci` profile"#;
        let found: Vec<_> = programs(messages).map(|one| one.executable).collect();
        assert_eq!(found, [PathBuf::from("a-1")]);
    }
}
