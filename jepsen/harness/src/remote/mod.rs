//! Targets that already run: a cluster behind its API, a block device, or a bucket.
//!
//! Invariants: nothing is contacted before the options are known to be whole; no fault is injected
//! without `--allow-faults`, and no device written without `--destroy-data`; however the test ends,
//! its faults are undone and what it created is removed, or the user is told what is left.

mod api;
mod fault_file;
mod layout;
mod nemesis;
mod options;
mod scratch;
mod target;

use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;

use anyhow::bail;
use futures_util::future::{Either, select};
use hedgerow_env::{Env, event};
use hedgerow_jepsen::report;
use hedgerow_jepsen::run::{RESULTS_FILE, Results, Target, TestPlan, VerdictName};

use self::fault_file::FaultFile;
use self::nemesis::Nemesis;
pub(crate) use self::options::{Address, RemoteOptions};
use self::target::{Remote, Storage};
use crate::Host;
use crate::options::Options;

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
    announce(options, &file, &plan)?;
    let folder = crate::run::folder(host, &options.store, &plan)?;
    let env = host.env(&folder)?;
    let storage = Storage::open(&env, options, address, &file, &mut plan).await;
    // Nothing has run, so there is nothing to look at.
    let storage = storage.inspect_err(|_| drop(std::fs::remove_dir_all(&folder)))?;
    let nemesis = Nemesis::new(&env, file, &folder);
    let remote = Arc::new(Remote::new(&env, storage, nemesis, &plan));
    let outcome = test(host, &env, &plan, &remote).await;
    let left = remote.left_behind();
    let mut results = match outcome {
        Ok(Some(results)) => results,
        Ok(None) => bail!(
            "interrupted{left}; the history so far is in {}",
            folder.display()
        ),
        Err(error) => bail!("{error:#}{left}"),
    };
    if !left.is_empty() && results.verdict == VerdictName::Valid {
        results.verdict = VerdictName::Unknown;
        results.reason.push_str(&left);
        #[expect(clippy::disallowed_methods, reason = "a test's folder is no node's")]
        std::fs::write(
            folder.join(RESULTS_FILE),
            serde_json::to_vec_pretty(&results)?,
        )?;
    }
    if let Err(error) = report::write_page(&folder) {
        eprintln!("hedgerow: the page of the run: {error}");
    }
    Ok((results, folder))
}

/// Lists the faults, and refuses them unless they are allowed.
fn announce(options: &Options, file: &FaultFile, plan: &TestPlan) -> anyhow::Result<()> {
    match (plan.faults.is_empty(), options.remote.faults.is_some()) {
        (true, false) => return Ok(()),
        (true, true) => bail!("--faults needs a --nemesis, such as kill,pause,partition"),
        (false, false) => bail!("faults on this target need --faults FILE, with your commands"),
        (false, true) => eprint!("{}", file.listing(plan)?),
    }
    if !options.remote.allow_faults {
        let seed = plan.seed;
        bail!("these faults strike real servers: to inject them, add --allow-faults --seed {seed}");
    }
    Ok(())
}

/// The results, or `None` if the test was interrupted. Either way the target is torn down.
async fn test(
    host: &dyn Host,
    env: &Env,
    plan: &TestPlan,
    remote: &Arc<Remote>,
) -> anyhow::Result<Option<Results>> {
    let target: Arc<dyn Target> = remote.clone();
    // The signals come first, so that they are caught before anything is created.
    let outcome = {
        let testing = pin!(hedgerow_jepsen::run::run(env, plan, target));
        match select(host.interrupted(), testing).await {
            Either::Left(_) => Ok(None),
            Either::Right((Ok(results), _)) => return Ok(Some(results)),
            Either::Right((Err(error), _)) => Err(error.into()),
        }
    };
    event!(
        env,
        Info,
        "jepsen",
        "stopping: undoing faults and cleaning up"
    );
    remote.tear_down().await;
    outcome
}
