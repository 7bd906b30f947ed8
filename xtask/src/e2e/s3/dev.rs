//! The `aws` and `swift` commands that `hedgerow dev` prints, and its key after a restart.

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, ensure};

use crate::cluster::logs::Log;
use crate::cluster::{DevStart, START_TIMEOUT, free_ports, isolated, program, text};
use crate::run::expected;

pub(super) fn check(folder: &Path, python: &Path) -> anyhow::Result<()> {
    let (data, ports) = (folder.join("dev"), free_ports(2)?);
    let tools = python.parent().context("the interpreter's folder")?;
    let typed = |line: &str| {
        expected(
            isolated(folder, "/bin/sh")
                .env("PATH", with(tools)?)
                .args(["-c", line]),
        )
    };

    let mut dev = DevStart::new(&data, ports[0]).start()?;
    let aws = dev.process.wait_line("  S3 ", START_TIMEOUT)?;
    let swift = dev.process.wait_line("  Swift ", START_TIMEOUT)?;
    dev.ask(&["bucket", "create", "first"])?;
    let (buckets, account) = (typed(&aws)?, typed(&swift)?);
    ensure!(buckets.trim_end().ends_with(" first"), "{buckets}");
    ensure!(account.contains("Containers: 1"), "{account}");
    dev.interrupt()?;

    let address = format!("127.0.0.1:{}", ports[1]);
    let mut command = Command::new(program());
    command.args(["dev", "--json", "--s3", &address, "--dir"]);
    let mut dev = Log::new(folder, "dev")?.start("hedgerow dev", command.arg(&data))?;
    let ready = serde_json::from_str(&format!("{{{}", dev.wait_line("{", START_TIMEOUT)?))?;
    ensure!(text(&ready, "/endpoints/s3")? == format!("http://{address}"));
    ensure!(text(&ready, "/endpoints/swift")?.starts_with("http://127.0.0.1:"));
    for key in ["/s3_access_key", "/s3_secret_key"] {
        ensure!(
            aws.contains(&format!("={} ", text(&ready, key)?)),
            "{key} changed"
        );
    }
    Ok(())
}

/// PATH, with `tools` first.
fn with(tools: &Path) -> anyhow::Result<String> {
    Ok(format!("{}:{}", tools.display(), std::env::var("PATH")?))
}
