//! One test from start to end: checks that it can run, makes its folder, and runs it on its target.

use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, bail};
use futures_util::FutureExt as _;
use futures_util::future::LocalBoxFuture;
use hedgerow_env::{Env, event};
use hedgerow_jepsen::report;
use hedgerow_jepsen::run::workload::WorkloadPlan;
use hedgerow_jepsen::run::{
    Fault, RESULTS_FILE, Results, Target, TestPlan, TimedFault, VerdictName, run_until,
};

use crate::etcd::{self, Etcd};
use crate::namespaces::Namespaces;
use crate::options::{NetworkName, Options, TargetName};
use crate::plan::plan;
use crate::processes::{self, Place, Processes};
use crate::{Host, junit, remote, sim};

/// Runs that begin within one second; more is somebody's mistake.
const RUNS_A_SECOND_MAX: u32 = 1_000;

/// Runs the test, or a replay with one seed after another until it is invalid. Returns the results
/// of the last run and its folder.
///
/// # Errors
/// The options contradict each other, or the set-up of the target failed or was interrupted.
pub async fn run(host: &dyn Host, options: &Options) -> anyhow::Result<(Results, PathBuf)> {
    junit::begin(options)?;
    let outcome = run_boxed(host, options).await;
    let reported = (outcome.as_ref()).map(|(results, folder)| (results, folder.as_path()));
    junit::end(options, reported);
    outcome
}

#[inline(never)]
fn run_boxed<'a>(
    host: &'a dyn Host,
    options: &'a Options,
) -> LocalBoxFuture<'a, anyhow::Result<(Results, PathBuf)>> {
    Box::pin(async move {
        if let TargetName::Remote(address) = &options.target {
            return remote::run(host, options, address).await;
        }
        options.remote.check(None)?;
        let mut plan = plan(host, options)?;
        check_possible(host, options, &plan)?;
        for left in (0..options.tries.max(1)).rev() {
            let tested = test(host, options, plan.clone()).await?;
            let is_interrupted = host.interrupted().now_or_never().is_some();
            if left == 0 || is_interrupted || tested.0.verdict == VerdictName::Invalid {
                return Ok(tested);
            }
            plan.seed = plan.seed.wrapping_add(1);
        }
        unreachable!("the last try returns")
    })
}

/// Whether the target can be tested so, before anything is begun.
fn check_possible(host: &dyn Host, options: &Options, plan: &TestPlan) -> anyhow::Result<()> {
    if !options.services.is_empty() && options.target != TargetName::Processes {
        bail!("--services is for --target processes; seeds have `hedgerow-sim --with services`");
    }
    match options.target {
        TargetName::Remote(_) => unreachable!("it has checks of its own"),
        TargetName::Etcd => {
            if options.mutant.is_some() {
                bail!("--mutant: no bug is planted in etcd; its own is --serializable-reads");
            }
            etcd::check(plan)
        }
        _ if options.serializable_reads => bail!("--serializable-reads is for --target etcd"),
        TargetName::Processes => {
            processes::check_build(plan, host.has_test_seams())?;
            let program = options.program.clone();
            let program = program.map_or_else(std::env::current_exe, Ok)?;
            let asked = options.mutant.as_deref();
            asked.map_or(Ok(()), |name| processes::check_mutant(&program, name))
        }
        TargetName::Sim => {
            if options.network.is_some() {
                bail!(
                    "--network means nothing for --target sim, whose links are its own: \
                     leave it out"
                );
            }
            if options.scan.is_some() {
                bail!("--scan means nothing for --target sim, which scans 16 MiB: leave it out");
            }
            if matches!(plan.workload, WorkloadPlan::S3(_)) {
                bail!("HTTP is not simulated: use --target processes for --workload s3");
            }
            if matches!(plan.workload, WorkloadPlan::Share(_)) {
                bail!("--workload share is for --target processes; seeds have the class `files`");
            }
            let asked = options.mutant.as_deref();
            asked.map_or(Ok(()), |name| {
                sim::check_mutant(options.program.as_deref(), name)
            })
        }
    }
}

async fn test(
    host: &dyn Host,
    options: &Options,
    plan: TestPlan,
) -> anyhow::Result<(Results, PathBuf)> {
    let folder = folder(host, &options.store, &plan)?;
    let results = if options.target == TargetName::Sim {
        let mutant = options.mutant.as_deref();
        sim::run(host, &plan, &folder, options.program.as_deref(), mutant).await?
    } else {
        on_processes(host, options, &plan, &folder).await?
    };
    write_page(&folder);
    let data = folder.join("data");
    if results.verdict == VerdictName::Valid && !options.keep_data && data.exists() {
        std::fs::remove_dir_all(data)?;
    }
    Ok((results, folder))
}

/// Writes the run's page. The verdict stands without one.
pub(crate) fn write_page(folder: &Path) {
    if let Err(error) = report::write_page(folder) {
        eprintln!("hedgerow: the page of the run: {error}");
    }
}

/// Replaces the run's `results.json`.
pub(crate) fn write_results(folder: &Path, results: &Results) -> anyhow::Result<()> {
    let text = serde_json::to_string_pretty(results)? + "\n";
    Ok(report::files::write(&folder.join(RESULTS_FILE), &text)?)
}

/// Runs the plan on processes of this machine, Hedgerow's or others'.
async fn on_processes(
    host: &dyn Host,
    options: &Options,
    plan: &TestPlan,
    folder: &Path,
) -> anyhow::Result<Results> {
    let env = host.env(folder)?;
    let target = target(host, options, &env, plan, folder)?;
    Ok(run_until(&env, plan, target, host.interrupted()).await?)
}

/// The network of namespaces, if it is to be used.
fn network(options: &Options, env: &Env, plan: &TestPlan) -> anyhow::Result<Option<Namespaces>> {
    let cuts =
        |timed: &TimedFault| matches!(timed.fault, Fault::Partition { .. } | Fault::Links { .. });
    let fit = Namespaces::fit(plan);
    match options.network.unwrap_or(NetworkName::Auto) {
        NetworkName::Proxy => Ok(None),
        NetworkName::Namespaces if !fit => bail!(
            "between namespaces links are cut and nothing else: ask for other nemeses, or for \
             --network proxy"
        ),
        NetworkName::Namespaces => Namespaces::create(plan.all_nodes()).map(Some),
        NetworkName::Auto if fit && plan.faults.iter().any(cuts) => {
            match Namespaces::create(plan.all_nodes()) {
                Ok(network) => Ok(Some(network)),
                Err(error) => {
                    event!(env, Info, "jepsen", "proxies, not namespaces: {error:#}");
                    Ok(None)
                }
            }
        }
        NetworkName::Auto => Ok(None),
    }
}

fn target(
    host: &dyn Host,
    options: &Options,
    env: &Env,
    plan: &TestPlan,
    folder: &Path,
) -> anyhow::Result<Arc<dyn Target>> {
    let network = network(options, env, plan)?;
    let program = options
        .program
        .as_ref()
        .map(std::path::absolute)
        .transpose()?;
    let (env, folder) = (env.clone(), folder.to_owned());
    Ok(match options.target {
        TargetName::Processes => {
            let place = Place {
                program: program.map_or_else(std::env::current_exe, Ok)?,
                folder,
                mutant: options.mutant.clone(),
                services: options.services(),
                scan_time: options.scan_time(),
                test_seams: host.has_test_seams(),
            };
            Arc::new(Processes::new(env, network, place)?)
        }
        TargetName::Sim | TargetName::Remote(_) => unreachable!("another program runs it"),
        TargetName::Etcd => {
            let weak = options.serializable_reads;
            Arc::new(Etcd::new(env, network, program, folder, weak))
        }
    })
}

/// Makes `store/<test>/<time>/`, or `<time>-2` and so on where other runs began in the same second.
pub(crate) fn folder(host: &dyn Host, store: &Path, plan: &TestPlan) -> anyhow::Result<PathBuf> {
    let stamp: String = host
        .wall()
        .to_string()
        .chars()
        .filter(|c| !"-:".contains(*c))
        .collect();
    let (seconds, _) = stamp.split_once('.').context("a time has milliseconds")?;
    let test = std::path::absolute(store)?.join(&plan.test);
    let refused = |path: &Path| format!("{} (--store names another folder)", path.display());
    std::fs::create_dir_all(&test).with_context(|| refused(&test))?;
    for number in 1..=RUNS_A_SECOND_MAX {
        let suffix = if number == 1 {
            String::new()
        } else {
            format!("-{number}")
        };
        let folder = test.join(format!("{seconds}Z{suffix}"));
        // A run's folder has the logs and the key file of its cluster.
        match std::fs::DirBuilder::new().mode(0o700).create(&folder) {
            Ok(()) => return Ok(folder),
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
            Err(error) => return Err(error).with_context(|| refused(&folder)),
        }
    }
    bail!("{}: too many runs began just now", test.display())
}
