//! The periodic scrub: reads everything that a store holds, on a budget, and lists what is damaged, as well as
//! what the store meets by itself.
//!
//! Invariant: reading is spaced so that a pass ends within its period, also across restarts, and is
//! scheduled like all background work.
//! Does not: check digests (the store does) or repair.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join;
use hedgerow_env::event;
use hedgerow_protocol::PeriodicScrub;

use crate::background::Direction;
use crate::config::HBlockConfig;
use crate::context::Context;
use crate::holdings::Comparison;
use crate::local::LocalStore;

/// Bytes of one stretch: long enough to be sequential, short enough to yield to clients.
pub(crate) const STRETCH_BYTES: u64 = 1 << 20;

/// Pause after a device failed a read; the stretch is read again then.
const FAULT_PAUSE: Duration = Duration::from_secs(60);

/// A comparison loads the shards, so a store whose passes are shorter than this does not end each with one.
const COMPARISON_INTERVAL: Duration = Duration::from_secs(600);

/// A pass that is behind its time goes at most so many times as fast as one that is not.
const CATCH_UP_FACTOR: u32 = 4;

/// The pause before the first stretch after a start.
fn first_pause(config: &HBlockConfig, progress: &PeriodicScrub) -> Duration {
    let ended = (progress.ended_seconds_ago).filter(|_| progress.began_seconds_ago.is_none());
    let left = ended.map(|ago| {
        config
            .scrub_interval
            .saturating_sub(Duration::from_secs(ago))
    });
    config.scrub_delay.max(left.unwrap_or_default())
}

/// The time that a stretch of `bytes` may take.
fn time_for(config: &HBlockConfig, progress: &PeriodicScrub, bytes: u64) -> Duration {
    let share = |time: Duration, of_bytes: u64| {
        let nanoseconds = time.as_nanos() * u128::from(bytes) / u128::from(of_bytes.max(1));
        Duration::from_nanos(u64::try_from(nanoseconds).unwrap_or(u64::MAX))
    };
    let (period, ago) = (config.scrub_interval, progress.began_seconds_ago);
    let left = period.saturating_sub(Duration::from_secs(ago.unwrap_or(0)));
    let in_time = share(
        left,
        progress.live_bytes.saturating_sub(progress.done_bytes),
    );
    let least = share(period / CATCH_UP_FACTOR, progress.live_bytes);
    (in_time.max(least)).min(share(Duration::from_secs(1), config.scrub_bytes_per_second))
}

/// Looks for damage in one store, for as long as the task lives.
pub(crate) async fn run(context: Arc<Context>, local: Arc<LocalStore>) {
    join(scrub(&context, &local), listen(&local)).await;
}

async fn listen(local: &LocalStore) {
    loop {
        for name in local.store().damage_met().await {
            local.wound(name);
        }
    }
}

async fn scrub(context: &Context, local: &LocalStore) {
    let env = &context.env;
    let mut compared = env.now();
    env.sleep(first_pause(
        &context.config,
        &local.store().scrub_progress(),
    ))
    .await;
    loop {
        let began = env.now();
        let background = &context.background;
        let step = background
            .step(Direction::Local, STRETCH_BYTES, false)
            .await;
        let scrubbed = local.store().scrub(STRETCH_BYTES).await;
        drop(step);
        let stretch = match scrubbed {
            Ok(stretch) => stretch,
            Err(fault) => {
                let store = local.id();
                event!(env, Warn, "hblock", "{store}: scrub: {fault}");
                local.refusal(fault);
                env.sleep(FAULT_PAUSE).await;
                continue;
            }
        };
        for name in stretch.damaged {
            local.wound(name);
        }
        if stretch.finished {
            if env.now().since(compared) >= COMPARISON_INTERVAL {
                let mut comparison = Comparison::new(context);
                while let Some(missing) = comparison.next(context, local).await {
                    missing.into_iter().for_each(|name| local.wound(name));
                }
                compared = env.now();
            }
            env.sleep(context.config.scrub_interval).await;
        } else {
            // A stretch without bytes costs a page, so that an odd store cannot make this spin.
            let bytes = stretch.bytes.max(4096);
            let time = time_for(&context.config, &local.store().scrub_progress(), bytes);
            env.sleep_until(began + time).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: u64 = 86_400;

    #[test]
    fn a_pass_is_paced_to_end_within_its_period() {
        let rate = |live_bytes: u64, done_bytes, days| {
            let mut progress = PeriodicScrub::default();
            (progress.live_bytes, progress.done_bytes) = (live_bytes, done_bytes);
            progress.began_seconds_ago = Some(days * DAY);
            let time = time_for(&HBlockConfig::default(), &progress, 1_000_000);
            1_000_000 / time.as_micros()
        };
        let full = 8_000_000_000_000;
        assert_eq!(rate(1 << 30, 0, 0), 4, "the least rate, in MB/s");
        assert_eq!(rate(full, 0, 0), 13);
        assert_eq!(rate(full, full / 2, 5), 23, "the node was down for a while");
        assert_eq!(rate(full, full / 2, 30), 52);
    }

    #[test]
    fn a_restart_neither_repeats_a_pass_nor_puts_one_off() {
        let (config, mut progress) = (HBlockConfig::default(), PeriodicScrub::default());
        assert_eq!(first_pause(&config, &progress), config.scrub_delay);
        progress.ended_seconds_ago = Some(2 * DAY);
        assert_eq!(first_pause(&config, &progress).as_secs(), 5 * DAY);
        progress.began_seconds_ago = Some(DAY);
        assert_eq!(first_pause(&config, &progress), config.scrub_delay);
    }
}
