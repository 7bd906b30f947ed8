//! The stages of a run, in order: form, break, heal, come to rest, judge, and take nodes away.

use std::sync::Arc;

use super::formation::form;
use super::judging::judge;
use super::missed_faults::{FORMATION, SAFETY};
use super::service_watch::ServiceWatch;
use super::stalls::Stalls;
use crate::cluster::attendance::Attendance;
use crate::cluster::convergence::converge;
use crate::cluster::{Cluster, healing};
use crate::failure::Failure;
use crate::faults::images::{Image, Images};
use crate::faults::scattered_rot::ScatteredRot;
use crate::faults::times::{heal, shifted};
use crate::faults::{additions, mix_up, outage, rebuilds, restoration};
use crate::operators::actions::Operators;
use crate::operators::erasure::Coding;
use crate::operators::repairs::Repairs;
use crate::operators::splits::Splitter;
use crate::operators::{NO_INCIDENTS, departures, incidents, pool_retirement};
use crate::oracles::{self, availability, disks};
use crate::plan::outage::names;
use crate::plan::{Move, Outage, Plan, SERVICE_SUCCESSES, Script, nanoseconds};
use crate::view::asking::{LOOK_PAUSE, SERVE_TIMEOUT};
use crate::workloads::blocks::last_reads::final_reads;
use crate::workloads::blocks::{Agents, abandonment, other_disks};
use crate::workloads::journal::{FAULTS, Journal};
use crate::workloads::{Workloads, encryption, late_writes, staged_writer};
use crate::world::{NodeIndex, World};

pub(super) async fn phases(
    world: &World,
    script: &Script,
    cluster: &Cluster,
    agents: &Arc<Agents>,
    journal: &Journal,
) -> Result<(), Failure> {
    let (plan, service) = (&script.plan, script.service);
    form_under_faults(world, plan, cluster, journal).await?;
    agents.begin_safety();
    let operators = Operators::start(cluster, agents, journal);
    let repairs = Repairs::start(cluster, agents);
    let workloads = Workloads::start(cluster, agents);
    let coding = Coding::start(cluster);
    healing::watch(cluster);
    let stalls = Stalls::watch(cluster, agents);
    journal.begins(world, FAULTS);
    let rarely = plan.tunables.is_some_and(|it| it.sweeps_rarely());
    let mut commits = oracles::commits::Commits::default();
    let image = strike(world, script, cluster, agents, &mut commits).await?;
    let seen = rarely.then(|| commits.names());
    coding.note_if_coded(journal);
    heal(world, plan, cluster);
    if let Some(outage) = &plan.outage {
        journal.begins(world, "nodes away");
        outage::begin(outage, world);
        serve(world, cluster, agents, journal, service, Some(outage)).await?;
        heal(world, plan, cluster);
    }
    journal.begins(world, "healed");
    serve(world, cluster, agents, journal, service, None).await?;
    stalls.stop();
    encryption::finish(cluster).await?;
    operators.finish().await?;
    coding.finish().await?;
    workloads.finish().await?;
    if plan.tiers.auto {
        oracles::tiers::hold_still(world, cluster).await?;
    }
    come_to_rest(world, cluster, agents, &repairs).await?;
    stalls.check_requests(agents)?;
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
    pool_retirement::run(cluster).await?;
    workloads.judge().await?;
    use_anew(world, cluster, plan, &operators).await?;
    late_writes::run(cluster, journal).await?;
    staged_writer::run(cluster, journal).await?;
    take_away(cluster, agents, journal, image, &workloads).await
}

async fn form_under_faults(
    world: &World,
    plan: &Plan,
    cluster: &Cluster,
    journal: &Journal,
) -> Result<(), Failure> {
    journal.begins(world, "formation");
    let faults = shifted(&plan.formation, world.now_ns(), cluster);
    world.schedule_at(FORMATION, faults);
    form(world, plan, cluster).await
}

/// The last phase, which may cost the cluster drives and nodes: incidents, an old image, or departures.
async fn take_away(
    cluster: &Cluster,
    agents: &Arc<Agents>,
    journal: &Journal,
    image: Option<Image>,
    workloads: &Workloads,
) -> Result<(), Failure> {
    let world = cluster.world();
    let read_others = async || {
        let disks = disks::disks(world, cluster).await?;
        other_disks::final_reads(world, cluster, agents, &disks).await?;
        workloads.read_all().await
    };
    let Some(incidents) = &cluster.plan().incidents else {
        return match image.filter(|image| cluster.can_do_without(image.node)) {
            Some(image) => restore(cluster, agents, journal, &image).await,
            None => Box::pin(departures::run(cluster, agents, journal, read_others)).await,
        };
    };
    journal.begins(world, "incidents");
    if !incidents::run(incidents, cluster, agents, read_others).await? {
        journal.begins(world, NO_INCIDENTS);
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
    cluster.watch().openings.look(world, cluster).await?;
    agents.run(false);
    cluster.no_invariant_broke()?;
    converge(world, cluster).await?;
    oracles::shards::check(world, cluster).await?;
    if healing::await_rest(world, cluster).await? {
        cluster.note_repair();
    }
    Ok(())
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
        cluster.no_invariant_broke()?;
    }
    Ok(())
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
    world.schedule_at(SAFETY, shifted(&plan.faults, began, cluster));
    rebuilds::watch(cluster);
    let end = began + nanoseconds(plan.safety);
    let mut moves = plan.moves.iter().peekable();
    let mut attendance = Attendance::default();
    let mut splitter = Splitter::new(&plan.splits);
    let mut watch = ServiceWatch::default();
    while world.now_ns() < end {
        world.sleep(LOOK_PAUSE).await;
        cluster.no_invariant_broke()?;
        attendance.look(world, cluster, true);
        watch.look(world, cluster, agents).await?;
        commits.look(cluster, &cluster.watch().references).await?;
        if plan.watches_openings {
            cluster.watch().openings.look_around(world, cluster).await;
        }
        cluster.watch().openings.look(world, cluster).await?;
        splitter.look(world, cluster, began);
        encryption::look(cluster, end);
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
        cluster.no_invariant_broke()?;
        if let Some(outage) = outage {
            outage::last(outage, world);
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
