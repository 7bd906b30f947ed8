//! All that the cluster has issued to its clients, as one list, and the confirmation of what a
//! recovery has suspended.
//!
//! Invariant: only what the list has can be confirmed. A certificate of which the root has no
//! record could not be revoked again, so it stays suspended.

use futures_util::future::{try_join_all, try_join4};
use hedgerow_env::WallTime;
use hedgerow_protocol::{Extensions, Issued, IssuedKind, RefusalKind, SESSION_CREATOR};

use super::Access;
use crate::control::{AdminError, Pending};

/// Confirmations that are stored at once. They share Raft proposals.
const CONFIRMATIONS_AT_ONCE: usize = 64;

impl Access {
    /// Every token, access key, credential and host's certificate that has not been revoked, but
    /// for the tokens of logins.
    #[inline(never)]
    pub(in crate::admin) fn issued(&self) -> Pending<'_, Vec<Issued>> {
        Box::pin(async move {
            let (tokens, keys, credentials, hosts) = try_join4(
                self.list_tokens(),
                self.lookup.list_access_keys(),
                self.pki.list_credentials(),
                self.pki.list_hosts(),
            )
            .await?;
            let now = self.env.cluster_time().estimate;
            let mut all = Vec::new();
            let mut add = |kind, (id, name), tenant, expires: Option<WallTime>, of: &Extensions| {
                all.push(Issued {
                    kind,
                    id,
                    name,
                    tenant,
                    expires,
                    is_suspended: of.is_suspended() && expires.is_none_or(|end| now < end),
                });
            };
            for it in tokens
                .into_iter()
                .filter(|it| it.created_by != SESSION_CREATOR)
            {
                let names = (it.name.clone(), it.name);
                add(
                    IssuedKind::Token,
                    names,
                    it.tenant,
                    it.expires,
                    &it.extensions,
                );
            }
            for it in keys {
                let expires = it.limits().ok().and_then(|limits| limits.expires);
                let (kind, names) = (IssuedKind::AccessKey, (it.id, it.name));
                add(kind, names, it.tenant_name, expires, &it.extensions);
            }
            for it in credentials.into_iter().filter(|it| !it.revoked) {
                let (kind, names) = (IssuedKind::Credential, (it.serial, it.name));
                add(kind, names, None, Some(it.expires), &it.extensions);
            }
            for it in hosts.into_iter().filter(|it| !it.revoked) {
                let names = (format!("{:032x}", it.serial), it.name);
                let kind = IssuedKind::HostCertificate;
                add(
                    kind,
                    names,
                    it.tenant_name,
                    Some(it.expires),
                    &it.extensions,
                );
            }
            Ok(all)
        })
    }

    pub(in crate::admin) async fn list_suspended(&self) -> Result<Vec<Issued>, AdminError> {
        let mut all = self.issued().await?;
        all.retain(|one| one.is_suspended);
        Ok(all)
    }

    /// Lifts the suspension of the `named` one, or of all. Returns what was suspended.
    pub(in crate::admin) async fn confirm(
        &self,
        named: Option<(IssuedKind, String)>,
    ) -> Result<Vec<Issued>, AdminError> {
        let chosen = match named {
            Some((kind, name)) => choose(self.issued().await?, kind, &name)?,
            None => self.list_suspended().await?,
        };
        for some in chosen.chunks(CONFIRMATIONS_AT_ONCE) {
            let storing = Vec::from_iter(some.iter().map(|one| self.cluster.confirm(one)));
            try_join_all(storing).await?;
        }
        // If this fails, the node admits them at its next poll, as the other nodes do.
        drop(self.pki.load_suspension().await);
        Ok(chosen)
    }
}

/// The one of `all` that has this id or name, if it is suspended.
fn choose(mut all: Vec<Issued>, kind: IssuedKind, named: &str) -> Result<Vec<Issued>, AdminError> {
    all.retain(|one| one.kind == kind && (one.id == named || one.name == named));
    if all.is_empty() {
        let text = "nothing of this kind has this name or id; `hedgerow recover suspended` lists \
                    what can be confirmed. Replace whatever it lacks";
        return Err(AdminError::Refused(RefusalKind::NOT_FOUND, text.into()));
    }
    all.retain(|one| one.is_suspended);
    if all.len() > 1 {
        let ids = Vec::from_iter(all.iter().map(|one| one.id.as_str())).join(", ");
        let text = format!("several are named {named:?}: give one of the ids {ids}");
        return Err(AdminError::invalid(text));
    }
    Ok(all)
}
