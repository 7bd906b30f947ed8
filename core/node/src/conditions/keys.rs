//! Tries this node's key service at intervals, so that a missing key shows before a host needs it.
//!
//! Each check reads one page of the key rings, and unwraps one ring under each master key in it. So
//! its cost does not grow with the number of disks, and every check tries the current master key.
//!
//! Invariants: a page that fails is checked again until it passes; a root that does not answer
//! changes no verdict.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use hedgerow_env::{Instant, KeyError, event};
use hedgerow_protocol::{Condition, ConditionCause, KeyPage, KeyRingId};
use hedgerow_proxy::{KeyRings, SecretKeys};

use super::{Conditions, locked};

/// Pause after a check that passed. A check is usually one call to the key service.
const CHECK_PERIOD: Duration = Duration::from_secs(15);
/// Pause after any other.
const RETRY_PAUSE: Duration = Duration::from_secs(2);
/// A key service may be away this long, for a restart of its own. A missing or wrong key is
/// reported as soon as a second check confirms it.
const OUTAGE_PATIENCE: Duration = Duration::from_secs(10);

/// Why a check failed.
struct Failure {
    error: KeyError,
    /// It concerns the current master key, and not one that a rotation has left some disks under.
    is_current: bool,
}

/// The checks that have failed since the last that passed.
#[derive(Default)]
pub(super) struct KeyWatch {
    since: Option<Instant>,
    /// The newest failure, and for how long checks had failed then; `None` while it may pass.
    reported: Option<(Failure, Duration)>,
}

impl KeyWatch {
    /// Takes in a check. Returns whether that began or ended the condition.
    fn checked(&mut self, result: Result<(), Failure>, now: Instant) -> bool {
        let was_reported = self.reported.is_some();
        match result {
            Ok(()) => *self = Self::default(),
            Err(failure) => {
                let lasted = now.since(*self.since.get_or_insert(now));
                let patience = match failure.error {
                    KeyError::Unavailable(_) => OUTAGE_PATIENCE,
                    _ => RETRY_PAUSE,
                };
                if was_reported || lasted >= patience {
                    self.reported = Some((failure, lasted));
                }
            }
        }
        was_reported != self.reported.is_some()
    }

    pub(super) fn condition(&self, node: &str) -> Option<Condition> {
        let (failure, lasted) = self.reported.as_ref()?;
        let detail = failure.error.to_string();
        let mut condition = Condition::new(ConditionCause::KEY, node, lasted.as_secs(), &detail);
        condition.is_critical = failure.is_current;
        Some(condition)
    }
}

/// A proxy that lacks the secrets key fails access keys and CHAP logins, with or without `[kms]`.
pub(super) fn of_secrets(keys: &SecretKeys, node: &str) -> Option<Condition> {
    let detail = format!("access keys and CHAP logins wait: {}", keys.problem()?);
    let mut condition = Condition::new(ConditionCause::KEY, node, 0, &detail);
    condition.is_critical = true;
    Some(condition)
}

pub(super) async fn watch(conditions: Arc<Conditions>) {
    let running = &conditions.running;
    let (env, groups) = (running.env(), running.groups());
    let rings = KeyRings::new(env.clone(), groups.clone());
    let mut after = KeyRingId::default();
    loop {
        let mut pause = RETRY_PAUSE;
        if let Ok(mut page) = rings.page(after).await {
            if running.proxy().is_none() {
                // Only a proxy unwraps a disk's keys.
                page.rings.clear();
            }
            let result = check(&rings, &page).await;
            let error = result.as_ref().err().map(|failure| failure.error.clone());
            if error.is_none() {
                (after, pause) = (page.next.unwrap_or_default(), CHECK_PERIOD);
            }
            let has_changed = locked(&conditions.keys).checked(result, env.now());
            match error {
                _ if !has_changed => {}
                Some(error) => event!(env, Warn, "keys", "keys cannot be unwrapped: {error}"),
                None => event!(env, Info, "keys", "the key service works again"),
            }
        }
        env.sleep(pause).await;
    }
}

async fn check(rings: &KeyRings, page: &KeyPage) -> Result<(), Failure> {
    let Some(current) = page.master.as_deref() else {
        return Ok(());
    };
    let mut samples = BTreeMap::new();
    for ring in &page.rings {
        samples.extend(ring.master().map(|master| (master, ring)));
    }
    let failure = |is_current| move |error| Failure { error, is_current };
    let checked = match samples.remove(current) {
        Some(ring) => rings.try_unwrap(ring).await,
        None => rings.check(current).await,
    };
    checked.map_err(failure(true))?;
    for ring in samples.into_values() {
        rings.try_unwrap(ring).await.map_err(failure(false))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_is_given_more_time_than_a_wrong_key_and_one_success_ends_both() {
        let away = || Some(KeyError::Unavailable("refused".into()));
        let wrong = || Some(KeyError::WrongKey("v1".into()));
        let mut watch = KeyWatch::default();
        for (second, error, is_reported) in [
            (0, away(), false),
            (8, away(), false),
            (10, None, false),
            (25, away(), false),
            (35, away(), true),
            (37, None, false),
            (52, wrong(), false),
            (54, wrong(), true),
            (56, away(), true),
            (58, None, false),
        ] {
            let is_current = true;
            let result = error.map_or(Ok(()), |error| Err(Failure { error, is_current }));
            watch.checked(result, Instant::default() + Duration::from_secs(second));
            assert_eq!(watch.condition("n1").is_some(), is_reported, "{second}");
        }
    }
}
