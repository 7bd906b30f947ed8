//! The stores that earlier releases wrote and were killed on, opened by this build.
//!
//! They are described in [`crate::upgrade::fixture`] and [`crate::upgrade::script`].

use std::path::Path;

use anyhow::{Context as _, ensure};

use super::step;
use crate::cluster::program;
use crate::upgrade::dev_cluster::DevCluster;
use crate::upgrade::fixture::{Fixture, Identities, Store};
use crate::upgrade::identity;
use crate::upgrade::metadata_backup;
use crate::upgrade::model::Model;
use crate::upgrade::no_room;
use crate::upgrade::release::OLDEST_SERVING_LEVEL;
use crate::upgrade::script::Action;
use crate::upgrade::unmigrated;

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    let mut summaries = Vec::new();
    for fixture in Fixture::all() {
        let folder = folder.join(fixture.name);
        std::fs::create_dir(&folder)?;
        summaries.push(take_over(&fixture, &folder).context(fixture.name)?);
        let mut written = fixture.script.written.iter();
        if written.any(|action| matches!(action, Action::BackupMetadata)) {
            step("plan a recovery from its metadata backup", || {
                recover(&fixture, &folder.join("recovery"))
            })?;
        }
    }
    step("recover a store that was not migrated", || {
        let folder = folder.join("unmigrated");
        std::fs::create_dir(&folder)?;
        let oldest = Fixture::all().next().context("no fixture")?;
        unmigrated::recover(&folder, &oldest.unpack(&folder)?.model)
    })?;
    Ok(summaries.join("; "))
}

fn take_over(fixture: &Fixture, folder: &Path) -> anyhow::Result<String> {
    let name = fixture.name;
    let Store {
        mut model,
        mut identities,
        drive,
    } = step(&format!("unpack the store of {name}"), || {
        fixture.unpack(folder)
    })?;
    let start = || DevCluster::start(fixture.level(), &program(), folder);
    if let Some(drive) = &drive {
        step("on a full drive it refuses to migrate", || {
            drive.fill()?;
            no_room::check_refusal(&folder.join("data"), start)?;
            drive.make_room()
        })?;
    }
    let mut cluster = step("open it, check its states", || {
        fixture.open(&program(), folder)
    })?;
    step("read everything, check the SCSI identities", || {
        verify(&cluster, &model, &identities)
    })?;
    let levels = cluster.cli().levels()?;
    ensure!(
        levels.cluster == OLDEST_SERVING_LEVEL,
        "it serves at {levels:?}"
    );
    let level = step("finalise", || cluster.cli().finalise())?;
    step("continue its script", || {
        for action in fixture.script.continued {
            let performed = cluster.perform(*action, &mut model);
            performed.with_context(|| format!("{action:?}"))?;
            if let Action::Delete(disk) = action {
                identities.remove(*disk);
            }
        }
        Ok(())
    })?;
    step("kill -9, start", || {
        cluster.dev.process.kill()?;
        cluster = start()?;
        let levels = cluster.cli().levels()?;
        ensure!(
            levels.cluster == level,
            "level {level} was lost: {levels:?}"
        );
        Ok(())
    })?;
    step("read and check again", || {
        verify(&cluster, &model, &identities)
    })?;
    step("Ctrl-C", || cluster.dev.interrupt())?;
    Ok(format!(
        "the store of {name} intact at feature level {level}"
    ))
}

/// Works on a second copy of the store, in which the release's backup is the only one.
fn recover(fixture: &Fixture, folder: &Path) -> anyhow::Result<()> {
    std::fs::create_dir(folder)?;
    fixture.unpack(folder)?;
    let cluster = DevCluster::start(fixture.level(), &program(), folder)?;
    metadata_backup::plan_recovery(fixture, cluster, folder)
}

fn verify(cluster: &DevCluster, model: &Model, identities: &Identities) -> anyhow::Result<()> {
    cluster.compare(model)?;
    for (disk, expected) in identities {
        identity::check(&cluster.url(disk)?, expected)?;
    }
    // A read would have hidden a damaged copy by using another.
    cluster.cli().wait_whole()
}
