//! One test from its beginning to its verdict.
//!
//! Phases: set-up, preparation, faults under load, healing, the finale, judgement. Whatever fails,
//! the target is torn down and what is known is written.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::{Either, join, join_all, select};
use hedgerow_env::{BoxFuture, DiskError, Env, event};

use super::clients::{Shared, Slot, with};
use super::coverage::{self, Coverage};
use super::faults::FaultRecord;
use super::finale::{self, NotRecovered};
use super::interruption::{INTERRUPTED, Interruption};
use super::plan::{PlanError, TestPlan};
use super::recorder::{Phase, Recorder};
use super::results::{Ended, OperationCounts, PLAN_FILE, RESULTS_FILE, Results};
use super::results::{VerdictName, write_faults, write_json};
use super::scan::Scan;
use super::service;
use super::strikes::Strikes;
use super::target::{Incident, Target, TargetError};
use super::watch::until_decided;

/// What has to succeed before faults strike must do so within this time.
const PREPARE_TIMEOUT: Duration = Duration::from_secs(60);

/// Why there is no verdict.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RunError {
    /// Correct the plan.
    #[error("the plan: {0}")]
    Plan(PlanError),
    /// The cluster did not start.
    #[error("the target: {0}")]
    Target(TargetError),
    /// The test's folder cannot be written.
    #[error("the test's folder: {0}")]
    Folder(DiskError),
}

// Not `#[from]`: the messages hold those of their causes, and whoever prints a chain of causes would
// say them twice.
impl From<PlanError> for RunError {
    fn from(error: PlanError) -> Self {
        Self::Plan(error)
    }
}

impl From<TargetError> for RunError {
    fn from(error: TargetError) -> Self {
        Self::Target(error)
    }
}

impl From<DiskError> for RunError {
    fn from(error: DiskError) -> Self {
        Self::Folder(error)
    }
}

/// Runs `plan` against `target`, with the test's folder as the disk of `env`.
///
/// # Errors
/// See [`RunError`]; the target is torn down then, too.
pub async fn run(env: &Env, plan: &TestPlan, target: Arc<dyn Target>) -> Result<Results, RunError> {
    run_until(env, plan, target, Box::pin(std::future::pending())).await
}

/// As [`run`], but when `signal` completes, [aborts](Target::abort) the target and judges the
/// history so far. The verdict is then *invalid* or *unknown*.
///
/// # Errors
/// As [`run`]; also if the signal comes before the target is set up.
pub async fn run_until(
    env: &Env,
    plan: &TestPlan,
    target: Arc<dyn Target>,
    signal: BoxFuture<'static, ()>,
) -> Result<Results, RunError> {
    run_boxed(env, plan, target, Interruption::new(signal)).await
}

#[inline(never)]
fn run_boxed<'a>(
    env: &'a Env,
    plan: &'a TestPlan,
    target: Arc<dyn Target>,
    interruption: Interruption,
) -> BoxFuture<'a, Result<Results, RunError>> {
    Box::pin(async move {
        plan.check()?;
        let started = env.wall();
        let began = env.now();
        write_json(env, PLAN_FILE, plan).await?;
        set_up(&*target, plan, &interruption).await?;
        let recorder = Recorder::begin(env).await?;
        let history_began = env.wall();
        let shared = Shared {
            env: env.clone(),
            plan: plan.clients,
            rest: Duration::from_millis(plan.rest_ms),
            target: Arc::clone(&target),
            recorder: recorder.clone(),
            generator: Mutex::new(plan.workload.generator()),
            stopped: AtomicBool::new(false),
            script: Shared::script_of(plan),
        };
        let (records, end) = phases(&shared, plan, &interruption).await;
        let (mut incidents, is_interrupted) = tear_down(&*target, &interruption).await;
        if let End::NotRecovered(failure) = &end {
            incidents.extend(failure.defect.clone());
        }
        let history = recorder.finish().await?;
        write_faults(env, &records).await?;
        let counts = recorder.counts();
        let functions: BTreeMap<String, OperationCounts> = counts
            .into_iter()
            .map(|(name, count)| {
                let (ok, fail, info) = (count.ok, count.fail, count.info);
                (name.to_owned(), OperationCounts { ok, fail, info })
            })
            .collect();
        let (coverage, warnings) = weigh(&shared, plan, &records, (&end, is_interrupted));
        let ended = Ended {
            plan,
            target: target.name(),
            functions,
            coverage,
            is_interrupted,
            incidents,
            started,
            history_began,
            duration_s: env.now().since(began).as_secs_f64(),
        };
        let mut results = ended.judge(&history);
        if let (VerdictName::Valid, End::Recovered(Some(scanned))) = (results.verdict, end) {
            results.reason.push_str(&format!("; {scanned}"));
        }
        results.warnings = warnings;
        write_json(env, RESULTS_FILE, &results).await?;
        Ok(results)
    })
}

/// What the test has covered, and the warnings of a test that ran to its end.
fn weigh(
    shared: &Shared,
    plan: &TestPlan,
    records: &[FaultRecord],
    (end, is_interrupted): (&End, bool),
) -> (Coverage, Vec<String>) {
    let recovered = matches!(end, End::Recovered(_));
    let mut coverage = coverage::weigh(plan, records, &shared.recorder, recovered);
    if is_interrupted || matches!(end, End::CutShort) {
        let why = match is_interrupted {
            true => INTERRUPTED,
            false => "the test was cut short once its verdict was known",
        };
        coverage.missing = vec![why.to_owned()];
        return (coverage, Vec::new());
    }
    let attempts = shared.recorder.take_attempts();
    let findings = service::judge(plan, records, &attempts, shared.target.verifies_faults());
    coverage.missing.extend(findings.missing);
    if let End::NotRecovered(NotRecovered { why, .. }) = end {
        let text = format!("{why}: the cluster did not recover");
        coverage.missing.push(text);
    }
    (coverage, findings.warnings)
}

/// Sets the target up, and tears it down if that fails or is interrupted.
async fn set_up(
    target: &dyn Target,
    plan: &TestPlan,
    interruption: &Interruption,
) -> Result<(), TargetError> {
    let interrupted = || Err(TargetError("interrupted during its set-up".to_owned()));
    let outcome = (interruption.or(target.set_up(plan)).await).unwrap_or_else(interrupted);
    if outcome.is_err() {
        tear_down(target, interruption).await;
    }
    outcome
}

/// Returns the target's incidents, and whether the test has been interrupted.
async fn tear_down(target: &dyn Target, interruption: &Interruption) -> (Vec<Incident>, bool) {
    match interruption.or(target.tear_down()).await {
        Some(incidents) => (incidents, false),
        None => (target.abort().await, true),
    }
}

/// Preparation, faults under load, healing and the finale; what became of the faults, and whether
/// the cluster served again. A test whose verdict is known before its end is cut short.
async fn phases(
    shared: &Shared,
    plan: &TestPlan,
    interruption: &Interruption,
) -> (Vec<FaultRecord>, End) {
    let env = &shared.env;
    let prepare = with(&shared.generator, |generator| generator.prepare());
    let mut first = Slot::new(shared, plan, plan.clients.concurrency);
    let mut scan = Scan::new(plan, shared.target.scan_settings());
    let preparing = async {
        if let Some(scan) = &mut scan {
            finale::take_baseline(shared, &mut first, scan).await;
        }
        first.all(prepare, PREPARE_TIMEOUT).await
    };
    let Some(is_prepared) = interruption.or(preparing).await else {
        return (Vec::new(), End::CutShort);
    };
    if !is_prepared {
        let (why, defect) = ("the preparation did not succeed".to_owned(), None);
        event!(env, Error, "jepsen", "{why}");
        return (Vec::new(), End::NotRecovered(NotRecovered { why, defect }));
    }
    // Its session would keep the disk where nobody uses it.
    drop(first);
    event!(env, Info, "jepsen", "clients begin");
    shared.recorder.enter(Phase::Load);
    let strikes = Strikes::new(shared, &plan.faults);
    let whole = Box::pin(to_the_end(shared, plan, &strikes, scan));
    let decided = Box::pin(until_decided(shared, plan));
    let testing = async {
        match select(whole, decided).await {
            Either::Left((ended, _)) => ended.map_or_else(End::NotRecovered, End::Recovered),
            Either::Right((why, whole)) => {
                event!(env, Warn, "jepsen", "cut short: {why}");
                // Clients end, and whatever faults wait for is waited for no more.
                drop(whole);
                strikes.cut_short().await;
                heal(shared).await;
                End::CutShort
            }
        }
    };
    let end = interruption.or(testing).await.unwrap_or_else(|| {
        event!(env, Warn, "jepsen", "interrupted");
        strikes.abandon();
        End::CutShort
    });
    (strikes.records(), end)
}

/// How a test has ended.
enum End {
    /// With what the scan for misdirected writes has covered.
    Recovered(Option<String>),
    NotRecovered(NotRecovered),
    /// The verdict was known before the final reads, or the test was interrupted.
    CutShort,
}

/// Faults under load, healing and the finale.
async fn to_the_end(
    shared: &Shared,
    plan: &TestPlan,
    strikes: &Strikes<'_>,
    scan: Option<Scan>,
) -> Result<Option<String>, NotRecovered> {
    let env = &shared.env;
    let working =
        join_all((0..plan.clients.concurrency).map(|slot| Slot::new(shared, plan, slot).work()));
    let striking = async {
        let end = env.now() + Duration::from_millis(plan.duration_ms);
        strikes.all().await;
        env.sleep_until(end).await;
        shared.stopped.store(true, Ordering::Relaxed);
    };
    join(working, striking).await;
    event!(env, Info, "jepsen", "all faults have ended");
    heal(shared).await;
    finale::run(shared, plan, scan).await
}

async fn heal(shared: &Shared) {
    if let Err(error) = shared.target.heal().await {
        event!(shared.env, Error, "jepsen", "healing: {error}");
    }
}
