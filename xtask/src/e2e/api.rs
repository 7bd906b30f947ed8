//! The REST API of `hedgerow dev`: a walk through it as a user, then schemathesis against its
//! OpenAPI document. The tests are in `tests/api`.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context as _;

use super::step;
use crate::ci::packages::virtual_environment;
use crate::cluster::start_with_api;
use crate::repository;
use crate::run::expected;

/// Random cases for each operation. The manual gives the command for a thorough run.
const EXAMPLES: &str = "5";

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    let python = step("install schemathesis", python)?;
    let (mut dev, url, token) = step("start hedgerow dev", || start_with_api(folder))?;
    let run = |arguments: &[&str]| {
        let mut command = Command::new(&python);
        // Both tools leave caches in the working directory.
        command.current_dir(folder).env("PYTHONPATH", tests());
        command
            .env("PYTHONPYCACHEPREFIX", repository::target().join("pycache"))
            .env("NO_PROXY", "127.0.0.1");
        command
            .env("HEDGEROW_API", &url)
            .env("HEDGEROW_TOKEN", &token);
        expected(command.args(arguments))
    };
    let file = |name| tests().join(name).display().to_string();
    let walked = step("walk through the API", || {
        run(&[
            "-m",
            "pytest",
            "-q",
            "-p",
            "no:cacheprovider",
            &file("test_walk.py"),
            &file("test_conditions.py"),
        ])
    })?;
    let generated = step("run schemathesis", || {
        let (config, document) = (
            file("schemathesis.toml"),
            format!("{url}/api/v1/openapi.json"),
        );
        let tool = [
            "-m",
            "schemathesis.cli",
            "--config-file",
            &config,
            "run",
            &document,
        ];
        let short = [
            "--phases",
            "examples,fuzzing",
            "--generation-deterministic",
            "-n",
            EXAMPLES,
        ];
        run(&[&tool[..], &short].concat())
    })?;
    dev.interrupt()?;
    let line = |text: &str, mark| {
        let found = text.lines().rfind(|line| line.contains(mark));
        found
            .map(|line| line.trim().to_owned())
            .with_context(|| text.to_owned())
    };
    Ok(format!(
        "walk: {}; schemathesis: {}",
        line(&walked, " passed")?,
        line(&generated, " generated")?
    ))
}

fn tests() -> PathBuf {
    repository::root().join("tests/api")
}

/// The interpreter of a virtual environment with schemathesis and ruff.
pub(crate) fn python() -> anyhow::Result<PathBuf> {
    virtual_environment("api")
}
