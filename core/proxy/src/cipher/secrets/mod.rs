//! [`SecretKeys`]: wraps and unwraps the secrets in the root's metadata, under the secrets key.
//!
//! `sources` gets that key from the key service or from other nodes, and `stored` reads, draws and
//! rewraps it in the root.
//!
//! Invariants: once the root has a secrets key, [`SecretKeys::wrap`] leaves no secret in the clear;
//! wrapping is deterministic, so a retried change equals its first attempt; a node keeps a key
//! until it stops, so no request calls the key service.
//! Does not: find the secrets of the root (the node's admin service does).

mod sources;
mod stored;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use hedgerow_env::{Backoff, BoxFuture, Env, KeyError, Secret, event};
use hedgerow_net::GroupClient;
use hedgerow_protocol::{
    Encryption, HasSecrets, is_wrapped_secret, join_wrapped_secret, split_wrapped_secret,
};
use tokio::sync::Notify;

use self::sources::Attempts;
use super::aead::Payload;
use super::{KeyRings, Keys, RingError};

/// A request waits this long for a key: for the key service's time-out, and then for other nodes.
const KEY_WAIT: Duration = Duration::from_secs(4);
/// Pause between a proxy's looks for a new key, in a small cluster.
const POLL_PAUSE: Duration = Duration::from_secs(5);
/// The pause grows by this for each node, so that all together ask the root 4 times a second at most.
const POLL_PAUSE_PER_NODE: Duration = Duration::from_millis(250);
/// Pauses between attempts to get a key. A request makes an attempt of its own.
const RETRIES: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(16));

/// The secrets keys that a node holds. Clones share them.
#[derive(Clone)]
pub struct SecretKeys(Arc<Inner>);

struct Inner {
    env: Env,
    groups: GroupClient,
    rings: KeyRings,
    state: Mutex<KnownKeys>,
    at_service: Attempts,
    anywhere: Attempts,
    /// A secret was met whose key is not held.
    wanted: Notify,
}

#[derive(Default)]
struct KnownKeys {
    held: BTreeMap<u32, Arc<Secret>>,
    problem: Option<KeyError>,
}

fn cipher(key: &Secret) -> Keys {
    let key = Secret::new(key.expose().to_vec());
    Keys::new(Encryption::XChaCha20Poly1305, key)
}

fn seal(number: u32, key: &Secret, kind: &str, clear: &str) -> String {
    let sealed = cipher(key).seal_value(kind.as_bytes(), clear.as_bytes());
    join_wrapped_secret(number, &STANDARD_NO_PAD.encode(sealed))
}

fn open(key: &Secret, kind: &str, base64: &str) -> Option<String> {
    let sealed = STANDARD_NO_PAD.decode(base64).ok()?;
    let clear = cipher(key).unseal(Payload::Row, kind.as_bytes(), &sealed)?;
    String::from_utf8(clear.to_vec()).ok()
}

impl SecretKeys {
    /// Holds no key yet.
    #[must_use]
    pub fn new(env: Env, groups: GroupClient) -> Self {
        Self(Arc::new(Inner {
            rings: KeyRings::new(env.clone(), groups.clone()),
            env,
            groups,
            state: Mutex::default(),
            at_service: Attempts::default(),
            anywhere: Attempts::default(),
            wanted: Notify::new(),
        }))
    }

    fn state(&self) -> MutexGuard<'_, KnownKeys> {
        self.0.state.lock().expect("no panic under this lock")
    }

    fn held(&self, number: u32) -> Option<Arc<Secret>> {
        self.state().held.get(&number).cloned()
    }

    /// Whether this node holds a key other than the first, which is drawn only after a master key
    /// was lost. It calls nobody.
    #[must_use]
    pub fn holds_replacement(&self) -> bool {
        self.state().held.keys().any(|number| *number > 1)
    }

    /// Why this node cannot unwrap secrets; `None` if it can, or if none is wrapped. It is the
    /// result of the last attempt of [`SecretKeys::follow`], and calls nobody.
    #[must_use]
    pub fn problem(&self) -> Option<KeyError> {
        self.state().problem.clone()
    }

    /// Wraps the clear secrets of `value`, unless the cluster has no key service. The first secret has
    /// the key drawn.
    ///
    /// # Errors
    /// [`RingError`]: `value` must not be stored.
    #[inline(never)]
    pub fn wrap<'a>(
        &'a self,
        value: &'a mut dyn HasSecrets,
    ) -> BoxFuture<'a, Result<(), RingError>> {
        Box::pin(async move {
            let kind = value.secret_kind();
            let mut clear = value.secrets_mut();
            clear.retain(|secret| !is_wrapped_secret(secret));
            if clear.is_empty() {
                return Ok(());
            }
            let Some(number) = self.newest_or_first().await? else {
                return Ok(());
            };
            let key = self.get_in_time(number).await?;
            for secret in clear {
                *secret = seal(number, &key, kind, secret);
            }
            Ok(())
        })
    }

    /// Unwraps the secrets of `value`.
    ///
    /// # Errors
    /// [`RingError`]: some are still wrapped.
    #[inline(never)]
    pub fn unwrap<'a>(
        &'a self,
        value: &'a mut dyn HasSecrets,
    ) -> BoxFuture<'a, Result<(), RingError>> {
        Box::pin(async move {
            let secrets = value.secrets_mut().into_iter();
            let numbers = secrets.filter_map(|secret| Some(split_wrapped_secret(secret)?.0));
            let mut numbers: Vec<u32> = numbers.collect();
            numbers.dedup();
            let mut failure = None;
            for number in numbers {
                failure = self.get_in_time(number).await.err().or(failure);
            }
            if self.unwrap_held(value) {
                return Ok(());
            }
            let damaged = || RingError::Refused("the secret is damaged: replace it".into());
            Err(failure.unwrap_or_else(damaged))
        })
    }

    /// Unwraps the secrets of `value` whose keys this node holds. False if some are still wrapped.
    pub fn unwrap_held(&self, value: &mut dyn HasSecrets) -> bool {
        let (kind, mut is_whole) = (value.secret_kind(), true);
        for secret in value.secrets_mut() {
            let Some((number, base64)) = split_wrapped_secret(secret) else {
                continue;
            };
            match self.held(number).and_then(|key| open(&key, kind, base64)) {
                Some(clear) => *secret = clear,
                None => is_whole = false,
            }
        }
        if !is_whole {
            self.0.wanted.notify_one();
        }
        is_whole
    }

    async fn get_in_time(&self, number: u32) -> Result<Arc<Secret>, RingError> {
        if let Some(key) = self.held(number) {
            return Ok(key);
        }
        let got = self.0.env.timeout(KEY_WAIT, self.get(number)).await;
        got.unwrap_or_else(|_| {
            let text = format!("no answer within {} s", KEY_WAIT.as_secs());
            Err(KeyError::Unavailable(text).into())
        })
    }

    /// Gets the newest key as soon as there is one, so that this node has it before a failover or
    /// an outage of the key service. Never ends.
    #[inline(never)]
    pub fn follow(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let (env, directory, mut retries) = (&self.0.env, self.0.groups.directory(), RETRIES);
            loop {
                if self.load_newest().await.is_err() {
                    env.sleep(retries.next_pause()).await;
                    continue;
                }
                retries = RETRIES;
                env.sleep(retries.peek()).await;
                let nodes = u32::try_from(directory.topology().nodes.len()).unwrap_or(u32::MAX);
                let pause = POLL_PAUSE.max(POLL_PAUSE_PER_NODE * nodes);
                env.timeout(pause, self.0.wanted.notified()).await.ok();
            }
        })
    }

    async fn load_newest(&self) -> Result<(), RingError> {
        let Some(newest) = self.records().await?.pop() else {
            return Ok(());
        };
        let got = self.get(newest.number).await.map(drop);
        let problem = match &got {
            Ok(()) => None,
            Err(RingError::Key(error)) => Some(error.clone()),
            Err(_) => return got,
        };
        let before = std::mem::replace(&mut self.state().problem, problem.clone());
        match (before, problem) {
            (None, Some(error)) => event!(
                self.0.env,
                Warn,
                "kms",
                "cannot unwrap secrets, so access keys and CHAP logins wait: {error}"
            ),
            (Some(_), None) => event!(self.0.env, Info, "kms", "can unwrap secrets again"),
            _ => {}
        }
        got
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_opens_only_under_its_key_and_as_its_kind() {
        let (key, other) = (Secret::new(vec![7; 64]), Secret::new(vec![8; 64]));
        let stored = seal(3, &key, "chap", "twelve-bytes");
        assert_eq!(stored, seal(3, &key, "chap", "twelve-bytes"));
        let (number, base64) = split_wrapped_secret(&stored).unwrap();
        assert_eq!(number, 3);
        assert_eq!(open(&key, "chap", base64).unwrap(), "twelve-bytes");
        assert_eq!(open(&key, "webhook", base64), None);
        assert_eq!(open(&other, "chap", base64), None);
    }
}
