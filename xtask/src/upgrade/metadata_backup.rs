//! Opens a fixture's metadata backup with this build, as an operator would after a disaster.
//!
//! `backup metadata verify` only compares hashes. Only a recovery decrypts the backup and decodes
//! its rows, and it prefers any surviving replica. So the only survivor here is a new node that has
//! neither replicas nor data. The plan then reports as lost exactly what the backup's maps contain.

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, ensure};
use serde_json::Value;

use super::cli::Cli;
use super::dev_cluster::DevCluster;
use super::fixture::Fixture;
use super::model::{Contents, Model};
use super::script::Action;
use crate::cluster::logs::Log;
use crate::cluster::{START_TIMEOUT, free_ports, program};

/// The backup repository, below the fixture's data directory.
pub(super) const REPOSITORY: &str = "metadata-backups";
/// Before the backup, the script writes and discards only whole blocks of this size.
const BLOCK_BYTES: usize = 4096;

/// Kills `cluster`, and plans its recovery from the backup in `fixture`.
pub(crate) fn plan_recovery(
    fixture: &Fixture,
    mut cluster: DevCluster,
    folder: &Path,
) -> anyhow::Result<()> {
    let data = cluster.dev.directory.clone();
    let address = format!("127.0.0.1:{}", free_ports(1)?[0]);
    let seed = cluster.cli().address.to_owned();
    let start = |roles: &[&str], options: &[&str]| {
        let config = data.join("node-4.toml");
        let text = format!(
            "name = \"node-4\"\n\
             data_directory = {:?}\n\
             listen = {address:?}\n\
             seeds = [{seed:?}]\n\
             roles = {roles:?}\n\
             kms.file = \"master.keys\"\n\
             pool = [{{ directory = \"pool-0\", capacity = \"2GiB\" }}]\n",
            data.join("node-4")
        );
        std::fs::write(&config, text)?;
        let mut command = Command::new(program());
        command.arg("node").args(options).arg("--config");
        Log::new(folder, "node-4")?.start("node-4", command.arg(config))
    };
    let mut joined = start(&["proxy"], &[])?;
    joined.wait_line("serving ", START_TIMEOUT)?;
    joined.kill()?;
    cluster.dev.process.kill()?;
    let mut survivor = start(&["pages", "proxy"], &["--recovery"])?;
    survivor.wait_line("ready ", START_TIMEOUT)?;

    let cli = Cli {
        program: &program(),
        address: &address,
    };
    let repository = data.join(REPOSITORY).display().to_string();
    let plan = ["recover", "plan", "--lost=node-1,node-2,node-3"];
    let report = cli.ask(&[&plan[..], &["--metadata-backup", &repository]].concat())?;
    let model = model_at_backup(fixture, &folder.join("at-backup"))?;
    check_report(&report["recovery"], &model).with_context(|| report.to_string())
}

fn model_at_backup(fixture: &Fixture, folder: &Path) -> anyhow::Result<Model> {
    std::fs::create_dir(folder)?;
    let mut model = Model::new(folder);
    let actions = fixture.written();
    for action in actions.take_while(|action| !matches!(action, Action::BackupMetadata)) {
        model.apply(action)?;
    }
    Ok(model)
}

fn check_report(report: &Value, model: &Model) -> anyhow::Result<()> {
    let groups = report["groups"].as_array().context("no groups")?;
    let is_from_backup = |group: &Value| {
        let source = group["source"].as_str();
        source.is_some_and(|source| source.starts_with("the backup of"))
    };
    ensure!(
        !groups.is_empty() && groups.iter().all(is_from_backup),
        "a group does not come from the backup"
    );
    let disks = report["disks"].as_array().context("no disks")?;
    for (name, contents) in model.live() {
        let disk = disks.iter().find(|disk| disk["name"] == name);
        let mapped = &disk.with_context(|| format!("no {name}"))?["lost_bytes"];
        ensure!(mapped.as_u64() > Some(0), "the map of {name} is empty");
        if matches!(contents, Contents::Disk(_)) {
            let image = std::fs::read(model.image(name))?;
            let blocks = image.chunks(BLOCK_BYTES);
            let written = blocks.filter(|block| *block != [0; BLOCK_BYTES]).count() * BLOCK_BYTES;
            ensure!(
                *mapped == written,
                "{name} maps {mapped} bytes, not {written}"
            );
        }
    }
    Ok(())
}
