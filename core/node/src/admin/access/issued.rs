//! All that the cluster has issued to its clients, as one list, and the confirmation of what a
//! recovery has suspended.
//!
//! Invariant: only what the list has can be confirmed. A certificate of which the root has no
//! record could not be revoked again, so it stays suspended.

use std::collections::BTreeMap;

use futures_util::future::{try_join_all, try_join4};
use hedgerow_env::WallTime;
use hedgerow_protocol::{
    AccountRecord, Extensions, Issued, IssuedKind, RecordTable, RefusalKind, SESSION_CREATOR,
    TEMP_URL_KEY_NAMES,
};

use super::Access;
use crate::control::{AdminError, Pending};

/// Confirmations that are stored at once. They share Raft proposals.
const CONFIRMATIONS_AT_ONCE: usize = 64;
/// How long an expiry is announced after it. By then a client that was in use has been noticed.
const EXPIRED_ANNOUNCED_MS: u64 = 7 * 86_400_000;

/// When something was issued, and when it expires.
type Life = (WallTime, Option<WallTime>);

impl Access {
    /// Everything of an [`IssuedKind`] that has not been revoked, but for the tokens of logins.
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
            let mut add = |kind, (id, name), tenant, life: Life, of: &Extensions| {
                let (created, expires) = life;
                all.push(Issued {
                    kind,
                    id,
                    name,
                    tenant,
                    created,
                    expires,
                    is_suspended: of.is_suspended() && expires.is_none_or(|end| now < end),
                });
            };
            for it in tokens
                .into_iter()
                .filter(|it| it.created_by != SESSION_CREATOR)
            {
                let (kind, names) = (IssuedKind::Token, (it.name.clone(), it.name));
                let life = (it.created, it.expires);
                add(kind, names, it.tenant, life, &it.extensions);
            }
            for it in keys {
                let life = (it.created, it.limits().ok().and_then(|it| it.expires));
                let (kind, names) = (IssuedKind::AccessKey, (it.id, it.name));
                add(kind, names, it.tenant_name, life, &it.extensions);
            }
            for it in credentials.into_iter().filter(|it| !it.revoked) {
                let (kind, names) = (IssuedKind::Credential, (it.serial, it.name));
                let life = (it.created, Some(it.expires));
                add(kind, names, None, life, &it.extensions);
            }
            for it in hosts.into_iter().filter(|it| !it.revoked) {
                let names = (format!("{:032x}", it.serial), it.name);
                let (kind, life) = (IssuedKind::HostCertificate, (it.created, Some(it.expires)));
                add(kind, names, it.tenant_name, life, &it.extensions);
            }
            all.extend(self.peers_and_account_keys().await?);
            Ok(all)
        })
    }

    /// [`Self::issued`] for alerts and metrics: without what has long expired.
    pub(in crate::admin) async fn announced(&self) -> Result<Vec<Issued>, AdminError> {
        let mut all = self.issued().await?;
        let now = self.env.cluster_time().estimate;
        all.retain(|one| !has_long_expired(one.expires, now));
        Ok(all)
    }

    /// What has no expiry, and is suspended by a mark in its own record.
    async fn peers_and_account_keys(&self) -> Result<Vec<Issued>, AdminError> {
        let mut all = Vec::new();
        let mut add = |kind, (id, name), tenant, is_suspended| {
            all.push(Issued {
                kind,
                id,
                name,
                tenant,
                created: WallTime(0),
                expires: None,
                is_suspended,
            });
        };
        for it in self.lookup.peers().await? {
            let names = (it.name.clone(), it.name);
            add(IssuedKind::Peer, names, None, it.extensions.is_suspended());
        }
        let accounts = (self.cluster).records::<AccountRecord>(RecordTable::ACCOUNTS, &[]);
        let accounts = BTreeMap::from_iter(accounts.await?);
        let mut owners = vec![(0_u32, None)];
        if !accounts.is_empty() {
            let tenants = self.lookup.tenants().await?.into_iter();
            owners.extend(tenants.map(|it| (it.record.tenant.0, Some(it.record.name))));
        }
        for (number, tenant) in owners {
            let Some(account) = accounts.get(number.to_be_bytes().as_slice()) else {
                continue;
            };
            for name in TEMP_URL_KEY_NAMES {
                if account.metadata.contains_key(name) {
                    let names = (format!("{number}/{name}"), name.to_owned());
                    let is_suspended = account.is_suspended(name);
                    add(IssuedKind::TempUrlKey, names, tenant.clone(), is_suspended);
                }
            }
        }
        Ok(all)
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
        // What this node knows to be revoked must not be among the chosen.
        self.pki.load_suspension().await?;
        let is_all = named.is_none();
        let chosen = match named {
            Some((kind, name)) => choose(self.issued().await?, kind, &name)?,
            None => self.list_suspended().await?,
        };
        for some in chosen.chunks(CONFIRMATIONS_AT_ONCE) {
            let storing = Vec::from_iter(some.iter().map(|one| self.cluster.confirm(one)));
            try_join_all(storing).await?;
        }
        if is_all {
            self.cluster.confirm_container_keys().await?;
        }
        // If this fails, the node admits them at its next poll, as the other nodes do.
        drop(self.pki.load_suspension().await);
        Ok(chosen)
    }
}

fn has_long_expired(expires: Option<WallTime>, now: WallTime) -> bool {
    expires.is_some_and(|end| now.0.saturating_sub(end.0) >= EXPIRED_ANNOUNCED_MS)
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

#[cfg(test)]
mod tests {
    use super::{WallTime, has_long_expired};

    #[test]
    fn an_expiry_is_announced_for_a_week_after_it() {
        let day = |number: u64| WallTime(number * 86_400_000);
        assert!(!has_long_expired(Some(day(10)), day(1)));
        assert!(!has_long_expired(Some(day(10)), day(16)));
        assert!(has_long_expired(Some(day(10)), day(17)));
        assert!(!has_long_expired(None, day(17)));
    }
}
