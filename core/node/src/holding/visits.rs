//! [`Visits`]: the root's leader has detached disks attached that are not settled, or are due.
//!
//! Invariants: nothing runs before the root has had a disk of the kind, and nothing is sent while
//! none is due; visits go round, so a disk that cannot be settled delays no other.
//! Does not: keep anything durable. A visit only attaches; the holder does the rest.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use hedgerow_env::{BoxFuture, Env, Instant, VirtualDiskId, event};
use hedgerow_pages::root::query;
use hedgerow_pages::{GroupReplica, View};
use hedgerow_protocol::{RootAnswer, RootQuery};

use super::Names;
use crate::control::RootReplica;

/// Pause between two looks at what is due.
const ROUND_PAUSE: Duration = Duration::from_secs(2);
/// Visits that begin in one round. Each costs a few log entries, and a fence for every container.
pub(crate) const VISITS_PER_ROUND: usize = 8;
/// A disk that is still due after a visit waits this long for the next.
const REVISIT_PAUSE: Duration = Duration::from_secs(10);

/// When the last visit of each disk began.
pub(crate) type Visited = BTreeMap<VirtualDiskId, Instant>;

/// Finds the disks of one kind that are due, and visits them.
pub(crate) trait Visitor: Send + 'static {
    const NAMES: Names;
    /// A disk that is due.
    type Due;

    /// Whether this state of the root has a disk of the kind.
    fn is_needed(view: &dyn View) -> bool;

    /// What this round asks the root. `None` skips the round.
    fn question(&mut self) -> Option<RootQuery>;

    fn due(answer: RootAnswer) -> Vec<Self::Due>;

    fn id_and_name(due: &Self::Due) -> (VirtualDiskId, &str);

    /// Sees to it that every disk gets its turn, although only the first [`VISITS_PER_ROUND`] of
    /// `due` are visited in this round.
    fn take_turns(&mut self, due: &mut [Self::Due], visited: &Visited);

    /// Asks a proxy to attach the disk. `None` while this node cannot ask.
    fn visit(&self, due: &Self::Due) -> Option<BoxFuture<'static, Result<(), String>>>;
}

pub(crate) struct Visits {
    env: Env,
    task: &'static str,
    shows_need: fn(&dyn View) -> bool,
    is_needed: AtomicBool,
    /// `None` once they have started.
    rounds: Mutex<Option<BoxFuture<'static, ()>>>,
}

impl Visits {
    pub(crate) fn new<V: Visitor>(env: &Env, root: RootReplica, visitor: V) -> Self {
        let rounds: BoxFuture<'static, ()> = Box::pin(run(env.clone(), root, visitor));
        Self {
            env: env.clone(),
            task: V::NAMES.rounds_task,
            shows_need: V::is_needed,
            is_needed: AtomicBool::new(false),
            rounds: Mutex::new(Some(rounds)),
        }
    }

    /// Notes whether this state of the node's root replica has a disk of the kind.
    pub(crate) fn observe(&self, view: &dyn View) {
        if !self.is_needed.load(Ordering::SeqCst) && (self.shows_need)(view) {
            self.is_needed.store(true, Ordering::SeqCst);
        }
    }

    /// Starts the rounds, once [`Visits::observe`] has seen a need for them.
    pub(crate) fn start_if_needed(&self) {
        if !self.is_needed.load(Ordering::SeqCst) {
            return;
        }
        let rounds = self.rounds.lock().expect("no panic under this lock").take();
        if let Some(rounds) = rounds {
            self.env.spawn(self.task, rounds);
        }
    }
}

async fn run<V: Visitor>(env: Env, root: RootReplica, mut visitor: V) {
    let mut visited = Visited::new();
    loop {
        env.sleep(ROUND_PAUSE).await;
        let Some(replica) = root().filter(|one| one.leadership().is_leader) else {
            continue;
        };
        let Some(question) = visitor.question() else {
            continue;
        };
        let answer = ask(&*replica, question).await;
        let due = answer.map_or_else(Vec::new, V::due);
        visit_some(&env, &mut visitor, due, &mut visited);
    }
}

async fn ask(replica: &dyn GroupReplica, question: RootQuery) -> Option<RootAnswer> {
    let (answer, answered) = tokio::sync::oneshot::channel();
    let read = replica.read(Box::new(move |view, _index| {
        let found = view.and_then(|view| query::answer(view, &question));
        // The node may be stopping.
        answer.send(found).ok();
    }));
    read.await;
    answered.await.ok()?.ok()
}

fn visit_some<V: Visitor>(env: &Env, visitor: &mut V, mut due: Vec<V::Due>, visited: &mut Visited) {
    let now = env.now();
    let is_recent = |began: &Instant| now.since(*began) < REVISIT_PAUSE;
    let ids: BTreeSet<VirtualDiskId> = due.iter().map(|one| V::id_and_name(one).0).collect();
    visited.retain(|disk, began| is_recent(began) || ids.contains(disk));
    due.retain(|one| !visited.get(&V::id_and_name(one).0).is_some_and(is_recent));
    visitor.take_turns(&mut due, visited);
    for one in due.iter().take(VISITS_PER_ROUND) {
        let (disk, name) = V::id_and_name(one);
        visited.insert(disk, now);
        let Some(visit) = visitor.visit(one) else {
            continue;
        };
        let (log, component, name) = (env.clone(), V::NAMES.component, name.to_owned());
        env.spawn(V::NAMES.visit_task, async move {
            if let Err(cause) = visit.await {
                event!(log, Info, component, "{name}: not visited yet: {cause}");
            }
        });
    }
}
