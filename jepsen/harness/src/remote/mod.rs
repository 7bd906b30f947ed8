//! Targets that already run: a cluster behind its API, a block device, an export or a bucket.
//!
//! Invariants: nothing is contacted before the options are known to be whole; no fault is injected
//! without `--allow-faults`, and no device written without `--destroy-data`; however the test ends,
//! its faults are undone and what it created is removed, or the user is told what is left.

mod api;
mod block_protocol;
mod fault_file;
mod layout;
mod logs;
mod nemesis;
mod options;
mod reserved_ports;
mod scratch;
mod share;
mod snapshots;
mod target;

use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;

use anyhow::bail;
use futures_util::future::{Either, select};
use hedgerow_env::{Env, event};
use hedgerow_jepsen::run::{Fault, Results, Target as _, TestPlan, VerdictName, run_until};

use self::fault_file::FaultFile;
use self::nemesis::Nemesis;
pub(crate) use self::options::{Address, RemoteOptions};
use self::target::{Remote, Storage};
use crate::options::Options;
use crate::run::{write_page, write_results};
use crate::{Host, junit};

/// Runs one test against `address`.
pub(crate) async fn run(
    host: &dyn Host,
    options: &Options,
    address: &Address,
) -> anyhow::Result<(Results, PathBuf)> {
    options::check(options, address)?;
    let file = options.remote.faults.as_deref().map(FaultFile::read);
    let file = file.transpose()?.unwrap_or_default();
    let mut plan = crate::plan::plan_for(host, options, options::nodes(options, &file)?)?;
    options::check_workload(address, &plan)?;
    if let Some(protocol) = options.remote.protocol {
        protocol.check(&plan)?;
    }
    for timed in &mut plan.faults {
        // A command steps a clock and cannot make it drift, so the report must not claim a drift.
        if let Fault::Clock { rate_ppm, .. } = &mut timed.fault {
            *rate_ppm = 0;
        }
    }
    announce(options, &file, &plan)?;
    let folder = crate::run::folder(host, &options.store, &plan)?;
    let env = host.env(&folder)?;
    let storage = {
        let opening = pin!(Storage::open(&env, options, address, &file, &mut plan));
        match select(host.interrupted(), opening).await {
            Either::Left(_) => Err(anyhow::anyhow!("interrupted before the test began")),
            Either::Right((opened, _)) => opened,
        }
    };
    // Nothing has run, so there is nothing to look at.
    let storage = storage.inspect_err(|_| drop(std::fs::remove_dir_all(&folder)))?;
    let nemesis = Nemesis::new(&env, file, &folder);
    let mut remote = Remote::new(&env, storage, nemesis, &plan);
    remote.scan_time = options.scan_time();
    let remote = Arc::new(remote);
    let mut results = match run_until(&env, &plan, remote.clone(), host.interrupted()).await {
        Ok(results) => results,
        Err(error) => {
            remote.tear_down().await;
            bail!("{error}{}", remote.left_behind());
        }
    };
    if !remote.is_torn_down() {
        report_early(&env, options, results.clone(), &folder);
        finish_teardown(&remote, &mut results).await;
    }
    let left = remote.left_behind();
    if !left.is_empty() && results.verdict == VerdictName::Valid {
        results.verdict = VerdictName::Unknown;
        results.reason.push_str(&left);
    }
    write_results(&folder, &results)?;
    write_page(&folder);
    Ok((results, folder))
}

/// Lists the faults, and refuses them unless they are allowed.
fn announce(options: &Options, file: &FaultFile, plan: &TestPlan) -> anyhow::Result<()> {
    match (plan.faults.is_empty(), options.remote.faults.is_some()) {
        (true, false) => return Ok(()),
        (true, true) if file.log_steps().is_empty() => {
            bail!("--faults needs a --nemesis, such as kill,pause,partition, or a command `logs`")
        }
        (false, false) => bail!("faults on this target need --faults FILE, with your commands"),
        (_, true) => eprint!("{}", file.listing(plan)?),
    }
    if !options.remote.allow_faults {
        let seed = plan.seed;
        bail!(
            "these commands run on real servers: to allow them, add --allow-faults --seed {seed}"
        );
    }
    Ok(())
}

/// Writes the results, page and report of an interrupted test before its teardown. The teardown
/// waits for the cluster to recover, which may take longer than a CI runner's grace period.
fn report_early(env: &Env, options: &Options, mut results: Results, folder: &Path) {
    let unfinished = "teardown: not finished; faults and scratch space may be left";
    results.incidents.push(unfinished.to_owned());
    if let Err(error) = write_results(folder, &results) {
        eprintln!("hedgerow: {error:#}");
    }
    junit::end(options, Ok((&results, folder)));
    write_page(folder);
    let path = folder.display();
    event!(env, Info, "jepsen", "the verdict is in {path}; cleaning up");
}

/// Tears down the target of an interrupted test, and adds what that finds to `results`.
async fn finish_teardown(remote: &Remote, results: &mut Results) {
    for incident in remote.tear_down().await {
        let text = format!("{}: {}", incident.node, incident.text);
        if incident.defect && results.verdict != VerdictName::Invalid {
            (results.verdict, results.reason) = (VerdictName::Invalid, text.clone());
        }
        results.incidents.push(text);
    }
}
