//! `cargo xtask bench`: the speed of three nodes through NBD, iSCSI, NVMe and S3, beside the raw
//! device and, on request, beside Ceph and other builds. `docs/benchmark.md` has the method.
//!
//! A figure means something only next to others of the same run, because the machine and its
//! neighbours are in all of them. Everything listens on loopback and lives in one new directory.

mod ceph;
mod cluster;
mod clustered;
mod comparison;
mod counters;
mod dev;
mod duplicates;
mod erasure;
mod figures;
mod files;
mod fio;
mod json;
mod load;
mod meter;
mod mirror;
mod needs;
mod objects;
mod options;
mod os;
mod page;
mod plot;
mod process;
mod qemu_img;
mod raw;
mod rebuild;
mod receiver;
mod report;
mod rounds;
mod s3;
mod scale;
mod scenarios;
mod seaweedfs;
mod steady;
mod table;
mod tls;
mod workload;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};

use self::ceph::Ceph;
use self::cluster::{Build, Cluster};
use self::dev::DevCluster;
use self::figures::Role;
pub(crate) use self::options::Options;
use self::process::Folder;
use self::raw::RawFile;
use self::report::Report;
use self::rounds::{Plan, System};
use self::workload::Protocol;
use crate::repository;
use crate::run::{Background, shown};

pub(crate) fn command(options: &Options) -> anyhow::Result<()> {
    let plan = Plan::new(options)?;
    ensure!(
        !plan.workloads.is_empty() || options.perf_file().is_none(),
        "--profile FILE applies to workloads, not to scenarios: add --workloads"
    );
    ensure!(
        !plan.workloads.is_empty()
            || !options.peers
            || options.scenarios().contains(&options::Scenario::Steady)
            || options.scenario.contains(&options::Scenario::Erasure),
        "--peers applies to workloads and to the scenarios steady and erasure: add one of them"
    );
    let parent = options.dir.clone();
    let parent = parent.unwrap_or_else(|| repository::target().join("bench"));
    std::fs::create_dir_all(&parent).with_context(|| format!("--dir {}", parent.display()))?;
    let output = |named: &Option<PathBuf>, default: &str| {
        writable(&named.clone().unwrap_or_else(|| parent.join(default)))
    };
    let json = output(&options.json, "results.json")?;
    let html = output(&options.html, "results.html")?;
    let markdown = output(&options.markdown, "results.md")?;
    options.perf_file().map(writable).transpose()?;
    needs::check_programs(options, &plan)?;
    let builds = builds(options)?;
    needs::check_space(options, &plan, builds.len(), &parent)?;

    os::catch_interrupts();
    let mut report = Report::new(options, plan);
    let outcome = measure(options, &builds, &parent, &mut report);
    if report.is_empty() {
        return outcome.and_then(|()| verdict(&report));
    }
    if let Err(error) = &outcome {
        report.failures.push(format!("ended early: {error:#}"));
    }
    for (path, text) in [
        (json, format!("{:#}\n", json::of(&report))),
        (html, page::of(&report)),
        (markdown, report.markdown()),
    ] {
        std::fs::write(&path, text).with_context(|| path.display().to_string())?;
        report.progress(&format!("wrote {}", path.display()));
    }
    print!("{}", report.text());
    outcome.and_then(|()| verdict(&report))
}

fn verdict(report: &Report) -> anyhow::Result<()> {
    let failures = report.failures.len();
    ensure!(failures == 0, "{failures} of the measurements failed");
    Ok(())
}

/// Finds a mistyped output path now, and not after ten minutes.
fn writable(path: &Path) -> anyhow::Result<PathBuf> {
    let existed = path.symlink_metadata().is_ok();
    let file = std::fs::File::options()
        .append(true)
        .create(true)
        .open(path);
    file.with_context(|| format!("cannot write {}", path.display()))?;
    if !existed {
        std::fs::remove_file(path)?;
    }
    Ok(path.to_owned())
}

/// The build that is measured, and then its variants.
fn builds(options: &Options) -> anyhow::Result<Vec<Build>> {
    let profile = options.cargo_profile();
    if options.binary.is_none() && !options.no_build {
        shown(repository::cargo().args(["build", "-p", "hedgerow", "--profile", profile]))?;
    }
    let folder = if profile == "dev" { "debug" } else { profile };
    let built = repository::target().join(folder).join("hedgerow");
    let binary = options.binary.as_ref().unwrap_or(&built);
    let load_client = load::client_path(options, binary)?;
    let build = |name: &str, role, binary: &Path| {
        let found = binary.canonicalize();
        anyhow::Ok(Build {
            name: name.to_owned(),
            role,
            binary: found.with_context(|| format!("the binary {}", binary.display()))?,
            with: None,
            tuning: None,
            load_client: load_client.clone(),
            nodes: options.nodes.into(),
        })
    };
    let mut builds = vec![build("hedgerow", Role::Subject, binary)?];
    if let Some(baseline) = &options.baseline {
        builds.push(build("baseline", Role::Variant, baseline)?);
    }
    let switches = (options.without.iter()).map(|key| {
        (
            format!("without {key}"),
            None,
            Some((key.clone(), false.into())),
        )
    });
    let settings = (options.set.iter()).map(|(key, number)| {
        (
            format!("with {key}={number}"),
            None,
            Some((key.clone(), (*number).into())),
        )
    });
    let services =
        (options.with.iter()).map(|one| (format!("with {one}"), Some(one.clone()), None));
    for (name, with, tuning) in switches.chain(settings).chain(services) {
        if builds.iter().all(|known| known.name != name) {
            let plain = build(&name, Role::Variant, binary)?;
            builds.push(Build {
                with,
                tuning,
                ..plain
            });
        }
    }
    Ok(builds)
}

fn measure(
    options: &Options,
    builds: &[Build],
    parent: &Path,
    report: &mut Report,
) -> anyhow::Result<()> {
    let folder = Folder::create(parent.join(format!("run-{}", std::process::id())))?;
    let plan = report.plan.clone();
    if !plan.workloads.is_empty() {
        let mut systems = start_systems(options, builds, folder.path(), report)?;
        let nodes = systems[0].daemons()?;
        let perf = options.perf_file();
        let perf = perf.map(|file| start_perf(&folder, file, &nodes));
        let perf = perf.transpose()?;
        let outcome = rounds::run(&plan, &mut systems, report);
        let recorded = perf.map(process::interrupt).transpose();
        outcome.and(recorded)?;
    }
    for scenario in options.scenarios() {
        for build in builds {
            if let Err(error) = scenarios::run(scenario, options, build, folder.path(), report) {
                ensure!(!os::is_interrupted(), "interrupted");
                report.fail(format!("{}: {error:#}", build.name));
            }
        }
    }
    Ok(())
}

/// Starts and fills every system. The first is the cluster of the measured build.
fn start_systems(
    options: &Options,
    builds: &[Build],
    parent: &Path,
    report: &mut Report,
) -> anyhow::Result<Vec<Box<dyn System>>> {
    let plan = report.plan.clone();
    let mut systems: Vec<Box<dyn System>> = Vec::new();
    // First, so that its start is timed on a quiet machine and it settles meanwhile.
    let dev = plan.protocols.contains(&Protocol::Proxy).then(|| {
        report.progress("dev: starting");
        DevCluster::start(parent, &builds[0].binary, &plan)
    });
    let dev = dev.transpose()?;
    for build in builds {
        report.progress(&format!("{}: starting and filling", build.name));
        let mut cluster = Cluster::start(parent, build, needs::capacity_bytes(&plan), None)?;
        cluster.prepare(&plan)?;
        systems.push(Box::new(cluster));
    }
    let flushed_at = Instant::now() + meter::flush_delay(plan.await_flush, plan.size_bytes as f64);
    if options.peers {
        report.progress("ceph: starting and filling");
        let ceph = Ceph::start(parent, &plan).context("cannot set up Ceph")?;
        report.ceph_version = Some(ceph.version()?);
        systems.push(Box::new(ceph));
    }
    if options.seaweedfs && plan.protocols.contains(&Protocol::S3) {
        report.progress("seaweedfs: starting and filling");
        let peer = seaweedfs::SeaweedFs::start(parent).context("cannot set up SeaweedFS")?;
        systems.push(Box::new(peer));
    }
    if let Some(mut dev) = dev {
        report.progress("dev: measuring its idle cost");
        let window = Duration::from_secs(if options.quick { 5 } else { 30 });
        report.idle = Some(dev.prepare(window)?);
        systems.push(Box::new(dev));
    }
    systems.push(Box::new(RawFile::create(parent, plan.size_bytes)?));
    process::sleep(flushed_at.saturating_duration_since(Instant::now()))?;
    for daemons in rounds::daemons(&mut systems)? {
        meter::await_quiet(&daemons, Duration::ZERO, meter::SETTLE_TIMEOUT)?;
    }
    Ok(systems)
}

fn start_perf(folder: &Folder, file: &Path, nodes: &[u32]) -> anyhow::Result<Background> {
    let pids: Vec<String> = nodes.iter().map(u32::to_string).collect();
    let mut command = Command::new("perf");
    command.args(["record", "-g", "--freq=999", "--no-buildid-cache"]);
    command.args(["--pid", &pids.join(","), "--output"]);
    let perf = folder.spawn("perf", command.arg(std::path::absolute(file)?))?;
    // It ends at once if the kernel does not allow it.
    process::sleep(Duration::from_secs(1))?;
    perf.running()?;
    Ok(perf)
}
