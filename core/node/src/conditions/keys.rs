//! Tries this node's key service at intervals, so that a missing key shows before a host needs it.
//!
//! Each check reads one page of the key rings, and unwraps one ring under each master key in it. So
//! its cost does not grow with the number of disks, and every check tries the current master key.
//!
//! Invariants: a page that fails is checked again until it passes; a root that does not answer
//! changes no verdict; only a key service that has passed a check since the start is given time to
//! come back.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use hedgerow_env::{Env, Instant, KeyError, event};
use hedgerow_protocol::{Condition, ConditionCause, KeyPage, KeyRingId};
use hedgerow_proxy::{KeyRings, SecretKeys};

use super::{Conditions, locked};

/// Pause after a check that passed. A check is usually one call to the key service.
const CHECK_PERIOD: Duration = Duration::from_secs(15);
/// Pause after any other.
const RETRY_PAUSE: Duration = Duration::from_secs(2);
/// A key service may be away this long, for a restart of its own. A missing or wrong key, or an
/// unreadable key file, is reported as soon as a second check confirms it.
const OUTAGE_PATIENCE: Duration = Duration::from_secs(10);
/// A start waits this long for the first check: for a slow root, and a key service that times out.
pub(super) const FIRST_CHECK_WAIT: Duration = Duration::from_secs(10);

/// Why a check failed.
struct Failure {
    error: KeyError,
    /// It concerns the current master key, and not one that a rotation has left some disks under.
    is_current: bool,
    /// It may end without an operator.
    is_outage: bool,
}

/// The checks that have failed since the last that passed.
#[derive(Default)]
pub(super) struct KeyWatch {
    has_passed: bool,
    since: Option<Instant>,
    /// The newest failure, and for how long checks had failed then; `None` while it may pass.
    reported: Option<(Failure, Duration)>,
}

impl KeyWatch {
    /// Takes in a check. Returns whether that began or ended the condition.
    fn checked(&mut self, result: Result<(), Failure>, now: Instant) -> bool {
        let was_reported = self.reported.is_some();
        match result {
            Ok(()) => (self.has_passed, self.since, self.reported) = (true, None, None),
            Err(failure) => {
                let lasted = now.since(*self.since.get_or_insert(now));
                let patience = match (self.has_passed, failure.is_outage) {
                    (false, _) => Duration::ZERO,
                    (true, false) => RETRY_PAUSE,
                    (true, true) => OUTAGE_PATIENCE,
                };
                if was_reported || lasted >= patience {
                    self.reported = Some((failure, lasted));
                }
            }
        }
        was_reported != self.reported.is_some()
    }

    /// Whether any check has ended since the start.
    pub(super) const fn has_verdict(&self) -> bool {
        self.has_passed || self.reported.is_some()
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
            let result = check(env, &rings, &page).await;
            let error = result.as_ref().err().map(|failure| failure.error.clone());
            if error.is_none() {
                (after, pause) = (page.next.unwrap_or_default(), CHECK_PERIOD);
            }
            let has_changed = locked(&conditions.keys).checked(result, env.now());
            conditions.keys_checked.notify_one();
            match error {
                _ if !has_changed => {}
                Some(error) => event!(env, Warn, "keys", "keys cannot be unwrapped: {error}"),
                None => event!(env, Info, "keys", "the key service works again"),
            }
        }
        env.sleep(pause).await;
    }
}

async fn check(env: &Env, rings: &KeyRings, page: &KeyPage) -> Result<(), Failure> {
    let Some(current) = page.master.as_deref() else {
        return Ok(());
    };
    let mut samples = BTreeMap::new();
    for ring in &page.rings {
        samples.extend(ring.master().map(|master| (master, ring)));
    }
    let checked = match samples.remove(current) {
        Some(ring) => rings.try_unwrap(ring).await,
        None => rings.check(current).await,
    };
    if let Err(error) = checked {
        return Err(failure(env, error, true).await);
    }
    for ring in samples.into_values() {
        if let Err(error) = rings.try_unwrap(ring).await {
            return Err(failure(env, error, false).await);
        }
    }
    Ok(())
}

async fn failure(env: &Env, error: KeyError, is_current: bool) -> Failure {
    let is_outage = matches!(error, KeyError::Unavailable(_)) && !has_bad_key_file(env).await;
    Failure {
        error,
        is_current,
        is_outage,
    }
}

/// A key file that is missing, malformed or open to other users gives the same error as a server that
/// is away, but only an operator can repair it.
async fn has_bad_key_file(env: &Env) -> bool {
    let Ok(service) = env.key_service() else {
        return false;
    };
    let read = env.timeout(RETRY_PAUSE, service.key_file()).await;
    matches!(read, Ok(Err(_)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each step is a second, the error of its check, and whether a condition is reported after it.
    fn check_steps(steps: &[(u64, Option<KeyError>, bool)]) {
        let mut watch = KeyWatch::default();
        assert!(!watch.has_verdict());
        for (second, error, is_reported) in steps.iter().cloned() {
            let failure = error.map(|error| Failure {
                is_outage: matches!(error, KeyError::Unavailable(_)),
                is_current: true,
                error,
            });
            let now = Instant::default() + Duration::from_secs(second);
            watch.checked(failure.map_or(Ok(()), Err), now);
            assert_eq!(watch.condition("n1").is_some(), is_reported, "{second}");
            assert!(watch.has_verdict());
        }
    }

    #[test]
    fn an_outage_is_given_more_time_than_a_wrong_key_and_one_success_ends_both() {
        let away = || Some(KeyError::Unavailable("refused".into()));
        let wrong = || Some(KeyError::WrongKey("v1".into()));
        check_steps(&[
            (0, None, false),
            (15, away(), false),
            (23, away(), false),
            (25, None, false),
            (40, away(), false),
            (50, away(), true),
            (52, None, false),
            (67, wrong(), false),
            (69, wrong(), true),
            (71, away(), true),
            (73, None, false),
        ]);
    }

    #[test]
    fn a_key_service_that_has_never_worked_is_given_no_time() {
        let away = || Some(KeyError::Unavailable("refused".into()));
        check_steps(&[(0, away(), true), (2, None, false), (17, away(), false)]);
    }
}
