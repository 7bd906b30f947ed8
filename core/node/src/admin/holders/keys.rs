//! What creating, reading and writing an encrypted disk needs of the node that is asked.
//!
//! Invariant: a node without a proxy neither gets an encrypted disk's plaintext nor passes it on.

use std::time::Duration;

use hedgerow_env::{KeyError, event};
use hedgerow_protocol::{DiskRecord, Encryption, KeyedReply, KeyedRequest, Policy, RefusalKind};
use hedgerow_proxy::{Proxy, ask_proxies};

use super::Holders;
use crate::control::AdminError;

/// Longer than a proxy waits for its key service; two of them end before a client gives up.
const KEYS_TIMEOUT: Duration = Duration::from_secs(6);

impl From<KeyError> for AdminError {
    fn from(error: KeyError) -> Self {
        match error {
            KeyError::NotConfigured => Self::invalid(error),
            KeyError::Unavailable(_) => Self::TryAgain(error.to_string()),
            KeyError::UnknownKey(_) | KeyError::WrongKey(_) => {
                Self::Refused(RefusalKind::OTHER, error.to_string())
            }
        }
    }
}

impl Holders {
    async fn ask_key_holder(&self, request: KeyedRequest) -> Result<(), AdminError> {
        let reply = match &self.proxy {
            Some(proxy) if self.env.key_service().is_ok() => {
                let answering = Box::pin(proxy.answer_keyed(request));
                let answered = self.env.timeout(KEYS_TIMEOUT, answering).await;
                answered.unwrap_or(KeyedReply::NotYet)
            }
            _ => ask_proxies(&self.env, &self.groups, request, KEYS_TIMEOUT).await,
        };
        match reply {
            KeyedReply::Done => Ok(()),
            KeyedReply::NoKey(error) => Err(error.into()),
            KeyedReply::TryAgain(reason) => Err(AdminError::TryAgain(reason)),
            _ => Err(AdminError::TryAgain(
                "the key service (KMS) or the root did not answer in time".into(),
            )),
        }
    }

    /// Refuses a new encrypted disk that no proxy could attach.
    pub(in crate::admin) async fn check_key_service(
        &self,
        policy: &Policy,
    ) -> Result<(), AdminError> {
        if policy.encryption == Encryption::None {
            return Ok(());
        }
        self.ask_key_holder(KeyedRequest::Check).await
    }

    /// Has the keys of a new encrypted disk drawn. If that fails, its first attach does it.
    pub(in crate::admin) async fn prepare_keys(&self, record: &DiskRecord) {
        if record.policy.encryption != Encryption::None
            && let Err(error) = self
                .ask_key_holder(KeyedRequest::Prepare(record.disk))
                .await
        {
            let (name, reason) = (&record.name, error.text());
            event!(self.env, Info, "admin", "{name} has no keys yet: {reason}");
        }
    }

    /// This node's proxy if the disk is encrypted, for a request that carries its contents.
    pub(in crate::admin) fn proxy_for_contents(
        &self,
        record: &DiskRecord,
    ) -> Result<Option<&Proxy>, AdminError> {
        match (record.policy.encryption, &self.proxy) {
            (Encryption::None, _) => Ok(None),
            (_, Some(proxy)) => Ok(Some(proxy)),
            (_, None) => Err(AdminError::invalid(format!(
                "disk {} is encrypted: to read or write it, ask a node with the role proxy",
                record.name
            ))),
        }
    }
}
