//! The way up from a preview: all three nodes stop, and this build migrates their cluster.
//!
//! First one node is upgraded alone, as the previews' manuals teach, to see that both builds then
//! tell the operator what to do.

use std::path::Path;

use anyhow::{Context as _, ensure};

use super::cli::Cli;
use super::disks::{DISK_BYTES, DISKS, FilledDisk};
use super::identity;
use super::release::OLDEST_SERVING_LEVEL;
use crate::cluster::Gateway::Iscsi;
use crate::cluster::{Cluster, Node, program, wait_until};
use crate::e2e::{qemu, step};

/// Part of what is said wherever a preview's node is met.
const ADVICE: &str = "back up, stop all nodes, and start the new build on each";

/// Runs the migration from the preview `old` in the empty `folder`, and returns its result.
pub(super) fn run(old: &Path, folder: &Path) -> anyhow::Result<String> {
    eprintln!("-- migrating from {}", old.display());
    let (new, plan) = (program(), Cluster::plan(folder).program(old));
    let plan = plan.default_settings().serve(.., &[Iscsi]);
    let mut cluster = step("start three old nodes", || plan.start())?;
    let disks = step("write data", || {
        let fill = |index: usize| {
            let node = &cluster.nodes[index];
            FilledDisk::create(cli(old, node), index, &node.endpoint(Iscsi), folder)
        };
        (0..DISKS.len())
            .map(fill)
            .collect::<anyhow::Result<Vec<_>>>()
    })?;
    step("one new node among old ones: both say what to do", || {
        cluster.nodes[0].terminate()?;
        cluster.nodes[0].program.clone_from(&new);
        cluster.nodes[0].start()?;
        check_refusals(&cluster, old, &new)
    })?;
    step("stop all nodes, start this build on each", || {
        cluster.stop()?;
        for node in &mut cluster.nodes {
            node.program.clone_from(&new);
            node.start()?;
        }
        let mut nodes = cluster.nodes.iter();
        nodes.try_for_each(|node| cli(&new, node).wait_whole())
    })?;
    let operator = cli(&new, &cluster.nodes[1]);
    let levels = operator.levels()?;
    ensure!(
        levels.cluster == OLDEST_SERVING_LEVEL,
        "migrated to {levels:?}"
    );
    step("read every disk back", || read_back(&disks))?;
    let level = step("finalise", || operator.finalise())?;
    step("read every disk again", || read_back(&disks))?;
    step("stop the nodes", || cluster.stop())?;
    Ok(format!("feature level {level}; every disk reads back"))
}

fn cli<'a>(program: &'a Path, node: &'a Node) -> Cli<'a> {
    let address = &node.address;
    Cli { program, address }
}

/// The first node runs `new`, and the others run `old`.
fn check_refusals(cluster: &Cluster, old: &Path, new: &Path) -> anyhow::Result<()> {
    let must_say = |program: &Path, node: usize, expected: &str| {
        let cli = cli(program, &cluster.nodes[node]);
        let says = || {
            let said = cli.attempt(&["status"])?;
            Ok(!said.status.success() && said.text.contains(expected))
        };
        wait_until(says).with_context(|| format!("`status` at {} lacks {expected:?}", cli.address))
    };
    must_say(new, 0, ADVICE)?;
    must_say(new, 1, ADVICE)?;
    must_say(old, 0, "must run 1.0.0 or later")?;
    cluster.nodes[0].wait_for_log(ADVICE)
}

fn read_back(disks: &[FilledDisk]) -> anyhow::Result<()> {
    for disk in disks {
        qemu::compare(&disk.image, &disk.url, DISK_BYTES as u64).context(disk.url.clone())?;
        identity::check(&disk.url, &disk.identity)?;
    }
    Ok(())
}
