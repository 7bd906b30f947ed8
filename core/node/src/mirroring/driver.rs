//! Polls each peer, records what it says, and runs the duties that follow from that.
//!
//! Invariants: the records are read before the peer is asked; a mirror has one job at a time.
//! Does not: exclude a second driver. The root's revisions and runs make one harmless.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, join_all, select};
use hedgerow_env::{Backoff, BoxFuture, Env, Instant, WallTime, event};
use hedgerow_mirror::{Duty, PeerAnswer, duty, round_to_resume};
use hedgerow_protocol::{
    Digest, GROUP_DISKS_MAX, Liveness, MIRROR_ERROR_BYTES_MAX, MIRROR_POINTS_MAX, MIRRORS_MAX,
    MirrorCommand, MirrorFault, MirrorId, MirrorObservation, MirrorPull, MirrorPulled,
    MirrorRecord, MirrorStep, MirrorSummary, NewMirror, NodeRecord, NodeReply, NodeRequest,
    PointId, RefusalKind, Roles, TAG_FOLLOWS_MEMBERS, TAG_ONLY_LEAVES_OUT, digest, encode,
};
use tokio::sync::{Notify, oneshot};

use super::link::{Link, POLL_TIMEOUT};
use super::missing_keys::KeyChecks;
use super::replies::{check_peer_level, malformed_reply};
use super::{MirrorDriver, membership, round};
use crate::control::AdminError;

/// Between two looks at the list of peers.
const PEERS_EVERY: Duration = Duration::from_secs(2);
/// Between two polls of a peer. An unchanged list costs a few dozen bytes.
const POLL_EVERY: Duration = Duration::from_millis(900);
/// The end of a job causes a poll, but no sooner than this after the last one.
const POLL_GAP: Duration = Duration::from_millis(100);
/// A failing link's message is rewritten only at every so many polls, since each mirror stores it.
const REWORD_EVERY: u64 = 16;
/// Between the attempts at a duty that fails.
const RETRY: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(8));

/// Jobs wait only for others of their kind, so that a first copy of days delays no other mirror.
#[derive(Clone, Copy, PartialEq, Eq)]
enum JobClass {
    FullCopies,
    /// Rounds with the first copy of an added member.
    Additions,
    Rounds,
    Commands,
}

impl JobClass {
    const fn jobs_max(self) -> usize {
        match self {
            Self::FullCopies | Self::Additions => 4,
            Self::Rounds | Self::Commands => 8,
        }
    }
}

/// Runs `work` in a task of its own, until it ends or the receiver is dropped.
pub(super) fn spawn_owned<T: Send + 'static>(
    env: &Env,
    work: BoxFuture<'static, T>,
    ended: Arc<Notify>,
) -> oneshot::Receiver<T> {
    let (mut sender, receiver) = oneshot::channel();
    env.spawn("mirror", async move {
        let result = match select(pin!(sender.closed()), work).await {
            Either::Left(_) => return,
            Either::Right((result, _)) => result,
        };
        sender.send(result).ok();
        ended.notify_one();
    });
    receiver
}

/// Keeps a poller running for each peer that is this node's to drive. `current` returns the node's
/// driver, once the node serves.
pub(crate) async fn drive_mirrors(env: Env, current: impl Fn() -> Option<Arc<MirrorDriver>>) {
    let mut pollers = BTreeMap::<String, (Arc<Link>, oneshot::Receiver<()>)>::new();
    loop {
        env.sleep(PEERS_EVERY).await;
        let Some(driver) = current().filter(|driver| driver.may_drive()) else {
            continue;
        };
        let Ok(peers) = Box::pin(driver.control.peers()).await else {
            continue;
        };
        pollers.retain(|name, _| peers.iter().any(|peer| peer.name == *name));
        for peer in peers {
            if !driver.drives(&peer.name).await {
                pollers.remove(&peer.name);
                continue;
            }
            if let Some((link, _)) = pollers.get(&peer.name) {
                link.update(peer);
                continue;
            }
            let name = peer.name.clone();
            let link = Arc::new(Link::new(Arc::clone(&driver), peer));
            let driving = Box::pin(PeerPoller::new(Arc::clone(&link)).run());
            pollers.insert(name, (link, spawn_owned(&env, driving, Arc::default())));
        }
    }
}

impl MirrorDriver {
    fn may_drive(&self) -> bool {
        self.proxy.is_some() && self.control.can_reach_peers()
    }

    /// Rendezvous hashing: the driver changes only when its node goes down, or a preferred one is back.
    /// A node without a key service drives only if no proxy has one.
    async fn drives(&self, peer: &str) -> bool {
        let view = self.groups.directory().view();
        let proxies = (view.topology.nodes.iter()).filter(|it| it.roles.contains(Roles::PROXY));
        let mut up = Vec::from_iter(proxies.filter(|it| view.liveness_of(it) == Liveness::Up));
        up.sort_by_key(|it| digest(&[&it.node.0.to_le_bytes(), peer.as_bytes()].concat()).0);
        let own = self.proxy.as_ref().map(|proxy| proxy.session().node);
        let has_keys = self.env.key_service().is_ok();
        let rivals = match up.iter().position(|it| Some(it.node) == own) {
            Some(rank) if has_keys => &up[..rank],
            Some(0) => &up[1..],
            _ => return false,
        };
        for rival in rivals {
            // A silent node is taken to be configured as this one is.
            if self.has_key_service(rival).await.unwrap_or(has_keys) {
                return false;
            }
        }
        true
    }

    async fn has_key_service(&self, node: &NodeRecord) -> Option<bool> {
        match self
            .control
            .ask_node(node, &NodeRequest::Conditions)
            .await?
        {
            NodeReply::Conditions(report) => Some(report.has_key_service),
            _ => None,
        }
    }
}

/// `text` may come from the peer, and is shown in terminals and logs.
pub(crate) fn printable(text: &str) -> String {
    text[..text.floor_char_boundary(MIRROR_ERROR_BYTES_MAX)].replace(char::is_control, " ")
}

fn fault(
    before: Option<&MirrorFault>,
    message: Option<&str>,
    now: WallTime,
) -> Option<MirrorFault> {
    let mut fault = MirrorFault {
        since: now,
        message: printable(message?),
    };
    // A failure that follows a warning is new.
    if let Some(before) = before
        && before.warning().is_some() == fault.warning().is_some()
    {
        fault.since = before.since;
    }
    Some(fault)
}

/// The attempts at one mirror's duty.
struct MirrorJob {
    running: Option<(JobClass, oneshot::Receiver<Result<(), AdminError>>)>,
    error: Option<String>,
    /// What the round had copied when the running attempt began.
    copied_bytes: u64,
    backoff: Backoff,
    retry_at: Instant,
}

struct PeerPoller {
    link: Arc<Link>,
    /// The peer's last list, and its digest.
    listed: BTreeMap<MirrorId, MirrorSummary>,
    known: Option<Digest>,
    jobs: BTreeMap<MirrorId, MirrorJob>,
    job_ended: Arc<Notify>,
    key_checks: KeyChecks,
}

fn copied_bytes(mirror: &MirrorRecord) -> u64 {
    mirror
        .round
        .as_ref()
        .map_or(0, |round| round.totals.copied_bytes)
}

impl PeerPoller {
    fn new(link: Arc<Link>) -> Self {
        Self {
            link,
            listed: BTreeMap::new(),
            known: None,
            jobs: BTreeMap::new(),
            job_ended: Arc::default(),
            key_checks: KeyChecks::default(),
        }
    }

    async fn run(mut self) {
        let driver = Arc::clone(&self.link.driver);
        for poll in 0..=u64::MAX {
            // First, so that the records show what those jobs have done.
            self.collect_jobs();
            if let Ok(mirrors) = driver.control.mirrors().await {
                self.step(mirrors, poll.is_multiple_of(REWORD_EVERY)).await;
            }
            driver.env.sleep(POLL_GAP).await;
            driver
                .env
                .timeout(POLL_EVERY, self.job_ended.notified())
                .await
                .ok();
        }
    }

    fn collect_jobs(&mut self) {
        let (env, peer) = (&self.link.driver.env, self.link.peer());
        self.jobs.retain(|_, job| {
            let error = match job.running.as_mut().map(|(_, result)| result.try_recv()) {
                None | Some(Err(_)) => return true,
                Some(Ok(Ok(()))) => return false,
                Some(Ok(Err(AdminError::Refused(RefusalKind::CHANGED, _)))) => None,
                Some(Ok(Err(error))) => Some(printable(error.text())),
            };
            if let (None, Some(error)) = (&job.error, &error) {
                event!(env, Warn, "node", "mirroring with {}: {error}", peer.name);
            }
            (job.running, job.error) = (None, error);
            job.retry_at = env.now() + job.backoff.next_pause();
            true
        });
    }

    async fn poll(&mut self) -> Result<(), AdminError> {
        let (request, peer) = (MirrorPull::List(self.known), self.link.peer());
        let reply = Box::pin(self.link.driver.control.pull(&peer, request, POLL_TIMEOUT)).await?;
        let known = digest(&encode(&reply));
        let fits = |summary: &MirrorSummary| summary.points.len() <= MIRROR_POINTS_MAX;
        match reply {
            MirrorPulled::Unchanged if self.known.is_some() => {}
            MirrorPulled::List(list) if list.len() <= MIRRORS_MAX && list.iter().all(fits) => {
                check_peer_level(&peer.name, &list)?;
                let entries = list.into_iter().map(|mut summary| {
                    summary.error = summary.error.as_deref().map(printable);
                    let left_out = summary.left_out_names();
                    let sent = std::mem::take(&mut summary.extensions);
                    summary.set_left_out_names(&left_out);
                    if sent.get(TAG_ONLY_LEAVES_OUT).is_some() {
                        summary.extensions.set(TAG_ONLY_LEAVES_OUT, Vec::new());
                    }
                    let numbers = sent.get(TAG_FOLLOWS_MEMBERS);
                    if let Some(numbers) = numbers.filter(|it| it.len() <= 2 * GROUP_DISKS_MAX) {
                        (summary.extensions).set(TAG_FOLLOWS_MEMBERS, numbers.to_vec());
                    }
                    (summary.id, summary)
                });
                (self.listed, self.known) = (entries.collect(), Some(known));
            }
            _ => return Err(malformed_reply()),
        }
        Ok(())
    }

    async fn step(&mut self, mut mirrors: Vec<MirrorRecord>, rewords: bool) {
        let silence = self.poll().await.err();
        let (link, peer) = (Arc::clone(&self.link), self.link.peer());
        let is_new =
            |it: &&MirrorSummary| it.is_offered && mirrors.iter().all(|own| own.id != it.id);
        let offers = self
            .listed
            .values()
            .filter(is_new)
            .filter(|_| silence.is_none());
        let offers = Vec::from_iter(offers.filter_map(|it| Some((it.clone(), *it.points.last()?))));
        mirrors.retain(|mirror| mirror.peer == peer.name);
        // The longest lag goes first.
        mirrors.sort_by_key(|mirror| mirror.points.last().map(|point| point.as_of));
        self.key_checks.advance(&link.driver, &mirrors);
        let now = link.driver.env.cluster_time().latest;
        let (mut duties, mut reports) = (Vec::new(), Vec::new());
        for mirror in &mirrors {
            if let Some(job) = self.jobs.get_mut(&mirror.id)
                && job.running.is_some()
                && copied_bytes(mirror) != job.copied_bytes
            {
                job.error = None;
                job.backoff.reset();
            }
            // Writes to a full pool wait only seconds, so the round is given up at once. The
            // recorded fault may be older than the job's, whose pool may have room again.
            if let (Some(job), Some(open)) = (self.jobs.get_mut(&mirror.id), &mirror.round)
                && round_to_resume(mirror, open.point).is_none()
                && let (Some(error), Some(recorded)) = (&job.error, &mirror.observed.fault)
                && error.starts_with(&recorded.message)
            {
                job.retry_at = link.driver.env.now();
            }
            let answer = match &silence {
                Some(error) => Err(error.text()),
                None => Ok(self.listed.get(&mirror.id)),
            };
            duties.extend(duty(mirror, answer, now).map(|duty| (mirror, duty)));
            let report = self
                .observation(mirror, answer, rewords)
                .map(MirrorStep::Observe);
            reports.extend(report.map(|step| link.driver.control.mirror_step(mirror, step)));
        }
        // A report that fails is made again at the next poll.
        join_all(reports).await;
        self.jobs.retain(|id, job| {
            job.running.is_some()
                || duties.iter().any(|(mirror, _)| mirror.id == *id)
                || offers.iter().any(|(offer, _)| offer.id == *id)
        });
        for (mirror, duty) in duties {
            let queue = match duty {
                Duty::Copy(_, Some(_)) if mirror.uncopied_members().is_empty() => JobClass::Rounds,
                Duty::Copy(_, Some(_)) => JobClass::Additions,
                Duty::Copy(_, None) => JobClass::FullCopies,
                Duty::TakePoint | Duty::CreateDisks(_) | Duty::Propose(_) => JobClass::Commands,
            };
            let work = Box::pin(perform(Arc::clone(&link), mirror.clone(), duty));
            self.start((mirror.id, copied_bytes(mirror)), queue, work);
        }
        for (offer, point) in offers {
            let job = (offer.id, 0);
            self.start(
                job,
                JobClass::Commands,
                Box::pin(accept(Arc::clone(&link), offer, point)),
            );
        }
    }

    /// `None` if the record says so already.
    fn observation(
        &self,
        mirror: &MirrorRecord,
        answer: PeerAnswer<'_>,
        rewords: bool,
    ) -> Option<MirrorObservation> {
        let (before, now) = (
            &mirror.observed,
            self.link.driver.env.cluster_time().earliest,
        );
        let error = self
            .jobs
            .get(&mirror.id)
            .and_then(|job| job.error.as_deref())
            .or_else(|| self.key_checks.warning(mirror.id));
        let mut observed = MirrorObservation {
            sequence: before.sequence,
            peer: answer.unwrap_or(before.peer.as_ref()).cloned(),
            link_fault: match &before.link_fault {
                Some(known) if answer.is_err() && !rewords => Some(known.clone()),
                known => fault(known.as_ref(), answer.err(), now),
            },
            fault: fault(before.fault.as_ref(), error, now),
        };
        let has_changed = observed != *before;
        observed.sequence += 1;
        has_changed.then_some(observed)
    }

    /// Starts `work`, unless its mirror is busy or backing off, or its queue is full.
    fn start(
        &mut self,
        (id, copied_bytes): (MirrorId, u64),
        queue: JobClass,
        work: BoxFuture<'static, Result<(), AdminError>>,
    ) {
        let env = &self.link.driver.env;
        let running = self.jobs.values().filter_map(|job| job.running.as_ref());
        let has_room = running.filter(|(other, _)| *other == queue).count() < queue.jobs_max();
        let job = self.jobs.entry(id).or_insert_with(|| MirrorJob {
            running: None,
            error: None,
            copied_bytes,
            backoff: RETRY,
            retry_at: env.now(),
        });
        if has_room && job.running.is_none() && env.now() >= job.retry_at {
            job.copied_bytes = copied_bytes;
            job.running = Some((queue, spawn_owned(env, work, Arc::clone(&self.job_ended))));
        }
    }
}

/// Creates the record of a mirror that the peer offers.
async fn accept(link: Arc<Link>, offer: MirrorSummary, point: PointId) -> Result<(), AdminError> {
    let new = NewMirror {
        id: offer.id,
        name: link.describe(offer.id, point).await?.mirror,
        peer: link.peer().name.clone(),
        every_ms: offer.every_ms,
        created: link.driver.env.cluster_time().earliest,
        disks: Vec::new(),
    };
    link.driver
        .control
        .mirror_command(MirrorCommand::Create(new))
        .await
}

async fn perform(link: Arc<Link>, mirror: MirrorRecord, duty: Duty) -> Result<(), AdminError> {
    let driver = &link.driver;
    match duty {
        Duty::TakePoint => {
            let id = PointId(driver.env.random("mirror-point").bits());
            driver.control.take_new_point(&mirror, id).await
        }
        Duty::CreateDisks(point) => Box::pin(membership::create_disks(&link, &mirror, point)).await,
        Duty::Copy(point, base) => Box::pin(round::copy(&link, &mirror, (point, base))).await,
        Duty::Propose(step) => driver.control.mirror_step(&mirror, *step).await,
    }
}
