//! A store that the last release wrote and was killed on, opened by this build.
//!
//! The store, and the script that it came from, are described in [`crate::upgrade::fixture`].

use std::path::Path;

use anyhow::ensure;

use super::cluster::program;
use super::step;
use crate::upgrade::fixture::Action::{self, Create, Discard, Resize, Write};
use crate::upgrade::fixture::{self, COMPRESSIBLE, DevCluster, INCOMPRESSIBLE, Identities, Model};
use crate::upgrade::identity;

/// What this build does after finalising. The writes and the discard cut into the release's blobs.
const AFTER_FINALISING: &[Action] = &[
    Write("demo", 512 << 10, 96 << 10, INCOMPRESSIBLE),
    Write("packed", (16 << 10) + 512, 8 << 10, COMPRESSIBLE),
    Discard("packed", 1 << 20, 64 << 10),
    Resize("resized", 32 << 20),
    Create("fresh", 4 << 20, &[]),
    Write("fresh", 0, 64 << 10, COMPRESSIBLE),
];

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    let (mut model, identities) = step("unpack the store", || fixture::unpack(folder))?;
    let start = || DevCluster::start(&program(), folder);
    let mut cluster = step("open it", start)?;
    step("read every disk, check its SCSI identity", || {
        verify(&cluster, &model, &identities)
    })?;
    let level = step("finalise", || cluster.cli().finalise())?;
    step("overwrite, discard, resize, create", || {
        let perform = |action: &Action| cluster.perform(*action, &mut model);
        AFTER_FINALISING.iter().try_for_each(perform)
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
        "{} old disks intact at feature level {level}",
        identities.len()
    ))
}

fn verify(cluster: &DevCluster, model: &Model, identities: &Identities) -> anyhow::Result<()> {
    cluster.compare(model)?;
    for (disk, expected) in identities {
        identity::check(&cluster.url(disk)?, expected)?;
    }
    // A read would have hidden a damaged copy by using another.
    cluster.cli().wait_whole()
}
