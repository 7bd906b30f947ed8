//! One run: draws the plan of a seed, takes a cluster through its stages, and reports the verdict.
//!
//! Invariants: everything is a function of the [`Plan`], which is a function of the seed; a run ends
//! with a verdict, never *unknown*: safety under faults first, then convergence and service within
//! a bound once the faults are healed.

mod drawing;
mod formation;
mod judging;
pub(crate) mod missed_faults;
#[cfg(test)]
mod reach_tests;
mod service_watch;
mod stages;
mod stalls;

pub use missed_faults::UNSTRUCK;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use hedgerow_jepsen::check::BlockHistory;

#[cfg(test)]
pub(crate) use self::drawing::ordinary;
pub use self::drawing::{draw, draw_with};
use self::judging::{judge_answers, judge_what_is_left};
use self::missed_faults::Evidence;
use self::stages::phases;
use crate::cluster::Cluster;
use crate::failure::{Failure, FailureKind};
use crate::faults::times::heal;
use crate::oracles;
use crate::plan::{ClientOperation, Incidents, Plan, Script};
use crate::workloads::blocks::Agents;
use crate::workloads::blocks::last_reads::read_what_is_left;
use crate::workloads::journal::{FAULTS, Journal};
use crate::workloads::{disaster, full_rebuild, mirror, rot};
use crate::world::{
    CallLog, Coverage, Ledger, Recording, Strike, TimedFault, TraceEvent, TraceSummary, World,
    WorldConfig, run_in_world,
};

/// The whole run, as a backstop against a scenario that never ends.
const RUN_TIMEOUT: Duration = Duration::from_secs(1_200);

/// What a run came to.
#[derive(Debug)]
pub struct Report {
    /// The verdict.
    pub verdict: Result<(), Failure>,
    /// The trace's hash.
    pub trace_hash: u64,
    /// Events in the trace.
    pub events: u64,
    /// Virtual time of the run.
    pub virtual_time: Duration,
    /// Client operations, all and those that succeeded.
    pub operations: (u64, u64),
    /// Operations that clients drew; as a list they give the same run.
    pub drawn: Vec<ClientOperation>,
    /// Those of them that began.
    pub performed: Vec<ClientOperation>,
    /// Writes that a node began before it abandoned the disk; no list has them.
    pub abandoned: usize,
    /// The safety phase began so long after the run did, if it came to that.
    pub safety_began_ns: Option<u64>,
    /// Messages and disk calls that were struck; unknown after a panic.
    pub strikes: Vec<Strike>,
    /// Which faults struck during what; empty after a panic.
    pub coverage: Coverage,
    /// The trace's hash after each [`crate::world::CHECKPOINT_EVENTS`] events.
    pub checkpoints: Vec<u64>,
    /// The events that were kept.
    pub recorded: Vec<TraceEvent>,
    /// What was done to the world, in that order, with true virtual times.
    pub applied: Vec<TimedFault>,
    /// What began when.
    pub stages: Vec<(u64, &'static str)>,
    /// What clients saw.
    pub history: BlockHistory,
    /// How the system stopped, where more had struck it than is survivable: the verdict is on what clients saw until
    /// then.
    pub excused: Option<Failure>,
    /// Why nodes that stayed away when the faults ended may have cost availability, if that was so.
    pub unserved: Option<String>,
}

/// What a run that did not panic tells by itself.
struct Told {
    ended_ns: u64,
    verdict: Result<(), Failure>,
    excused: Option<Failure>,
    strikes: Vec<Strike>,
    coverage: Coverage,
    ledger: Ledger,
    /// How many permanent losses struck.
    losses: usize,
}

impl Told {
    /// Of a run that panicked.
    fn of_panic(failure: Failure) -> Self {
        Self {
            // Its world was not ended, and its last words matter.
            ended_ns: u64::MAX,
            verdict: Err(failure),
            excused: None,
            strikes: Vec::new(),
            coverage: Coverage::new(),
            ledger: Ledger::new(),
            losses: 0,
        }
    }

    fn new(world: &World, verdict: Result<(), Failure>, excused: Option<Failure>) -> Self {
        Self {
            ended_ns: world.now_ns(),
            verdict,
            excused,
            strikes: world.take_strikes(),
            coverage: world.coverage(),
            ledger: world.ledger(),
            losses: 0,
        }
    }
}

/// Runs `plan` in a new world.
#[must_use]
pub fn run_plan(plan: &Plan, recording: Recording, print: bool) -> Report {
    run_script(&Script::from(plan.clone()), recording, print)
}

/// Runs `script` in a new world.
#[must_use]
pub fn run_script(script: &Script, recording: Recording, print: bool) -> Report {
    run_keeping(script, recording, print, None)
}

/// Runs `script` in a new world that records all events, and keeps its RPC calls in `calls`.
pub(crate) fn run_recorded(script: &Script, calls: CallLog) -> Report {
    run_keeping(script, Recording::All, false, Some(calls))
}

fn run_keeping(
    script: &Script,
    recording: Recording,
    print: bool,
    calls: Option<CallLog>,
) -> Report {
    let mut config = config(script);
    config.recording = recording;
    config.print = print;
    if print || config.recording != Recording::HashOnly {
        config.level = hedgerow_env::Level::Debug;
    }
    config.describe = Some(crate::message_words::describe);
    let journal = Journal::new(script);
    config.chronicle = journal.chronicle.clone();
    let (planned, kept) = (script.clone(), journal.clone());
    let run = run_in_world(config, move |world| async move {
        calls.into_iter().for_each(|calls| world.keep_calls(calls));
        live(&world, &planned, &kept).await
    });
    let (told, trace) = match run {
        Ok(run) => (run.value, run.trace),
        Err(failure) => {
            let verdict = match failure.is_out_of_time() {
                true => Failure::liveness("time", failure.message),
                false => Failure::crash("panic", failure.message),
            };
            (Told::of_panic(verdict), *failure.trace)
        }
    };
    report(script, &journal, told, trace)
}

fn report(script: &Script, journal: &Journal, told: Told, trace: TraceSummary) -> Report {
    // A panic may have come while these were held; what they note is whole all the same.
    let stages = journal.stages.lock();
    let stages = stages.unwrap_or_else(std::sync::PoisonError::into_inner);
    let stages = stages.clone();
    let began = stages.iter().find(|(_, stage)| *stage == FAULTS);
    let operations = journal.operations.lock();
    let operations = operations.unwrap_or_else(std::sync::PoisonError::into_inner);
    let history = journal.history.lock();
    let history = history.unwrap_or_else(std::sync::PoisonError::into_inner);
    let history = history.clone();
    let unserved = journal.unserved.lock();
    let unserved = unserved.unwrap_or_else(std::sync::PoisonError::into_inner);
    let unserved = unserved.clone();
    let all = u64::try_from(history.len()).expect("usize fits 64 bits");
    let applied = journal.chronicle.actions();
    let evidence = Evidence {
        ledger: told.ledger,
        applied: &applied,
        strikes: &told.strikes,
        stages: &stages,
        losses: told.losses,
    };
    let unstruck = match told.verdict {
        Ok(()) => evidence.unstruck(script),
        Err(_) => Vec::new(),
    };
    Report {
        verdict: told
            .verdict
            .and(missed_faults::check(&script.plan, &unstruck)),
        excused: told.excused,
        unserved,
        trace_hash: trace.hash,
        events: trace.events,
        virtual_time: Duration::from_nanos(trace.virtual_ns),
        operations: (all, journal.succeeded.load(Ordering::Relaxed)),
        drawn: operations.drawn().to_vec(),
        performed: operations.performed(),
        abandoned: journal.abandoned.load(Ordering::Relaxed),
        safety_began_ns: began.map(|(at_ns, _)| *at_ns),
        stages,
        applied,
        strikes: told.strikes,
        coverage: told.coverage,
        checkpoints: trace.checkpoints,
        recorded: until(trace.recorded, told.ended_ns),
        history,
    }
}

/// The events without those that come of the world's own end.
fn until(mut events: Vec<TraceEvent>, ended_ns: u64) -> Vec<TraceEvent> {
    events.retain(|event| event.at_ns <= ended_ns);
    events
}

fn config(script: &Script) -> WorldConfig {
    let mut config = WorldConfig::new(script.plan.seed);
    config.time_limit = RUN_TIMEOUT;
    config.latency = script.plan.latency.unwrap_or_default();
    config
}

/// Runs `script` within a madsim runtime that the caller made: for madsim's own check of determinism.
///
/// # Errors
/// What an oracle saw.
pub async fn run_within(script: Script) -> Result<(), Failure> {
    let (config, journal) = (config(&script), Journal::new(&script));
    let run = |world: World| async move { live(&world, &script, &journal).await.verdict };
    World::within(config, run).await
}

/// Beyond what is survivable the system may stop; what clients saw until then is judged all the same.
async fn live(world: &World, script: &Script, journal: &Journal) -> Told {
    let plan = &script.plan;
    if let Some(bytes) = plan.incidents.as_ref().and_then(Incidents::segment_bytes) {
        world.set_segment_bytes(bytes);
    }
    world.set_site_latencies(plan.site_latencies());
    for strike in &script.strikes {
        world.script(strike.clone());
    }
    if let Some(disaster) = plan.disaster {
        journal.begins(world, "disaster");
        let verdict = disaster::strike(disaster, world, plan).await.map(drop);
        return Told::new(world, verdict, None);
    }
    if let Some(rot) = plan.rot {
        journal.begins(world, "rot");
        return Told::new(world, Box::pin(rot::run(rot, world, plan)).await, None);
    }
    if let Some(rebuild) = plan.full_rebuild {
        journal.begins(world, "full rebuild");
        return Told::new(
            world,
            Box::pin(full_rebuild::run(rebuild, world, plan)).await,
            None,
        );
    }
    if let Some(mirror) = &plan.mirror {
        let stages = Arc::clone(&journal.stages);
        return Told::new(world, mirror::run(mirror, world, plan, stages).await, None);
    }
    let agents = Agents::new(world, plan, journal);
    let cluster = Cluster::start(world, plan, agents.clone());
    cluster.expect_damage(&script.strikes);
    let outcome = phases(world, script, &cluster, &agents, journal).await;
    // What has struck by now counts, and not what might have.
    let (verdict, excused) = match outcome {
        Err(failure) if cluster.survival().excuses(&failure) => {
            // Whatever can still be read is part of what clients saw.
            heal(world, plan, &cluster);
            agents.run(false);
            read_what_is_left(world, &cluster, &agents).await;
            let verdict = judge_what_is_left(world, &cluster, &agents).await;
            (verdict, Some(failure))
        }
        // That it told a client something wrong weighs more than that it stopped.
        Err(failure) if failure.kind == FailureKind::Liveness => {
            let answers = judge_answers(&agents);
            let failure = Box::pin(oracles::stuck::with_job(&cluster, failure)).await;
            (answers.and(Err(failure)), None)
        }
        outcome => (outcome, None),
    };
    let losses = cluster.gone().losses;
    Told {
        losses,
        ..Told::new(world, verdict, excused)
    }
}

#[cfg(test)]
mod tests;
