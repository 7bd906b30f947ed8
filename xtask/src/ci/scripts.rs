//! The step `scripts`: linters, type checker and unit tests of the JavaScript and the Python.

use std::process::Command;

use anyhow::{Context as _, ensure};

use super::Tally;
use crate::e2e::{api, ui};
use crate::repository;
use crate::run::{expected, shown};

/// What playwright-core and eslint need. Debian 12 has an older one.
const NODE_MAJOR_MIN: u32 = 20;

pub(super) fn check() -> anyhow::Result<Tally> {
    let version = expected(Command::new("node").arg("--version"))?;
    let major = version.trim_start_matches('v').split('.').next();
    let major: u32 = major
        .and_then(|major| major.parse().ok())
        .context("node --version")?;
    ensure!(
        major >= NODE_MAJOR_MIN,
        "the tests of the web UI need Node.js {NODE_MAJOR_MIN} or later, and `node` is {}: put a \
         newer one first in PATH",
        version.trim()
    );
    ui::install()?;
    let scripts = ["lint", "types", "test"];
    for script in scripts {
        let mut npm = Command::new("npm");
        shown(
            npm.args(["run", "--silent", script])
                .current_dir(repository::root().join("tests/ui")),
        )?;
    }
    let mut ruff = Command::new(api::python()?);
    ruff.args(["-m", "ruff", "check", "--no-cache", "tests", "integrations"]);
    shown(ruff.current_dir(repository::root()))?;
    let mut mypy = Command::new(api::python()?);
    mypy.args(["-m", "mypy", "--cache-dir"]);
    mypy.arg(repository::target().join("mypy"));
    shown(mypy.current_dir(repository::root().join("integrations")))?;
    Ok(Tally::passed(scripts.len() + 2))
}
