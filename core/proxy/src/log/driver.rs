//! The task of one open log: it opens the range, performs the effects of [`WriteLog`], and ends with the
//! close or with the attachment.
//!
//! Invariant: an attachment has at most one such task that steps the core.

use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use hedgerow_env::{BoxFuture, Instant, Sequence, event};
use hedgerow_protocol::LEVEL_SAFE_DEFAULTS;

use super::DiskLog;
use super::appender::{Appender, Opening};
use super::counters::LogCounters;
use super::disk_log::LogWaiter;
use super::drain::{DrainQuorum, Space, drain};
use super::record::{Record, Write};
use super::write_log::{Effect, LONG_PAUSE, WriteLog};
use crate::container::Container;
use crate::transport::gather;

/// How often the core's timers, the lease and the members are checked.
const TICK: Duration = Duration::from_millis(100);

/// The end of an effect.
enum Event {
    Stored(Sequence),
    Failed(Sequence),
    Trimmed,
}

pub(super) async fn run(log: Arc<DiskLog>) {
    let (env, name) = (&log.env, &log.lease.record().name);
    match Appender::open(&log).await {
        Opening::NotAsked => log.with(|core| core.not_opened(env.now())),
        Opening::Asked { appender, is_open } => {
            log.with(|core| match is_open {
                true => core.opened(env.now()),
                false => core.fail(env.now()),
            });
            event!(env, Debug, "proxy", "{name}: write log open: {is_open}");
            let serving = pin!(serve(&log, &appender));
            futures_util::future::select(pin!(log.lease.wait_lost()), serving).await;
            event!(env, Debug, "proxy", "{name}: write log closed");
            // No drain has covered the blobs that missed their quorum.
            for container in log
                .containers
                .known()
                .iter()
                .filter(|_| !log.lease.is_lost())
            {
                forget_floors(&log, container, appender.last());
            }
        }
    }
    if log.lease.is_lost() {
        // Drops the writers, whose outcome is unknown.
        log.with(WriteLog::abandon);
    }
    log.changed.notify_waiters();
}

/// Returns when the log is closed.
async fn serve(log: &Arc<DiskLog>, appender: &Appender<'_>) {
    let env = &log.env;
    let mut account = log.budget.join();
    let counters = LogCounters::new(env);
    let mut running = FuturesUnordered::new();
    let mut timer: Option<(Instant, BoxFuture<'static, ()>)> = None;
    let (mut ended, mut next_tick, mut waiter) = (None, env.now(), None);
    loop {
        let now = env.now();
        if now >= next_tick {
            next_tick = now + TICK;
            if !appender.has_same_members() || !log.lease.holds() {
                log.with(|core| core.stop(now));
            }
        }
        let ((effects, due), is_pressed, is_closed) = log.with(|core| {
            match ended.take() {
                Some(Event::Stored(it) | Event::Failed(it)) if !core.is_appending(it) => {}
                Some(Event::Stored(sequence)) if appender.may_append() => core.stored(sequence),
                Some(Event::Stored(_) | Event::Failed(_)) => core.fail(now),
                Some(Event::Trimmed) => core.trimmed(now),
                None => {}
            }
            let allowance = account.update(core.held_bytes());
            (
                core.step(now, allowance),
                core.is_pressed(),
                core.is_closed(),
            )
        });
        waiter = is_pressed.then(|| waiter.unwrap_or_else(|| log.inflight.waiter()));
        effects.iter().for_each(|effect| counters.count(effect));
        running.extend(
            effects
                .into_iter()
                .filter_map(|it| start(log, appender, it)),
        );
        log.changed.notify_waiters();
        if is_closed {
            return;
        }
        // A timer that is set earlier is kept: setting one for each blob would cost more than its wake-ups.
        let due = due.map_or(next_tick, |due| due.min(next_tick));
        if timer.as_ref().is_none_or(|(at, _)| due < *at) {
            timer = Some((due, env.sleep_until(due)));
        }
        let mut woken = pin!(log.work.notified());
        ended = std::future::poll_fn(|context| {
            if let Poll::Ready(Some(event)) = running.poll_next_unpin(context) {
                return Poll::Ready(Some(event));
            }
            let fired = timer.take_if(|(_, sleep)| sleep.poll_unpin(context).is_ready());
            match fired {
                Some(_) => Poll::Ready(None),
                None => woken.poll_unpin(context).map(|()| None),
            }
        })
        .await;
        if ended.is_none() && running.is_empty() {
            gather(|| log.with(|core| core.queued())).await;
        }
    }
}

/// Performs an effect, or returns the future that does.
fn start<'a>(
    log: &Arc<DiskLog>,
    appender: &'a Appender<'_>,
    effect: Effect<LogWaiter>,
) -> Option<BoxFuture<'a, Event>> {
    match effect {
        Effect::Answer(writer, outcome) => _ = writer.send(outcome),
        Effect::Append(sequence, mut record) => {
            stamp(log, sequence, &mut record);
            let storing = appender.append(sequence, record);
            return Some(Box::pin(storing.map(move |is_stored| match is_stored {
                true => Event::Stored(sequence),
                false => Event::Failed(sequence),
            })));
        }
        // In a task of its own, so that compression and digests delay no append.
        Effect::Drain(writes) => {
            let draining = run_drain(Arc::clone(log), writes);
            log.env.spawn("proxy-drain", draining);
        }
        Effect::Trim(trim) => return Some(Box::pin(appender.trim(trim).map(|()| Event::Trimmed))),
    }
    None
}

/// Gives the record of the blob `sequence` its version, and its writes their floors.
fn stamp(log: &DiskLog, sequence: Sequence, record: &mut Record) {
    record.is_exact = log.groups.directory().view().state.feature_level >= LEVEL_SAFE_DEFAULTS;
    for write in &mut record.writes {
        write.floor = log.containers.get(write.index).with(|state| {
            let floor = state.sequences.upcoming();
            state.log_floors.insert(floor, sequence);
            floor
        });
    }
}

/// Lets merges pass the container's writes from the blobs up to `last`.
fn forget_floors(log: &DiskLog, container: &Container, last: Sequence) {
    let forgotten = container.with(|state| {
        let floors = state.log_floors.extract_if(.., |_, blob| *blob <= last);
        floors.count()
    });
    if forgotten > 0 {
        log.pacing.with_merges(|plan| plan.note(container.id.index));
    }
}

async fn run_drain(log: Arc<DiskLog>, writes: Vec<Write>) {
    let index = writes[0].index;
    let space = match drain(&log, writes, DrainQuorum::Quorum).await {
        Ok(space) => space,
        Err(error) => {
            return log
                .lease
                .lose(&format!("its write log cannot be drained: {error}"));
        }
    };
    let (now, container) = (log.env.now(), log.containers.get(index));
    let ceiling = container.with(|state| state.sequences.upcoming());
    let last = log.with(|core| {
        if space == Space::Reserve {
            core.stop(now + LONG_PAUSE);
        }
        core.drained(index, ceiling)
    });
    forget_floors(&log, &container, last);
    log.work.notify_one();
}
