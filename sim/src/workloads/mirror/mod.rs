//! The class `mirror`: two clusters mirror disks, a share and a bucket, and fail over under faults.
//!
//! `clients` write in both clusters, `operator` changes the roles, `upkeep` and `trash` the rest, `nemesis`
//! aims faults at the mirror's steps, and `oracle` compares what is read with the `model`.
//! A *side* is 0 or 1.
//!
//! Invariant: a run is a function of its plan.

mod clients;
mod model;
mod mount;
mod nemesis;
mod operator;
mod oracle;
mod requests;
mod setup;
#[cfg(test)]
mod tests;
mod trash;
mod upkeep;
mod wording;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use hedgerow_env::{Env, event};
use hedgerow_protocol::{MirrorRecord, PointId};

use self::model::Tenure;
pub(crate) use self::model::{Cell, Cells};
pub(crate) use self::mount::Mount;
pub(crate) use self::wording::{OPERATION_LOG, RECORD_LOG, blocks_at};
use crate::cluster::{Cluster, opening};
use crate::failure::Failure;
use crate::plan::mirror::Member;
use crate::plan::{Mirroring, Plan};
use crate::world::{LinkRules, World};

/// What each cluster is called by its peer.
const SIDES: [&str; 2] = ["ams", "fra"];
const MIRROR: &str = "all";
const SECOND: Duration = Duration::from_secs(1);
const MILLISECOND_NS: u64 = 1_000_000;

// The stages of a run's report. All but the first are counted.
const SETUP: &str = "pairing";
const ROUND: &str = "round";
const RESUMED_ROUND: &str = "resumed round";
const CHECKED_POINT: &str = "checked point";
const FAILOVER: &str = "failover";
const FORCED_FAILOVER: &str = "forced failover";
const REVERTED_ROUND: &str = "reverted round";
const RESYNC: &str = "resync";
const ADDED_MEMBER: &str = "added member";
const LEFT_OUT_MEMBER: &str = "omitted member";
const RELEASED_MEMBER: &str = "released member";
const GUARDED_ROUND: &str = "guarded round";
const ROUND_WITHOUT_ROOM: &str = "roomless round";
const UNDELETED_COPY: &str = "undeleted standby";

/// ` rounds=N resumed_rounds=N` and so on, for a run's summary. Empty for other classes.
#[must_use]
pub fn counts(stages: &[(u64, &str)]) -> String {
    let count = |name: &str| stages.iter().filter(|it| it.1 == name).count();
    if count(SETUP) == 0 {
        return String::new();
    }
    let names = [
        ROUND,
        RESUMED_ROUND,
        REVERTED_ROUND,
        CHECKED_POINT,
        FAILOVER,
        FORCED_FAILOVER,
        RESYNC,
        ADDED_MEMBER,
        LEFT_OUT_MEMBER,
        RELEASED_MEMBER,
        GUARDED_ROUND,
        ROUND_WITHOUT_ROOM,
        UNDELETED_COPY,
    ];
    names
        .map(|name| format!(" {}s={}", name.replace(' ', "_"), count(name)))
        .concat()
}

/// Becomes [`Report::stages`](crate::run::Report::stages).
type Stages = Arc<Mutex<Vec<(u64, &'static str)>>>;

/// Both clusters, and what the run's tasks share. Cheap to clone.
#[derive(Clone)]
struct Sites {
    world: World,
    clusters: [Cluster; 2],
    /// Of the operator's machine, which never fails.
    env: Env,
    plan: Arc<Mirroring>,
    /// Held by whoever has a cluster's members mounted, or needs them detached.
    turns: Arc<[tokio::sync::Mutex<()>; 2]>,
    state: Arc<Mutex<State>>,
    stages: Stages,
}

#[derive(Default)]
struct State {
    sides: [Side; 2],
    tenures: Vec<Tenure>,
    origins: BTreeMap<PointId, Origin>,
    last_number: u64,
    /// Of the present episode.
    faults_left: u8,
    /// When the last fault ends.
    calm_ns: u64,
    is_ending: bool,
    verdict: Option<Result<(), Failure>>,
}

#[derive(Default)]
struct Side {
    /// The position of its newest tenure.
    tenure: usize,
    /// Its client's writes enter that tenure. Otherwise the client only probes.
    is_writing: bool,
    /// Since when the operator knows that it does not serve; [`model::END`] if it may serve.
    standby_since_ns: u64,
    /// The newest record that a replica has shown, and that replica's log index.
    record: MirrorRecord,
    applied: u64,
    /// The member that is being removed and added again, which its client and its reads leave out.
    absent: Option<Member>,
    /// Its newest point when it was first seen to have released a member.
    released_in: Option<PointId>,
}

/// Where a point was taken.
#[derive(Clone, Copy)]
struct Origin {
    tenure: usize,
    /// The point has no write that began after this time.
    seen_ns: u64,
}

/// Starts both clusters, and runs until the operator is done or an oracle fails.
pub(crate) async fn run(
    mirroring: &Mirroring,
    world: &World,
    plan: &Plan,
    stages: Stages,
) -> Result<(), Failure> {
    let clusters = Cluster::start_two(world, plan, mirroring.nodes[0]);
    for cluster in &clusters {
        opening::open_new_disks(cluster).await?;
    }
    let sites = Sites {
        world: world.clone(),
        env: world.env(clusters[0].machine()).expect("it never fails"),
        clusters,
        plan: Arc::new(mirroring.clone()),
        turns: Arc::default(),
        state: Arc::default(),
        stages,
    };
    sites.start();
    loop {
        world.sleep(SECOND / 4).await;
        let (left, errors) = (world.take_left(), world.take_errors());
        for cluster in &sites.clusters {
            let (own, mut left, mut errors) = (cluster.indexes(), left.clone(), errors.clone());
            left.retain(|(node, _)| own.contains(node));
            errors.retain(|(node, _)| own.contains(node));
            cluster.watch().look(cluster, &left, &errors)?;
        }
        if let Some(verdict) = sites.with(|state| state.verdict.take()) {
            return verdict;
        }
    }
}

impl Sites {
    fn start(&self) {
        self.mark(SETUP);
        for index in self.clusters[1].indexes() {
            self.world.step_wall(index, self.plan.clock_offset_ms);
        }
        let distance = LinkRules {
            delay_ns: self.plan.delay_ms * MILLISECOND_NS,
            ..LinkRules::default()
        };
        for link in self.links_between(distance) {
            self.world.apply(&link);
        }
        // What both clusters have before their first promotion.
        self.with(|state| state.tenures.push(Tenure::default()));
        for (side, cluster) in self.clusters.iter().enumerate() {
            for index in cluster.indexes() {
                self.env
                    .spawn("nemesis", nemesis::watch(self.clone(), side, index));
            }
        }
        let sites = self.clone();
        self.env.spawn("operator", async move {
            sites.end(Box::pin(operator::run(&sites)).await);
        });
    }

    fn with<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        change(&mut self.state.lock().expect("no panic under this lock"))
    }

    /// The members that the cluster's client may use.
    fn members(&self, side: usize) -> Vec<Member> {
        let (absent, mut members) = (
            self.with(|state| state.sides[side].absent),
            self.plan.members(),
        );
        members.retain(|member| Some(*member) != absent);
        members
    }

    /// Ends the run. The first failure counts.
    fn end(&self, verdict: Result<(), Failure>) {
        self.with(|state| {
            state.verdict = Some(state.verdict.take().unwrap_or(Ok(())).and(verdict))
        });
    }

    /// A tag or nonce that is used once in the run, and is not zero.
    fn number(&self) -> u64 {
        self.with(|state| {
            state.last_number += 1;
            state.last_number
        })
    }

    fn mark(&self, stage: &'static str) {
        let mut stages = self.stages.lock().expect("no panic under this lock");
        stages.push((self.world.now_ns(), stage));
    }

    /// A step for the story of a failure.
    fn note(&self, text: &str) {
        event!(self.env, Info, "incident", "{text}");
    }

    async fn sleep_ms(&self, duration_ms: u64) {
        self.env.sleep(Duration::from_millis(duration_ms)).await;
    }
}

fn text(error: impl std::fmt::Display) -> String {
    error.to_string()
}
