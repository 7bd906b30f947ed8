//! Recovers a cluster from one node of a store that this build has never opened, so its states are in redb.

use std::path::Path;
use std::process::Command;

use anyhow::ensure;

use super::cli::Cli;
use super::model::Model;
use crate::cluster::logs::Log;
use crate::cluster::{START_TIMEOUT, free_ports, list, program};

/// The disk of which the survivor need not have a copy.
const TWO_COPIES: &str = "resized";

/// `folder` has the unpacked store of the oldest release, whose disks are those of `model`.
pub(crate) fn recover(folder: &Path, model: &Model) -> anyhow::Result<()> {
    let address = format!("127.0.0.1:{}", free_ports(1)?[0]);
    let config = folder.join("node-1.toml");
    let text = format!(
        "name = \"node-1\"\n\
         data_directory = {:?}\n\
         listen = {address:?}\n\
         seeds = [{address:?}]\n\
         roles = [\"pages\", \"hblock\"]\n\
         pool = [{{ directory = \"pool-0\", capacity = \"2GiB\" }}]\n",
        folder.join("data/node-1")
    );
    std::fs::write(&config, text)?;
    let start = |options: &[&str]| {
        let mut command = Command::new(program());
        command.arg("node").args(options).arg("--config");
        Log::new(folder, "node-1")?.start("node-1", command.arg(&config))
    };
    let cli = Cli {
        program: &program(),
        address: &address,
    };
    let mut survivor = start(&["--recovery"])?;
    survivor.wait_line("ready ", START_TIMEOUT)?;
    for command in [&["plan"][..], &["apply", "--yes"]] {
        let report = cli.ask(&[&["recover"], command, &["--lost=node-2,node-3"]].concat())?;
        let disks = list(&report["recovery"], "disks");
        for (name, _) in model.live() {
            let disk = disks.iter().find(|disk| disk["name"] == name);
            let is_whole = disk.is_some_and(|disk| disk["lost_bytes"] == 0 || name == TWO_COPIES);
            ensure!(is_whole, "{command:?} does not keep {name}: {report}");
        }
    }
    survivor.kill()?;
    let mut recovered = start(&[])?;
    recovered.wait_line("serving ", START_TIMEOUT)?;
    for (name, _) in model.live() {
        cli.ask(&["disk", "show", name])?;
    }
    Ok(())
}
