//! The secrets in the root's metadata: wraps them on their way in, and unwraps them for use.
//!
//! `census` counts them, and `kms/sweep.rs` wraps those that were stored in the clear.
//!
//! Invariants: a client cannot supply a secret in its wrapped form, so it cannot have another's
//! unwrapped; deleting or replacing a secret never needs its key; a missing key is a retryable error.

mod census;

use std::sync::Arc;

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_protocol::{AccessRules, DiskEdit, Edit, HasSecrets, is_wrapped_secret};
use hedgerow_proxy::{RingError, SecretKeys};

use crate::admin::cluster::ClusterClient;
use crate::admin::lookup::Lookup;
use crate::control::AdminError;

/// Wraps and unwraps the secrets that the root stores.
pub(super) struct Secrets {
    cluster: Arc<ClusterClient>,
    lookup: Arc<Lookup>,
    /// Shared with this node's proxy, if it has one.
    secret_keys: SecretKeys,
}

pub(super) fn unavailable(error: &RingError) -> AdminError {
    AdminError::TryAgain(match error {
        RingError::Group(error) => format!("{error}; is a majority of the nodes up?"),
        _ => format!(
            "secrets are stored wrapped, and their key is not available: {error}; see `hedgerow \
             kms status`"
        ),
    })
}

fn check_clear(secret: &str) -> Result<(), AdminError> {
    match is_wrapped_secret(secret) {
        true => Err(AdminError::invalid("a secret has no control characters")),
        false => Ok(()),
    }
}

impl Secrets {
    pub(super) fn new(
        cluster: &Arc<ClusterClient>,
        lookup: &Arc<Lookup>,
        secret_keys: SecretKeys,
    ) -> Arc<Self> {
        Arc::new(Self {
            cluster: Arc::clone(cluster),
            lookup: Arc::clone(lookup),
            secret_keys,
        })
    }

    pub(super) fn secret_keys(&self) -> &SecretKeys {
        &self.secret_keys
    }

    /// Wraps the secrets of `value`, all of which a client has given.
    pub(super) async fn wrap_given(&self, value: &mut dyn HasSecrets) -> Result<(), AdminError> {
        for secret in value.secrets_mut() {
            check_clear(secret)?;
        }
        self.wrap_secrets(value).await
    }

    /// Wraps those secrets of `value` that are in the clear.
    pub(super) async fn wrap_secrets(&self, value: &mut dyn HasSecrets) -> Result<(), AdminError> {
        if active(Mutant::SecretsStoredInClear) {
            return Ok(());
        }
        let wrapped = self.secret_keys.wrap(value).await;
        wrapped.map_err(|error| unavailable(&error))
    }

    pub(super) async fn unwrap_secrets(
        &self,
        value: &mut dyn HasSecrets,
    ) -> Result<(), AdminError> {
        let unwrapped = self.secret_keys.unwrap(value).await;
        unwrapped.map_err(|error| unavailable(&error))
    }

    /// Wraps the secrets of `rules`, which `edit` has led to. An edit that sets no secret needs no
    /// key, and neither does a clone that inherits CHAP.
    pub(super) async fn wrap_chap(
        &self,
        edit: &DiskEdit,
        rules: &mut AccessRules,
    ) -> Result<(), AdminError> {
        let mut is_given = false;
        for account in [&edit.chap, &edit.mutual_chap] {
            if let Edit::Set(account) = account {
                check_clear(&account.secret)?;
                is_given = true;
            }
        }
        let logins = edit.logins().unwrap_or_default();
        for secret in [&logins.nvme_secret, &logins.nvme_controller_secret] {
            if let Edit::Set(secret) = secret {
                check_clear(&secret.0)?;
                is_given = true;
            }
        }
        if is_given {
            self.wrap_rules(rules).await?;
            // Only now can a new secret be compared with a wrapped one that stays.
            rules.check().map_err(AdminError::invalid)?;
        }
        Ok(())
    }

    /// Refuses another NVMe controller secret beside the same host secret. A host that expects
    /// the former one would pass its own proof, reject the controller's, and give its paths up for
    /// good. A host with another host secret is refused before that, and keeps reconnecting.
    /// A disk without a controller secret is no exception: hosts may expect one that was removed.
    pub(super) fn check_nvme_change(
        &self,
        former: &AccessRules,
        rules: &AccessRules,
    ) -> Result<(), AdminError> {
        let (before, after) = (former.logins(), rules.logins());
        let (mut before, mut after) = (before.unwrap_or_default(), after.unwrap_or_default());
        if before != after {
            // A secret whose key is missing stays wrapped, and can be replaced like any other.
            self.secret_keys.unwrap_held(&mut before);
            self.secret_keys.unwrap_held(&mut after);
        }
        let is_new = after.nvme_controller_secret.is_some()
            && after.nvme_controller_secret != before.nvme_controller_secret;
        match is_new && before.nvme_secret == after.nvme_secret {
            true => Err(AdminError::invalid(
                "a new NVMe controller secret needs a new host secret in the same change: \
                 otherwise hosts that expect a former one give up their paths for good",
            )),
            false => Ok(()),
        }
    }

    /// Wraps the secrets of CHAP and of NVMe in `rules` that are in the clear.
    pub(super) async fn wrap_rules(&self, rules: &mut AccessRules) -> Result<(), AdminError> {
        let mut logins = rules.logins().map_err(AdminError::invalid)?;
        self.wrap_secrets(&mut logins).await?;
        rules.set_logins(&logins);
        self.wrap_secrets(rules).await
    }
}
