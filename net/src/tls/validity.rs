//! When a certificate counts as valid.
//!
//! An authority signs nothing in advance, so a certificate of it that is "not valid yet" shows a
//! wrong clock: the signer's then, or the verifier's now. Nodes that refused each other for that
//! could neither compare clocks nor renew. So a node's certificate is checked as of its first second.
//!
//! Invariants: the signature, the purpose and the expiry are always checked; a client's credential
//! gets no such allowance; a clock that is behind revives no certificate that had expired when this
//! process's own began.

use std::sync::Arc;
use std::time::Duration;

use hedgerow_env::{CertificateSubject, Env};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{CertificateError, Error};

use super::Identify;

/// The time against which certificates are checked.
#[derive(Clone)]
pub(super) struct Validity {
    now: Arc<dyn Fn() -> UnixTime + Send + Sync>,
    identify: Identify,
    /// The start of the own certificate's validity.
    own_start: Option<UnixTime>,
}

/// When the certificate that was refused with `error` begins, if that is why.
fn start_in(error: &Error) -> Option<UnixTime> {
    match error {
        Error::InvalidCertificate(CertificateError::NotValidYetContext { not_before, .. }) => {
            Some(*not_before)
        }
        _ => None,
    }
}

impl Validity {
    /// By the machine's clock.
    pub(super) fn of_machine(identify: Identify) -> Self {
        Self {
            now: Arc::new(UnixTime::now),
            identify,
            own_start: None,
        }
    }

    /// By the cluster's time, as `env` has it.
    pub(super) fn of_cluster(env: Env, identify: Identify) -> Self {
        let now = move || Duration::from_millis(env.cluster_time().estimate.0);
        Self {
            now: Arc::new(move || UnixTime::since_unix_epoch(now())),
            ..Self::of_machine(identify)
        }
    }

    /// For the holder of the certificate that `verify_own` checks at a given time.
    pub(super) fn for_holder<T>(&self, verify_own: impl Fn(UnixTime) -> Result<T, Error>) -> Self {
        let at_epoch = verify_own(UnixTime::since_unix_epoch(Duration::ZERO));
        Self {
            own_start: at_epoch.err().as_ref().and_then(start_in),
            ..self.clone()
        }
    }

    /// The verdict of `verify`, which checks `certificate` at a given time.
    pub(super) fn check<T>(
        &self,
        certificate: &CertificateDer<'_>,
        verify: impl Fn(UnixTime) -> Result<T, Error>,
    ) -> Result<T, Error> {
        verify((self.now)()).or_else(|error| {
            let Some(start) = start_in(&error) else {
                return Err(error);
            };
            let verified = verify(self.own_start.map_or(start, |own| own.max(start)))?;
            match (self.identify)(certificate).map(|info| info.subject) {
                Ok(CertificateSubject::Node(_)) => Ok(verified),
                _ => Err(error),
            }
        })
    }
}
