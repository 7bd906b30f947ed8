//! [`KeyRings`]: draws, unwraps and rewraps the keys that the root stores.
//!
//! Invariants: keys are used only as the root has committed them; a wrapped secret is proposed only
//! after it was unwrapped again; an unwrapped one is used only if it has its check value.
//! Does not: keep a key (`held` does), or destroy a master key.

use std::time::Duration;

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BoxFuture, Env, KeyError, Secret, VirtualDiskId};
use hedgerow_net::{GroupClient, GroupError};
use hedgerow_protocol::{
    Encryption, FingerprintKey, KeyCommand, KeyPage, KeyQuery, KeyRing, KeyRingId, ROOT_GROUP,
    RefusalKind, RingKeys, RootAnswer, RootCommand, RootOutcome, RootQuery, WrappedKeys,
};

use super::aead::KEY_BYTES;
use super::keys::Keys;

/// One call to the key service. It is shorter than a lease, which may be running meanwhile.
const SERVICE_TIMEOUT: Duration = Duration::from_secs(3);
/// One request to the root; an election ends within it.
const ROOT_TIMEOUT: Duration = Duration::from_secs(5);
/// How often a ring is read while it gets its keys: before, after, and once more after a rotation.
const READS_MAX: usize = 3;

/// Why a ring was not read or changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RingError {
    /// See to the key service.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// Try again: the root did not answer, and a change may have taken effect.
    #[error(transparent)]
    Group(#[from] GroupError),
    /// Read again: somebody else has changed the master key or the ring.
    #[error("{0}")]
    Changed(String),
    /// The root refused; the text says why.
    #[error("{0}")]
    Refused(String),
}

/// The cluster's key rings, as a proxy and its key service reach them.
#[derive(Clone)]
pub struct KeyRings {
    env: Env,
    groups: GroupClient,
}

impl KeyRings {
    /// The rings as a node reaches them through its key service, with or without a proxy.
    #[must_use]
    pub fn new(env: Env, groups: GroupClient) -> Self {
        Self { env, groups }
    }

    /// The rings after `after`, and the name of the current master key.
    ///
    /// # Errors
    /// [`RingError`].
    pub async fn page(&self, after: KeyRingId) -> Result<KeyPage, RingError> {
        self.page_boxed(after).await
    }

    #[inline(never)]
    fn page_boxed(&self, after: KeyRingId) -> BoxFuture<'_, Result<KeyPage, RingError>> {
        Box::pin(self.ask(KeyQuery::Page { after }))
    }

    /// The name of the current master key. A cluster without one gets the key service's first.
    ///
    /// # Errors
    /// [`RingError`].
    pub async fn master(&self) -> Result<String, RingError> {
        self.master_boxed().await
    }

    #[inline(never)]
    fn master_boxed(&self) -> BoxFuture<'_, Result<String, RingError>> {
        Box::pin(async move {
            if let Some(master) = self.ask(KeyQuery::Master).await?.master {
                return Ok(master);
            }
            let service = self.env.key_service()?;
            let first = self.call("first-key", service.first_key()).await?;
            // A mistyped name must not become the cluster's.
            self.check(&first).await?;
            match self.set_master(None, &first).await {
                Err(changed @ RingError::Changed(_)) => {
                    self.ask(KeyQuery::Master).await?.master.ok_or(changed)
                }
                set => set.map(|()| first),
            }
        })
    }

    /// Makes `to` the current master key, if that is still `seen`. Idempotent.
    ///
    /// # Errors
    /// [`RingError`].
    pub async fn set_master(&self, seen: Option<&str>, to: &str) -> Result<(), RingError> {
        self.set_master_boxed(seen, to).await
    }

    #[inline(never)]
    fn set_master_boxed<'a>(
        &'a self,
        seen: Option<&'a str>,
        to: &'a str,
    ) -> BoxFuture<'a, Result<(), RingError>> {
        Box::pin(async move {
            let (seen, master) = (seen.map(str::to_owned), to.to_owned());
            self.propose(KeyCommand::SetMaster { seen, master }).await
        })
    }

    /// Checks that this node can wrap and unwrap under `master`.
    ///
    /// # Errors
    /// [`KeyError`].
    pub async fn check(&self, master: &str) -> Result<(), KeyError> {
        self.check_boxed(master).await
    }

    #[inline(never)]
    fn check_boxed<'a>(&'a self, master: &'a str) -> BoxFuture<'a, Result<(), KeyError>> {
        Box::pin(async move {
            let probe = Secret::new(self.env.secret(2 * KEY_BYTES));
            let wrapped = self.wrap(KeyRingId::default(), master, &probe).await;
            wrapped.map(drop)
        })
    }

    /// Checks that this node can unwrap the keys of `ring`.
    ///
    /// # Errors
    /// [`KeyError`].
    pub async fn try_unwrap(&self, ring: &KeyRing) -> Result<(), KeyError> {
        self.try_unwrap_boxed(ring).await
    }

    #[inline(never)]
    fn try_unwrap_boxed<'a>(&'a self, ring: &'a KeyRing) -> BoxFuture<'a, Result<(), KeyError>> {
        Box::pin(async move {
            match &ring.keys {
                Some(RingKeys::Wrapped(keys)) => self.unwrap(ring.ring, keys).await.map(drop),
                Some(RingKeys::Clear(_)) | None => Ok(()),
            }
        })
    }

    /// Wraps the keys of `ring` under `to`, the current master key. False if they need not be.
    ///
    /// # Errors
    /// [`RingError`]. The ring is under its former master key, or under `to`.
    pub async fn rewrap(&self, ring: &KeyRing, to: &str) -> Result<bool, RingError> {
        self.rewrap_boxed(ring, to).await
    }

    #[inline(never)]
    fn rewrap_boxed<'a>(
        &'a self,
        ring: &'a KeyRing,
        to: &'a str,
    ) -> BoxFuture<'a, Result<bool, RingError>> {
        Box::pin(async move {
            let (ring, stored) = match &ring.keys {
                Some(RingKeys::Wrapped(stored)) if stored.master != to => (ring.ring, stored),
                _ => return Ok(false),
            };
            let secret = self.unwrap(ring, stored).await?;
            let (seen, keys) = (stored.master.clone(), self.wrap(ring, to, &secret).await?);
            self.propose(KeyCommand::Rewrap { ring, seen, keys })
                .await?;
            Ok(true)
        })
    }

    /// The keys of `disk`, drawn now if its ring has none. `None`: the disk is gone.
    pub(crate) async fn keys_of(&self, disk: VirtualDiskId) -> Result<Option<Keys>, RingError> {
        for _ in 0..READS_MAX {
            let Some(ring) = self.ask(KeyQuery::OfDisk(disk)).await?.rings.pop() else {
                return Ok(None);
            };
            let known = ring.extensions.check(&[]);
            known.map_err(|error| RingError::Refused(format!("key ring: {error}")))?;
            let secret = match &ring.keys {
                Some(RingKeys::Clear(key)) => Secret::new(key.0.to_vec()),
                Some(RingKeys::Wrapped(keys)) => self.unwrap(ring.ring, keys).await?,
                None => match self.fill(&ring).await {
                    Ok(()) | Err(RingError::Changed(_)) => continue,
                    Err(error) => return Err(error),
                },
            };
            return Ok(Some(Keys::new(ring.cipher, secret)));
        }
        Err(RingError::Changed("the master key keeps changing".into()))
    }

    async fn fill(&self, ring: &KeyRing) -> Result<(), RingError> {
        let keys = if ring.cipher == Encryption::None {
            let key = self.env.secret(KEY_BYTES).try_into();
            RingKeys::Clear(FingerprintKey(key.expect("as many as were asked for")))
        } else {
            let master = self.master().await?;
            let secret = Secret::new(self.env.secret(2 * KEY_BYTES));
            RingKeys::Wrapped(self.wrap(ring.ring, &master, &secret).await?)
        };
        let ring = ring.ring;
        self.propose(KeyCommand::Fill { ring, keys }).await
    }

    async fn wrap(
        &self,
        ring: KeyRingId,
        master: &str,
        secret: &Secret,
    ) -> Result<WrappedKeys, KeyError> {
        self.wrap_for(&context(ring), master, secret).await
    }

    pub(super) async fn wrap_for(
        &self,
        context: &str,
        master: &str,
        secret: &Secret,
    ) -> Result<WrappedKeys, KeyError> {
        let service = self.env.key_service()?;
        let wrapping = service.wrap(master, context.as_bytes(), secret.expose());
        let mut keys = WrappedKeys {
            master: master.to_owned(),
            wrapped: self.call("wrap", wrapping).await?,
            check: check_value(secret),
        };
        if active(Mutant::KeysStoredUnwrapped) {
            keys.wrapped = secret.expose().to_vec();
        }
        // A service that cannot undo its own work would lose all data under these keys.
        self.unwrap_for(context, &keys).await?;
        Ok(keys)
    }

    async fn unwrap(&self, ring: KeyRingId, keys: &WrappedKeys) -> Result<Secret, KeyError> {
        self.unwrap_for(&context(ring), keys).await
    }

    pub(super) async fn unwrap_for(
        &self,
        context: &str,
        keys: &WrappedKeys,
    ) -> Result<Secret, KeyError> {
        if active(Mutant::KeysStoredUnwrapped) {
            return Ok(Secret::new(keys.wrapped.clone()));
        }
        let service = self.env.key_service()?;
        let unwrapping = service.unwrap(&keys.master, context.as_bytes(), &keys.wrapped);
        let secret = self.call("unwrap", unwrapping).await?;
        if check_value(&secret) == keys.check || active(Mutant::KeyCheckSkipped) {
            return Ok(secret);
        }
        Err(KeyError::WrongKey(format!(
            "{} unwraps other keys with {:?} than were wrapped",
            service.describe(),
            keys.master
        )))
    }

    async fn call<T>(
        &self,
        operation: &'static str,
        call: BoxFuture<'_, Result<T, KeyError>>,
    ) -> Result<T, KeyError> {
        let service = self.env.key_service()?;
        let answer = self.env.timeout(SERVICE_TIMEOUT, call).await;
        let answer = answer.unwrap_or_else(|_| {
            let (service, seconds) = (service.describe(), SERVICE_TIMEOUT.as_secs());
            let text = format!("{service} did not answer within {seconds} s");
            Err(KeyError::Unavailable(text))
        });
        let result = if answer.is_ok() { "ok" } else { "error" };
        let (name, help) = (
            "hedgerow_key_service_calls_total",
            "Calls to the key service.",
        );
        let labels = [("operation", operation), ("result", result)];
        self.env.metrics().counter(name, help, &labels).increment();
        answer
    }

    async fn ask(&self, query: KeyQuery) -> Result<KeyPage, RingError> {
        let query = RootQuery::Keys(query);
        match self.groups.root_query(query, ROOT_TIMEOUT).await? {
            RootAnswer::Keys(page) => Ok(page),
            _ => Err(GroupError::Unexpected { group: ROOT_GROUP }.into()),
        }
    }

    async fn propose(&self, command: KeyCommand) -> Result<(), RingError> {
        let command = RootCommand::Keys(command);
        match self.groups.root_command(command, ROOT_TIMEOUT).await? {
            RootOutcome::Done => Ok(()),
            RootOutcome::Refused(refusal) => Err(match RefusalKind::from(&refusal) {
                RefusalKind::CHANGED => RingError::Changed(refusal.to_string()),
                _ => RingError::Refused(refusal.to_string()),
            }),
            _ => Err(GroupError::Unexpected { group: ROOT_GROUP }.into()),
        }
    }
}

/// Keeps one ring's wrapped keys from standing for another's.
fn context(ring: KeyRingId) -> String {
    format!("hedgerow key ring {}", ring.0)
}

pub(super) fn check_value(secret: &Secret) -> [u8; 16] {
    let hash = blake3::derive_key("hedgerow key ring check value", secret.expose());
    *hash.first_chunk().expect("16 of 32 bytes")
}
