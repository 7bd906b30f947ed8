//! Running a plan: form, break, heal, converge, judge.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use hedgerow_env::BlobName;
use hedgerow_jepsen::check::BlockHistory;
use hedgerow_protocol::{RootCommand, RootOutcome};

use crate::oracles;
use crate::oracles::copies::PATIENCE;
use crate::world::{
    CallLog, Chronicle, Coverage, Ledger, NodeIndex, Recording, Strike, TimedFault, TraceEvent,
    TraceSummary, World, WorldConfig, run_in_world,
};

use super::abandonment;
use super::additions;
use super::aged::Ageing;
use super::attendance::Attendance;
use super::availability;
use super::clients::Agents;
use super::cluster::Cluster;
use super::convergence::converge;
use super::departures;
use super::erasure::{self, Coding};
use super::failure::{Failure, FailureKind};
use super::fault_times::{heal, shifted};
use super::files::Files;
use super::formation::form;
use super::healing;
use super::hosts::Hosts;
use super::images::{Image, Images};
pub(super) use super::invariants::no_invariant_broke;
use super::last_reads::{final_reads, read_what_is_left};
use super::management::Management;
use super::mix_up;
use super::objects::Objects;
use super::operating::{self, Operators};
use super::operations::{ClientOperation, Operations};
use super::other_disks;
use super::outage::{Outage, names};
use super::plan::{Move, Plan};
use super::repairs::Repairs;
use super::restoration;
use super::scattered_rot::ScatteredRot;
use super::script::{SERVICE_SUCCESSES, Script};
use super::service_watch::ServiceWatch;
use super::snapshots::Snapshots;
use super::splits::Splitter;
use super::survival;
use super::trash::Trash;
use super::unstruck::{self, Evidence};

/// After the last fault is healed the cluster serves again within this time: an election, the wait
/// for a lease, back-offs, and the recovery of stores.
pub(super) const SERVE_TIMEOUT: Duration = Duration::from_secs(60);
/// The whole run, as a backstop against a scenario that never ends.
const RUN_TIMEOUT: Duration = Duration::from_secs(1_200);
/// Pause between two looks at the cluster.
pub(super) const LOOK_PAUSE: Duration = Duration::from_millis(250);
/// One question to a group.
pub(super) const ASK_TIMEOUT: Duration = Duration::from_secs(3);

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

/// What outlives a run, also one that panics.
#[derive(Clone)]
pub(super) struct Journal {
    pub(super) operations: Arc<Mutex<Operations>>,
    pub(super) history: Arc<Mutex<BlockHistory>>,
    /// Operations that succeeded.
    pub(super) succeeded: Arc<AtomicU64>,
    /// See [`Report::abandoned`].
    abandoned: Arc<AtomicUsize>,
    stages: Arc<Mutex<Vec<(u64, &'static str)>>>,
    chronicle: Chronicle,
    /// Why service was not asked for while nodes were away.
    unserved: Arc<Mutex<Option<String>>>,
}

/// The stage in which faults strike while clients work.
const FAULTS: &str = "faults";

impl Journal {
    fn new(script: &Script) -> Self {
        let operations = Operations::new(&script.plan, script.operations.as_deref());
        Self {
            operations: Arc::new(Mutex::new(operations)),
            history: Arc::new(Mutex::new(BlockHistory::new())),
            succeeded: Arc::default(),
            abandoned: Arc::default(),
            stages: Arc::default(),
            chronicle: Chronicle::default(),
            unserved: Arc::default(),
        }
    }

    pub(super) fn begins(&self, world: &World, stage: &'static str) {
        let mut stages = self.stages.lock().expect("no panic under it");
        stages.push((world.now_ns(), stage));
    }

    fn gives_up(&self, why: String) {
        *self.unserved.lock().expect("no panic under it") = Some(why);
    }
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
    config.describe = Some(crate::timeline::describe);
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
        verdict: told.verdict.and(unstruck::check(&script.plan, &unstruck)),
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
    if let Some(bytes) = plan
        .incidents
        .as_ref()
        .and_then(super::Incidents::segment_bytes)
    {
        world.set_segment_bytes(bytes);
    }
    world.set_site_latencies(plan.site_latencies());
    for strike in &script.strikes {
        world.script(strike.clone());
    }
    if let Some(disaster) = plan.disaster {
        journal.begins(world, "disaster");
        let verdict = disaster.strike(world, plan).await.map(drop);
        return Told::new(world, verdict, None);
    }
    if let Some(rot) = plan.rot {
        journal.begins(world, "rot");
        return Told::new(world, Box::pin(rot.run(world, plan)).await, None);
    }
    if let Some(rebuild) = plan.full_rebuild {
        journal.begins(world, "full rebuild");
        return Told::new(world, Box::pin(rebuild.run(world, plan)).await, None);
    }
    if let Some(mirror) = &plan.mirror {
        let stages = Arc::clone(&journal.stages);
        return Told::new(world, mirror.run(world, plan, stages).await, None);
    }
    let agents = Agents::new(world, plan, journal);
    let cluster = Cluster::start(world, plan, Arc::clone(&agents));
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

/// No client was told anything wrong so far.
fn judge_answers(agents: &Agents) -> Result<(), Failure> {
    oracles::answers::check(agents.wrong_answer())?;
    oracles::linearizability::check(&agents.history())
}

/// What holds however much has struck: no client was told anything wrong, no node with a sound disk broke an invariant,
/// and the groups go on where no more nodes may have forgotten anything than they bear.
async fn judge_what_is_left(
    world: &World,
    cluster: &Cluster,
    agents: &Agents,
) -> Result<(), Failure> {
    judge_answers(agents)?;
    let survival = cluster.survival();
    if let Err(failure) = no_invariant_broke(world, cluster).await
        && !survival.excuses(&failure)
    {
        return Err(failure);
    }
    if survival.spares_groups() {
        oracles::replicas::check_groups(world, cluster, cluster.lost_disks()).await?;
    }
    Ok(())
}

async fn phases(
    world: &World,
    script: &Script,
    cluster: &Cluster,
    agents: &Arc<Agents>,
    journal: &Journal,
) -> Result<(), Failure> {
    let (plan, service) = (&script.plan, script.service);
    form_under_faults(world, plan, cluster, journal).await?;
    agents.begin_safety();
    let operators = Operators::start(world, plan, cluster, agents);
    let repairs = Repairs::start(cluster, agents);
    let management = Management::start(cluster);
    let snapshots = Snapshots::start(cluster, agents);
    let objects = Objects::start(cluster);
    let files = Files::start(cluster);
    let hosts = Hosts::start(cluster);
    let ageing = Ageing::start(cluster);
    let coding = Coding::start(cluster);
    let trash = Trash::start(cluster);
    healing::watch(cluster);
    journal.begins(world, FAULTS);
    let rarely = plan.tunables.is_some_and(|it| it.sweeps_rarely());
    let mut commits = oracles::commits::Commits::default();
    let image = strike(world, script, cluster, agents, &mut commits).await?;
    let seen = rarely.then(|| commits.names());
    coding.note_if_coded(journal);
    heal(world, plan, cluster);
    if let Some(outage) = &plan.outage {
        journal.begins(world, "nodes away");
        outage.begin(world);
        serve(world, cluster, agents, journal, service, Some(outage)).await?;
        heal(world, plan, cluster);
    }
    journal.begins(world, "healed");
    serve(world, cluster, agents, journal, service, None).await?;
    super::encryption::finish(cluster).await?;
    operators.finish().await?;
    management.finish().await?;
    coding.finish().await?;
    ageing.finish().await?;
    trash.finish().await?;
    hosts.finish().await?;
    files.finish().await?;
    objects.finish().await?;
    snapshots.finish().await?;
    if plan.tiers.auto {
        oracles::tiers::hold_still(world, cluster).await?;
    }
    come_to_rest(world, cluster, agents, &repairs).await?;
    while let Some(loss) = repairs.next() {
        journal.begins(world, "permanent loss");
        agents.run(true);
        repairs.strike_healed(loss).await;
        serve(world, cluster, agents, journal, service, None).await?;
        come_to_rest(world, cluster, agents, &repairs).await?;
    }
    mistreat_disks(plan, cluster, agents, journal).await?;
    journal.begins(world, "judged");
    judge(world, script, cluster, agents, seen).await?;
    super::pool_retirement::run(cluster).await?;
    trash.judge().await?;
    files.judge().await?;
    objects.judge().await?;
    snapshots.judge().await?;
    use_anew(world, cluster, plan, &operators).await?;
    super::late_writes::run(cluster, journal).await?;
    super::staged_writer::run(cluster, journal).await?;
    let read_workloads = async || {
        files.read_all().await?;
        objects.read_all().await?;
        snapshots.read_all().await
    };
    take_away(cluster, agents, journal, image, read_workloads).await
}

async fn form_under_faults(
    world: &World,
    plan: &Plan,
    cluster: &Cluster,
    journal: &Journal,
) -> Result<(), Failure> {
    journal.begins(world, "formation");
    let faults = shifted(&plan.formation, world.now_ns(), cluster);
    world.schedule_at(unstruck::FORMATION, faults);
    form(world, plan, cluster).await
}

/// The last phase, which may cost the cluster drives and nodes: incidents, an old image, or departures.
async fn take_away(
    cluster: &Cluster,
    agents: &Arc<Agents>,
    journal: &Journal,
    image: Option<Image>,
    read_workloads: impl AsyncFn() -> Result<(), Failure>,
) -> Result<(), Failure> {
    let world = cluster.world();
    let read_others = async || {
        let disks = operating::disks(world, cluster).await?;
        other_disks::final_reads(world, cluster, agents, &disks).await?;
        read_workloads().await
    };
    let Some(incidents) = &cluster.plan().incidents else {
        return match image.filter(|image| cluster.can_do_without(image.node)) {
            Some(image) => restore(cluster, agents, journal, &image).await,
            None => Box::pin(departures::run(cluster, agents, journal, read_others)).await,
        };
    };
    journal.begins(world, "incidents");
    if !incidents.run(cluster, agents, read_others).await? {
        journal.begins(world, super::NO_INCIDENTS);
    }
    Ok(())
}

/// Has nodes start with each other's disks, and a client abandon its disk, if the plan says so.
async fn mistreat_disks(
    plan: &Plan,
    cluster: &Cluster,
    agents: &Arc<Agents>,
    journal: &Journal,
) -> Result<(), Failure> {
    let world = cluster.world();
    if let Some(one) = &plan.mix_up {
        journal.begins(world, "disks mixed up");
        mix_up::mix_up(world, cluster, one).await?;
    }
    if let Some(abandonment) = &plan.abandonment {
        journal.begins(world, "disk abandoned");
        abandonment::abandon(world, cluster, agents, abandonment, &journal.abandoned).await?;
    }
    Ok(())
}

/// Gives a node that the cluster can do without the old image of its disk.
async fn restore(
    cluster: &Cluster,
    agents: &Arc<Agents>,
    journal: &Journal,
    image: &Image,
) -> Result<(), Failure> {
    let world = cluster.world();
    journal.begins(world, "old image");
    restoration::restore(world, cluster, image).await?;
    final_reads(world, cluster, agents).await?;
    oracles::linearizability::check(&agents.history())
}

/// Stops the clients once the operator's repair is done, and waits until the cluster has healed.
async fn come_to_rest(
    world: &World,
    cluster: &Cluster,
    agents: &Agents,
    repairs: &Repairs,
) -> Result<(), Failure> {
    repairs.finish().await?;
    cluster.openings().look(world, cluster).await?;
    agents.run(false);
    no_invariant_broke(world, cluster).await?;
    converge(world, cluster).await?;
    oracles::shards::check(world, cluster).await?;
    if healing::await_rest(world, cluster).await? {
        cluster.note_repair();
    }
    Ok(())
}

/// Whether everything is where it should be, and whole, and every answer was right.
async fn judge(
    world: &World,
    script: &Script,
    cluster: &Cluster,
    agents: &Arc<Agents>,
    seen: Option<&BTreeSet<BlobName>>,
) -> Result<(), Failure> {
    let disks = operating::disks(world, cluster).await?;
    if oracles::staging::is_on(cluster) {
        oracles::staging::await_closed(world, cluster).await?;
    }
    // Before anybody fences the disk anew: that would free what an earlier fence forgot.
    oracles::blobs::check(world, cluster, &disks, seen).await?;
    // And before anybody reads it: whoever misses a copy has it made again. What clients gave up may still end.
    let lost_disks = cluster.lost_disks();
    oracles::copies::check(world, cluster, &disks, lost_disks, PATIENCE).await?;
    final_reads(world, cluster, agents).await?;
    other_disks::final_reads(world, cluster, agents, &disks).await?;
    oracles::garbage::check(world, cluster, &disks, lost_disks).await?;
    erasure::await_coded(cluster).await?;
    // A write that a client gave up may have ended until the last reader fenced it: it has its copies
    // made, too, before they are looked at.
    converge(world, cluster).await?;
    judge_answers(agents)?;
    oracles::replicas::check_groups(world, cluster, lost_disks).await?;
    oracles::shards::check(world, cluster).await?;
    let patience = match survival::touches_copies(script) {
        true => PATIENCE,
        false => Duration::ZERO,
    };
    oracles::copies::check(world, cluster, &disks, lost_disks, patience).await?;
    oracles::blobs::check(world, cluster, &disks, seen).await?;
    super::recount::check(cluster, agents.mapped_blocks()).await?;
    no_invariant_broke(world, cluster).await
}

/// What operators do with a cluster that is sound: they make disks, and have a node drain.
async fn use_anew(
    world: &World,
    cluster: &Cluster,
    plan: &Plan,
    operators: &Operators,
) -> Result<(), Failure> {
    oracles::members::check(world, cluster, &plan.additions).await?;
    oracles::placement::check(world, cluster, plan.last_disk.as_ref()).await?;
    operators.check_taken_back().await?;
    oracles::takeover::check(world, cluster, cluster.lost_disks()).await?;
    if plan.tiers.auto {
        oracles::tiers::check(world, cluster).await?;
        no_invariant_broke(world, cluster).await?;
    }
    Ok(())
}

/// Asks the root through a node; on the node, so that its own clock and tasks are used.
pub(super) async fn ask(
    world: &World,
    node: &hedgerow_node::Node,
    command: RootCommand,
) -> Option<RootOutcome> {
    let groups = node.groups().clone();
    on_node(world, node, async move {
        groups.root_command(command, ASK_TIMEOUT).await.ok()
    })
    .await
    .flatten()
}

/// Runs `work` as a task of `node`; none when it does not end in twice the usual time.
pub(crate) async fn on_node<T: Send + 'static>(
    world: &World,
    node: &hedgerow_node::Node,
    work: impl Future<Output = T> + Send + 'static,
) -> Option<T> {
    let (answer, result) = tokio::sync::oneshot::channel();
    node.env().spawn("scenario", async move {
        drop(answer.send(work.await));
    });
    let limit = std::pin::pin!(world.sleep(Duration::from_secs(45)));
    match futures_util::future::select(result, limit).await {
        futures_util::future::Either::Left((result, _)) => result.ok(),
        futures_util::future::Either::Right(((), _)) => None,
    }
}

/// The safety phase: the plan's faults strike while clients work and the disk moves about. Answers
/// the image of a disk that is to be restored in the end.
async fn strike(
    world: &World,
    script: &Script,
    cluster: &Cluster,
    agents: &Agents,
    commits: &mut oracles::commits::Commits,
) -> Result<Option<Image>, Failure> {
    let (plan, began) = (&script.plan, world.now_ns());
    let mut scattered = ScatteredRot::of(script, began);
    let mut image = None;
    let images = Images::new(cluster.clone());
    world.guard_images(Some(Arc::new(move |action| images.permits(action))));
    world.schedule_at(unstruck::SAFETY, shifted(&plan.faults, began, cluster));
    super::rebuilds::watch(cluster);
    let end = began + nanoseconds(plan.safety);
    let mut moves = plan.moves.iter().peekable();
    let mut attendance = Attendance::default();
    let mut splitter = Splitter::new(&plan.splits);
    let mut watch = ServiceWatch::default();
    while world.now_ns() < end {
        world.sleep(LOOK_PAUSE).await;
        no_invariant_broke(world, cluster).await?;
        attendance.look(world, cluster, true);
        watch.look(world, cluster, agents).await?;
        commits.look(world, cluster, plan.policy.placement).await?;
        if plan.watches_openings {
            cluster.openings().look_around(world, cluster).await;
        }
        cluster.openings().look(world, cluster).await?;
        splitter.look(world, cluster, began);
        super::encryption::look(cluster, end);
        scattered.look(world, cluster).await;
        additions::start_due(cluster, &plan.additions, world.now_ns() - began);
        if let (None, Some(due)) = (&image, &plan.restoration)
            && began + due.image_at_ns <= world.now_ns()
        {
            image = Some(Image::of(world, cluster, due.node));
        }
        while let Some(due) = moves.next_if(|due| began + due.at_ns <= world.now_ns()) {
            if !cluster.is_gone(due.to) {
                agents.designate(due);
            }
        }
    }
    Ok(image)
}

/// Waits until clients succeed again, `wanted` times; for zero, until the listed operations ended. Some nodes may stay
/// away: then as long as that may cost no availability.
async fn serve(
    world: &World,
    cluster: &Cluster,
    agents: &Agents,
    journal: &Journal,
    wanted: u64,
    outage: Option<&Outage>,
) -> Result<(), Failure> {
    let away = outage.map(Outage::away).unwrap_or_default();
    let before = agents.succeeded();
    let [changed, read] = agents.changed_and_read();
    let begun = agents.begun();
    let present = |index: &NodeIndex| !away.contains(index) && !cluster.is_gone(*index);
    let holder = cluster.indexes().into_iter().find(present);
    agents.designate(&Move::of_released(0, holder.unwrap_or(NodeIndex(0))));
    if wanted > 0 {
        agents.go_on_after_list();
    }
    let mut attendance = Attendance::default();
    let give_up = world.now_ns() + nanoseconds(SERVE_TIMEOUT);
    let (mut asks_ns, mut excuses) = (world.now_ns() + nanoseconds(availability::PAUSE), 0);
    while world.now_ns() < give_up {
        world.sleep(LOOK_PAUSE).await;
        no_invariant_broke(world, cluster).await?;
        if let Some(outage) = outage {
            outage.last(world);
        }
        for index in cluster.indexes().into_iter().filter(present) {
            // Scheduled faults may have struck after the healing: their ends are scheduled too.
            cluster.start_again(index);
        }
        attendance.look(world, cluster, false);
        let [changes, reads] = agents.changed_and_read();
        let is_mixed = wanted < SERVICE_SUCCESSES || (changes > changed && reads > read);
        if agents.succeeded() >= before + wanted
            && is_mixed
            && (wanted > 0 || !agents.awaits_listed())
        {
            return Ok(());
        }
        if outage.is_some() && world.now_ns() >= asks_ns {
            let excuse = availability::may_be_lost(world, cluster, &away).await;
            excuses = if excuse.is_some() { excuses + 1 } else { 0 };
            if let Some(why) = excuse.filter(|_| excuses == availability::LOOKS) {
                journal.gives_up(why);
                return Ok(());
            }
            asks_ns = world.now_ns() + nanoseconds(availability::PAUSE);
        }
    }
    let succeeded = agents.succeeded() - before;
    let text =
        format!("only {succeeded} operations succeeded in {SERVE_TIMEOUT:?} after the faults");
    let waits = agents.waits(begun);
    Err(match outage.is_none() {
        true => Failure::liveness("service", format!("{text} were healed; {waits}")),
        false => {
            let away = names(&away);
            let text = format!("{text} had ended, with these nodes still down: {away}; {waits}");
            Failure::liveness("availability", text)
        }
    })
}

pub(super) fn nanoseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).expect("less than 584 years")
}

#[cfg(test)]
mod tests;
