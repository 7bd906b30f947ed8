//! [`Caller`]: an access key, or a session of one, that is valid now.
//!
//! Invariant: a session acts as its key, with all of the key's limits and its own policies, and
//! ends no later than the key or the session that it was derived from.

use std::sync::Arc;

use hedgerow_env::WallTime;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_protocol::{AccessKeyRecord, AccessKeyView, KeyLimits};

use crate::limits::{Author, Limits, checked_policy};
use crate::pattern::{Names, VALUE_BYTES_MAX};
use crate::session::{Claims, POLICIES_BYTES_MAX, Session, SessionKey};
use crate::{Action, PolicyError, Query, SessionRequest, TemporaryCredentials, Verdict, is_like};

/// Why credentials are refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CredentialError {
    /// No key has the id.
    #[error("no access key has this id")]
    UnknownKey,
    /// The key has expired.
    #[error("the access key expired at {0}")]
    KeyExpired(WallTime),
    /// A recovery has suspended the key with this id, and with it the key's sessions.
    #[error(
        "the access key is suspended, because a recovery may have undone its deletion: get a new \
         one, or have an admin run `hedgerow recover confirm access-key {0}`"
    )]
    Suspended(String),
    /// An admin has suspended the key's tenant.
    #[error("the access key's tenant is suspended")]
    TenantSuspended,
    /// The token was not issued here, or its key is gone.
    #[error("the session token is not valid, or its access key was deleted")]
    InvalidSession,
    /// The session has expired.
    #[error("the session expired at {0}")]
    SessionExpired(WallTime),
    /// The key's limits are of a later release.
    #[error("the limits of the access key cannot be read: {0}")]
    Unreadable(String),
}

fn unreadable(cause: impl ToString) -> CredentialError {
    CredentialError::Unreadable(cause.to_string())
}

/// Valid credentials. Whether a request is signed with their secret is for the gateway to check.
pub struct Caller {
    key: Arc<AccessKeyRecord>,
    stated: KeyLimits,
    limits: Limits,
    session: Option<(Session, SessionKey)>,
}

impl Caller {
    /// The holder of a key.
    ///
    /// # Errors
    /// [`CredentialError`].
    pub fn of_key(key: Arc<AccessKeyRecord>, now: WallTime) -> Result<Self, CredentialError> {
        let stated = key.view.limits().map_err(unreadable)?;
        stated.extensions.check(&[]).map_err(unreadable)?;
        if let Some(expires) = stated.expires.filter(|expires| *expires <= now) {
            return Err(CredentialError::KeyExpired(expires));
        }
        if key.view.is_tenant_suspended() {
            return Err(CredentialError::TenantSuspended);
        }
        if key.view.extensions.is_suspended() {
            return Err(CredentialError::Suspended(key.view.id.clone()));
        }
        Ok(Self {
            limits: Limits::of_key(&stated).map_err(unreadable)?,
            session: None,
            stated,
            key,
        })
    }

    /// The holder of a session of `key`.
    ///
    /// # Errors
    /// [`CredentialError`].
    pub fn of_session(
        key: Arc<AccessKeyRecord>,
        token: &str,
        now: WallTime,
    ) -> Result<Self, CredentialError> {
        let verified = Session::verified(token, &key);
        let (session, own) = verified.ok_or(CredentialError::InvalidSession)?;
        if session.claims.expires <= now.0 {
            let expires = WallTime(session.claims.expires);
            return Err(CredentialError::SessionExpired(expires));
        }
        let mut caller = Self::of_key(key, now)?;
        // Whoever has the key's secret can write any claims, and must gain nothing by that.
        if (session.claims.subject.as_ref()).is_some_and(|subject| !caller.names_subject(subject)) {
            return Err(CredentialError::InvalidSession);
        }
        if active(Mutant::SessionPolicyWidens) && !session.policies.is_empty() {
            caller.limits = Limits::default();
        }
        for policy in &session.policies {
            caller.limits.narrow(policy).map_err(unreadable)?;
        }
        caller.session = Some((session, own));
        Ok(caller)
    }

    /// The key that it acts as.
    #[must_use]
    pub fn key(&self) -> &AccessKeyView {
        &self.key.view
    }

    /// The id that its requests name.
    #[must_use]
    pub fn id(&self) -> &str {
        (self.session.as_ref()).map_or(&self.key.view.id, |(_, own)| &own.id)
    }

    /// The secret that signs its requests.
    #[must_use]
    pub fn secret(&self) -> &str {
        (self.session.as_ref()).map_or(&self.key.secret, |(_, own)| &own.secret)
    }

    /// The name of its session; `None` for the holder of the key itself.
    #[must_use]
    pub fn session_name(&self) -> Option<&str> {
        Some(&self.claims()?.name)
    }

    /// When it stops being valid.
    #[must_use]
    pub fn expires(&self) -> Option<WallTime> {
        let session = self.claims().map(|claims| WallTime(claims.expires));
        session.into_iter().chain(self.stated.expires).min()
    }

    /// Whether it has scopes or policies.
    #[must_use]
    pub fn is_limited(&self) -> bool {
        !self.limits.is_empty()
    }

    /// What its limits say of a query. Only [`Verdict::Allow`] lets it go on to the bucket's rules.
    #[must_use]
    pub fn decide(&self, query: Query<'_>) -> Verdict {
        let names = Names {
            key_name: Some(&self.key.view.name),
            key_id: Some(&self.key.view.id),
            subject: self.claims().and_then(|claims| claims.subject.as_deref()),
        };
        self.limits.decide(query, names)
    }

    /// Whether its limits make an exception for `action` somewhere, so that being allowed it for
    /// one key says nothing of the keys that begin alike.
    #[must_use]
    pub fn has_exceptions(&self, action: Action) -> bool {
        self.limits.may_deny(action)
    }

    fn claims(&self) -> Option<&Claims> {
        self.session.as_ref().map(|(session, _)| &session.claims)
    }

    fn names_subject(&self, subject: &str) -> bool {
        let mut patterns = self.stated.trust.iter().flat_map(|trust| &trust.subjects);
        subject.len() <= VALUE_BYTES_MAX && patterns.any(|pattern| is_like(pattern, subject))
    }

    /// Issues credentials that allow at most what this caller's do.
    ///
    /// # Errors
    /// The request's policy is refused.
    pub fn assume(&self, request: SessionRequest) -> Result<TemporaryCredentials, PolicyError> {
        let subject = self.claims().and_then(|claims| claims.subject.clone());
        self.issue(request, subject)
    }

    /// As [`Caller::assume`], for a web identity whose token has been verified. `None` unless the
    /// key trusts that identity.
    #[must_use]
    pub fn assume_for(
        &self,
        (issuer, subject): (&str, &str),
        request: SessionRequest,
    ) -> Option<Result<TemporaryCredentials, PolicyError>> {
        let is_trusted =
            self.stated.trust.as_ref()?.issuer == issuer && self.names_subject(subject);
        is_trusted.then(|| self.issue(request, Some(subject.into())))
    }

    fn issue(
        &self,
        request: SessionRequest,
        subject: Option<String>,
    ) -> Result<TemporaryCredentials, PolicyError> {
        let inherited = self
            .session
            .iter()
            .flat_map(|(session, _)| &session.policies);
        let mut policies: Vec<String> = inherited.cloned().collect();
        if let Some(policy) = &request.policy {
            policies.push(checked_policy(policy, Author::Program)?);
        }
        let bytes: usize = policies.iter().map(String::len).sum();
        if bytes > POLICIES_BYTES_MAX {
            refuse!(
                TooLarge,
                "a session's policies have at most {POLICIES_BYTES_MAX} bytes without white \
                 space, not {bytes}"
            );
        }
        let expires = (self.expires()).map_or(request.expires, |own| own.min(request.expires));
        let claims = Claims {
            key: self.key.view.id.clone(),
            name: request.name,
            // STS reports whole seconds.
            expires: expires.0 / 1000 * 1000,
            subject,
            nonce: request.nonce,
        };
        Ok(Session { claims, policies }.issue(&self.key))
    }
}
