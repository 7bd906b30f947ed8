//! Compaction of detached disks: the node that leads a shard compacts that shard's containers.
//!
//! It finds them in its own replica, and only after the replica has applied something, so an idle
//! cluster neither scans nor sends anything for it. While a changed container belongs to an attached
//! disk, the node reads the disk list's changes once a round, to learn of the detach.
//!
//! The same loop starts the flattening of clones (`flattening`) and erasure coding (`coding`), and fences the containers in which a
//! dead holder has left a range open, which recovers its staged writes.
//!
//! Does not: keep anything durable. A new leader counts the garbage of each container once.

mod backlog;
mod claims;
mod coding;
mod coding_queue;
mod disks;
mod flattening;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use hedgerow_env::{Env, GroupId, event};
use hedgerow_hblock::HBlock;
use hedgerow_net::GroupClient;
use hedgerow_pages::GroupReplica;
use hedgerow_pages::shard::garbage::{self, Candidate};
use hedgerow_protocol::ROOT_GROUP;
use hedgerow_proxy::{Compacted, Compactor, Stalls};

use self::claims::Claims;
use crate::roles::Running;
use backlog::Backlog;
use flattening::Flattening;

/// Pause between two rounds: about as long as a disk without sessions stays attached.
const ROUND_PAUSE: Duration = Duration::from_secs(3);
/// A shard begins no further container after this long in one round, so that the others get a turn.
const TURN: Duration = Duration::from_secs(30);
/// One try to read a list.
const LIST_TIMEOUT: Duration = Duration::from_secs(3);

/// Starts compacting the detached disks of the shards that this node leads. Returns the record of
/// the compactor's stalled recoveries.
pub(crate) fn start(running: &Arc<Running>) -> Arc<Stalls> {
    let (env, groups) = (running.env(), running.groups());
    let compactor = match running.proxy() {
        Some(proxy) => proxy.compactor(),
        None => Compactor::new(env.clone(), groups.rpc().clone(), groups.clone()),
    };
    if let Some(background) = running.hblock().as_ref().map(HBlock::background) {
        compactor.share_limit(Box::new(move |bytes| background.reserve(bytes)));
    }
    let stalls = compactor.stalls();
    let compacting = run(env.clone(), groups.clone(), Arc::clone(running), compactor);
    env.spawn("compactor", compacting);
    stalls
}

/// Compacts detached disks for as long as the node lives.
async fn run(env: Env, groups: GroupClient, running: Arc<Running>, compactor: Compactor) {
    let (compactor, mut flattening) = (Arc::new(compactor), Flattening::default());
    let claims = Claims::default();
    let coder = coding::Coder {
        env: env.clone(),
        groups: groups.clone(),
        compactor: Arc::clone(&compactor),
        claims: claims.clone(),
    };
    env.spawn("coder", coder.run(Arc::clone(&running)));
    let mut backlogs = BTreeMap::<GroupId, Backlog>::new();
    let (mut has_retained, mut disks) = (false, disks::Disks::default());
    loop {
        env.sleep(ROUND_PAUSE).await;
        let state = groups.directory().view().state;
        if state.has_retained() && !has_retained {
            // Until this news came, a retained disk was taken for gone.
            backlogs.clear();
        }
        has_retained = state.has_retained();
        let mut shards = running.replicas();
        backlogs.retain(|group, _| shards.iter().any(|replica| replica.group() == *group));
        shards.retain(|replica| replica.leadership().is_leader);
        if let Some(root) = shards.iter().find(|replica| replica.group() == ROOT_GROUP) {
            flattening.start_if_asked(&env, root, &compactor).await;
        }
        shards.retain(|replica| replica.group() != ROOT_GROUP);
        let mut has_due = false;
        for replica in &shards {
            let backlog = backlogs.entry(replica.group()).or_default();
            scan(&env, &**replica, backlog).await;
            has_due |= backlog.has_due(env.now());
        }
        if !has_due {
            continue;
        }
        let waiting = backlogs.values().flat_map(Backlog::disks).collect();
        let Some(attached) = disks.attached(&groups, waiting, has_retained).await else {
            continue;
        };
        compactor.keep_notes_of(|disk| attached.get(&disk) == Some(&false));
        for replica in &shards {
            let backlog = backlogs.entry(replica.group()).or_default();
            let due = backlog.due(env.now(), &attached);
            take_turn(&env, (&compactor, &claims), &**replica, backlog, due).await;
        }
    }
}

/// Adds the containers that have changed. A scan that fails is repeated in the next round.
async fn scan(env: &Env, replica: &dyn GroupReplica, backlog: &mut Backlog) -> Option<()> {
    let applied_index = replica.applied_index();
    let since = backlog.scan_from(applied_index)?;
    let (mut found, mut after, mut position) = (Vec::new(), None, u64::MAX);
    let mut staged = Vec::new();
    loop {
        let (answer, answered) = tokio::sync::oneshot::channel();
        let read = replica.read(Box::new(move |view, index| {
            let page = view.and_then(|view| {
                let page = garbage::candidates_and_staged(view, index, since, after)?;
                let found = page.as_ref().map_or(&[][..], |(page, _)| &page.found);
                let flattened = garbage::maybe_flattened(view, found)?;
                Ok(page.map(|page| (page, flattened)))
            });
            // The node may be stopping.
            answer.send(page).ok();
        }));
        read.await;
        let ((page, open), flattened) = answered.await.ok()?.ok()??;
        staged.extend(open);
        for container in flattened {
            backlog.defer_once(container, env.now());
        }
        found.extend(page.found);
        (after, position) = (page.next, position.min(page.position));
        if after.is_none() {
            backlog.scanned(applied_index, position, found);
            backlog.set_staged(&staged, env.now());
            return Some(());
        }
    }
}

async fn take_turn(
    env: &Env,
    (compactor, claims): (&Compactor, &Claims),
    replica: &dyn GroupReplica,
    backlog: &mut Backlog,
    due: Vec<Candidate>,
) {
    let end = env.now() + TURN;
    let mut in_use = None;
    for candidate in due {
        let container = candidate.container;
        if env.now() >= end || !replica.leadership().is_leader {
            return;
        }
        if in_use == Some(container.disk) {
            continue;
        }
        let Some(_claim) = claims.take(container) else {
            continue;
        };
        match compactor.compact(container, candidate.has_compactor).await {
            Ok(Compacted::Done) => backlog.done(container),
            Ok(Compacted::InUse) => in_use = Some(container.disk),
            Err(error) => {
                event!(
                    env,
                    Info,
                    "compactor",
                    "{container} is left for later: {error}"
                );
                backlog.failed(container, env.now());
            }
        }
    }
}
