//! `cargo xtask e2e`: scenarios with real processes and real clients.
//!
//! Each scenario is one file with one `tell`. It works in a folder of its own below `target/e2e`,
//! which is removed when the scenario passes and kept for a look when it does not.

mod admin;
mod alerts;
pub(crate) mod api;
mod backup;
mod cache;
mod chap;
mod checks;
pub(crate) mod cluster;
mod counter;
mod dev;
mod doctor;
pub(crate) mod drivers;
mod guards;
pub(crate) mod image;
pub(crate) mod install;
mod kms;
mod lifecycle;
pub(crate) mod load;
mod loop_disk;
mod loss;
mod memory;
mod metrics;
mod monitoring;
mod nbd;
pub(crate) mod nfs;
mod nodes;
mod old_store;
mod overwrite;
mod pair;
mod paths;
mod pools;
mod power;
mod process;
pub(crate) mod qemu;
mod runner;
mod s3;
mod scrub;
mod secure;
mod services;
mod snapshots;
mod space;
mod suites;
mod swift;
mod tenants;
mod tiers;
pub(crate) mod ui;
mod unsynced;
mod volumes;

use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Context as _, bail};
use clap::builder::PossibleValuesParser;

use crate::ci::{self, Tally};
use crate::repository;

struct Scenario {
    name: &'static str,
    /// What is shown when it holds.
    claim: &'static str,
    /// Runs the scenario in an empty folder; returns the figures worth printing.
    tell: fn(&Path) -> anyhow::Result<String>,
}

/// What every change has to pass. Long ones come first, so that the workers finish together.
const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "suites",
        claim: "the suites of iscsi-test-cu pass",
        tell: suites::tell,
    },
    Scenario {
        name: "nodes",
        claim: "a copy goes on while a node of three is killed, and the node catches up",
        tell: nodes::tell,
    },
    Scenario {
        name: "lifecycle",
        claim: "every node is replaced, the cluster grows and shrinks, and no client sees an error",
        tell: lifecycle::tell,
    },
    Scenario {
        name: "pair-faults",
        claim: "no client sees an error when a proxy hangs or is cut off, or every node restarts",
        tell: pair::tell_faults,
    },
    Scenario {
        name: "cinder",
        claim: "Cinder's scheduler and volume service manage volumes through the driver",
        tell: drivers::cinder,
    },
    Scenario {
        name: "secure",
        claim: "the manual's commands build a cluster with TLS, whose certificates renew",
        tell: secure::tell_new,
    },
    Scenario {
        name: "disaster",
        claim: "a secured cluster loses two of three servers, and the runbook brings all of it back",
        tell: secure::disaster::tell,
    },
    Scenario {
        name: "backup",
        claim: "full, incremental and resumed backups restore in a second cluster; damaged ones do not",
        tell: backup::tell,
    },
    Scenario {
        name: "services",
        claim: "deduplicated, compressed, encrypted data outlives its first writer, a node and a key",
        tell: services::tell,
    },
    Scenario {
        name: "guards",
        claim: "each guard holds through clone, revert, restore and a new owner, in every protocol",
        tell: guards::tell,
    },
    Scenario {
        name: "loss",
        claim: "scheduled backups outlive a node; what only it held is listed, given up and healed",
        tell: loss::tell,
    },
    Scenario {
        name: "tiers",
        claim: "a journal moves to flash and back, and containers follow their use",
        tell: tiers::tell,
    },
    Scenario {
        name: "swift",
        claim: "python-swiftclient works through two nodes, with access keys and with Keystone",
        tell: swift::tell,
    },
    Scenario {
        name: "tenants",
        claim: "masking, dedicated proxies, CHAP for each disk and QoS limits hold for real clients",
        tell: tenants::tell,
    },
    Scenario {
        name: "cache",
        claim: "a client cache is warm after kill -9; a damaged or missing one costs only speed",
        tell: cache::tell,
    },
    Scenario {
        name: "dev",
        claim: "a disk of `hedgerow dev` holds a file system through kill -9 and Ctrl-C",
        tell: dev::tell,
    },
    Scenario {
        name: "nbd",
        claim: "NBD and iSCSI clients see the same disk, at once and after kill -9",
        tell: nbd::tell,
    },
    Scenario {
        name: "nfs",
        claim: "libnfs and qemu keep files in a share through kill -9, snapshots, a clone and a backup",
        tell: nfs::tell,
    },
    Scenario {
        name: "admin",
        claim: "operators' commands show space and health, and guard against mistakes",
        tell: admin::tell,
    },
    Scenario {
        name: "api",
        claim: "the REST API does what the manual says, and keeps to its OpenAPI document",
        tell: api::tell,
    },
    Scenario {
        name: "snapshots",
        claim: "a snapshot of busy ext4 is sound and never changes; clones outlive their parents",
        tell: snapshots::tell,
    },
    Scenario {
        name: "s3",
        claim: "boto3, aws-cli and rclone work through every node, and wrong requests store nothing",
        tell: s3::tell,
    },
    Scenario {
        name: "pair",
        claim: "a virtual IP moves under iSCSI, NBD, NFS and S3 clients, by plan and after kill -9",
        tell: pair::tell,
    },
    Scenario {
        name: "unsynced",
        claim: "what was acknowledged survives the loss of everything that was not synced",
        tell: unsynced::tell,
    },
    Scenario {
        name: "old-store",
        claim: "stores that the releases wrote open whole, and take writes once finalised",
        tell: old_store::tell,
    },
    Scenario {
        name: "checks",
        claim: "`jepsen` judges a piped history, qemu-nbd and a running cluster, and sees lost writes",
        tell: checks::tell,
    },
    Scenario {
        name: "volumes",
        claim: "the CSI controller and the Docker plugin are idempotent, and say why they fail",
        tell: volumes::tell,
    },
    Scenario {
        name: "ui",
        claim: "a disk is created, watched under load and deleted in the web UI",
        tell: ui::tell,
    },
    Scenario {
        name: "ui-secured",
        claim: "users log in by OpenID Connect; alerts are mailed; a loss is accepted in the web UI",
        tell: ui::tell_secured,
    },
    Scenario {
        name: "doctor",
        claim: "`doctor` and `support-bundle` work with every node, without a quorum, and with none",
        tell: doctor::tell,
    },
    Scenario {
        name: "paths",
        claim: "two portals report their states, and reservations outlive a restart",
        tell: paths::tell,
    },
    Scenario {
        name: "alerts",
        claim: "a dead node and an expiring certificate reach status, the API and a webhook",
        tell: alerts::tell,
    },
    Scenario {
        name: "kms",
        claim: "KMIP, a command and key files keep master keys; encrypted backups restore elsewhere",
        tell: kms::tell,
    },
    Scenario {
        name: "s3-failover",
        claim: "restic backs a tree up while the bucket's holder is killed, and restores it equal",
        tell: s3::failover::tell,
    },
    Scenario {
        name: "scrub",
        claim: "a scrub finds and repairs a flipped byte, and names a node that it could not check",
        tell: scrub::tell,
    },
    Scenario {
        name: "memory",
        claim: "nodes with the least `memory` keep to it under fio, qemu and rclone at once",
        tell: memory::tell,
    },
    Scenario {
        name: "overwrite",
        claim: "fio overwrites and verifies a cluster that is 80 % live, through snapshots and a crash",
        tell: overwrite::tell,
    },
    Scenario {
        name: "pools",
        claim: "a node with twelve pools loses, regains, drains and adds one beside a verifying writer",
        tell: pools::tell,
    },
    Scenario {
        name: "space",
        claim: "mostly discarded data is freed while no client is connected",
        tell: space::tell,
    },
    Scenario {
        name: "process",
        claim: "a node survives SIGHUP and a lack of descriptors, and refuses an empty pool",
        tell: process::tell,
    },
    Scenario {
        name: "metrics",
        claim: "/metrics, top and why agree with a known load, and promtool accepts the page",
        tell: metrics::tell,
    },
    Scenario {
        name: "chap",
        claim: "an initiator gets in with the secret, and with nothing else",
        tell: chap::tell,
    },
];

/// What `cargo xtask ci --long` adds.
const LONG_SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "pair-ipv6",
        claim: "a virtual IPv6 address moves under iSCSI, NBD and S3 clients",
        tell: pair::tell_ipv6,
    },
    Scenario {
        name: "counter",
        claim: "libiscsi keeps a counter exact through two proxies, while every node is killed in turn",
        tell: counter::tell,
    },
    Scenario {
        name: "install",
        claim: "the programs of the tarball and of the Debian package work outside the checkout",
        tell: install::tell,
    },
    Scenario {
        name: "vsphere",
        claim: "the plug-in is registered and datastores are added, in govmomi's simulator",
        tell: drivers::vsphere,
    },
    Scenario {
        name: "secure-running",
        claim: "the manual's commands secure a plaintext cluster node by node",
        tell: secure::tell_running,
    },
    Scenario {
        name: "checks-servers",
        claim: "`jepsen run` finds tgt and SeaweedFS valid, and invalid once they lose writes",
        tell: checks::servers::tell,
    },
    Scenario {
        name: "checks-cluster",
        claim: "`jepsen run` strikes a running cluster with its operator's commands, and undoes them",
        tell: checks::cluster::tell,
    },
];

fn scenarios() -> impl Iterator<Item = &'static Scenario> {
    SCENARIOS.iter().chain(LONG_SCENARIOS)
}

/// `cargo xtask e2e`.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Use the binaries as they were last built
    #[arg(long)]
    no_build: bool,
    /// Scenarios to run at a time; without root always 1
    #[arg(long, default_value_t = runner::JOBS)]
    jobs: NonZeroUsize,
    /// The scenarios to run [default: all]
    #[arg(value_name = "NAME")]
    #[arg(value_parser = PossibleValuesParser::new(scenarios().map(|one| one.name)))]
    names: Vec<String>,
}

pub(crate) fn command(options: &Options) -> anyhow::Result<()> {
    let names = &options.names;
    // Only `install` runs the simulator, which takes as long to build as the node.
    let needs_simulator = names.is_empty() || names.iter().any(|name| name == "install");
    match (options.no_build, needs_simulator) {
        (true, _) => {}
        (false, true) => ci::build()?,
        (false, false) => ci::build_programs(&["hedgerow", "hedgerow-csi", "hedgerow-docker"])?,
    }
    let wanted = |one: &&Scenario| names.is_empty() || names.iter().any(|name| name == one.name);
    let tally = runner::run(scenarios().filter(wanted).collect(), options.jobs);
    println!("{} passed, {} failed", tally.passed, tally.failed);
    if tally.failed > 0 {
        bail!("e2e: {} scenarios failed", tally.failed);
    }
    Ok(())
}

/// The scenarios that every change has to pass; the programs are built already.
pub(crate) fn usual() -> anyhow::Result<Tally> {
    Ok(runner::run(SCENARIOS.iter().collect(), runner::JOBS))
}

/// Every scenario; the programs are built already.
pub(crate) fn all() -> anyhow::Result<Tally> {
    Ok(runner::run(scenarios().collect(), runner::JOBS))
}

/// An empty folder below the target folder, which is on a real disk.
pub(crate) fn empty_folder(name: &str) -> anyhow::Result<PathBuf> {
    let folder = repository::target().join(name);
    if folder.exists() {
        std::fs::remove_dir_all(&folder)
            .with_context(|| format!("{}: of an older run", folder.display()))?;
    }
    std::fs::create_dir_all(&folder)?;
    Ok(folder)
}

/// Prints a step of a scenario, and returns what the step returned.
pub(crate) fn step<T>(text: &str, run: impl FnOnce() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let began = Instant::now();
    let result = run().with_context(|| text.to_owned())?;
    let seconds = began.elapsed().as_secs_f64();
    match std::thread::current().name() {
        None | Some("" | "main") => eprintln!("   {seconds:6.1} s  {text}"),
        Some(scenario) => eprintln!("   {seconds:6.1} s  {scenario}: {text}"),
    }
    Ok(result)
}
