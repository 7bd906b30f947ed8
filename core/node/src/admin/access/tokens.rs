//! Bearer tokens: their records, and the check of a secret's hash.
//!
//! Invariants: every check reads the root, so a revocation holds at once on every node; a token
//! whose tenant is deleted counts as revoked; a delayed creation does not undo a revocation.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard};

use hedgerow_env::{TenantId, WallTime};
use hedgerow_protocol::{
    CreateToken, Extensions, IssuedKind, Principal, RecordTable, RefusalKind, Role, Sha256Hash,
    TOKEN_LIFETIME_SECONDS_MAX, TOKENS_MAX, TokenGrant, TokenRecord, TokenView, check_token_name,
};

use super::Access;
use crate::admin::cluster::check_extensions;
use crate::control::AdminError;

const TABLE: RecordTable = RecordTable::TOKENS;
/// Takes the place of a revoked token's hash. Such a tombstone expires at the time of revocation.
const REVOKED: Sha256Hash = Sha256Hash([0; 32]);
/// Tombstones that a creation leaves. They only have to outlast requests in flight.
const TOMBSTONES_MAX: usize = 64;

fn unauthenticated(text: String) -> AdminError {
    AdminError::Refused(RefusalKind::UNAUTHENTICATED, text)
}

fn expiry(now: WallTime, lifetime_seconds: Option<u64>) -> Result<Option<WallTime>, AdminError> {
    match lifetime_seconds {
        None => Ok(None),
        Some(seconds @ 1..=TOKEN_LIFETIME_SECONDS_MAX) => {
            Ok(Some(WallTime(now.0 + seconds * 1000)))
        }
        Some(_) => Err(AdminError::invalid(
            "a token expires after 1 second to 3650 days, or never",
        )),
    }
}

fn is_orphan(token: &TokenView, tenants: &BTreeSet<TenantId>) -> bool {
    matches!(token.role, Role::Tenant(tenant) if !tenants.contains(&tenant))
}

/// Which record had each hash when all were read last. It is only a hint where to read.
#[derive(Default)]
pub(super) struct TokenNames(Mutex<BTreeMap<[u8; 32], String>>);

impl TokenNames {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<[u8; 32], String>> {
        self.0.lock().expect("no panic under this lock")
    }
}

impl Access {
    /// The token whose secret has this hash, whether or not it is valid.
    async fn token_with(&self, hash: Sha256Hash) -> Result<Option<TokenView>, AdminError> {
        let hint = self.token_names.lock().get(&hash.0).cloned();
        if let Some(name) = hint
            && let (Some(record), _) = self
                .cluster
                .record::<TokenRecord>(TABLE, name.as_bytes())
                .await?
            && record.hash == hash
            && (record.view.expires).is_none_or(|it| it > self.env.cluster_time().estimate)
        {
            return Ok(Some(record.view));
        }
        let mut records = self.token_records().await?;
        records.retain(|record| record.hash != REVOKED);
        let names = records.iter().map(|it| (it.hash.0, it.view.name.clone()));
        *self.token_names.lock() = names.collect();
        Ok(records
            .into_iter()
            .rfind(|it| it.hash == hash)
            .map(|it| it.view))
    }

    async fn token_records(&self) -> Result<Vec<TokenRecord>, AdminError> {
        let records = self.cluster.records::<TokenRecord>(TABLE, &[]).await?;
        Ok(records.into_iter().map(|(_, record)| record).collect())
    }

    /// The valid token whose secret has this hash.
    pub(in crate::admin) async fn authenticate(
        &self,
        hash: Sha256Hash,
    ) -> Result<TokenView, AdminError> {
        let Some(view) = self.token_with(hash).await? else {
            return Err(unauthenticated(
                "the token is unknown or was revoked".into(),
            ));
        };
        if let Some(expires) = view
            .expires
            .filter(|time| *time <= self.env.cluster_time().estimate)
        {
            return Err(unauthenticated(format!("the token expired at {expires}")));
        }
        if let Role::Tenant(tenant) = view.role
            && self.lookup.tenant_by_id(tenant).await?.is_none()
        {
            return Err(unauthenticated("the token's tenant was deleted".into()));
        }
        let is_suspended = (self.cluster).is_suspended(IssuedKind::Token, &view.name, view.created);
        if is_suspended.await? {
            return Err(unauthenticated(format!(
                "the token is suspended, because a recovery may have undone its revocation: get a \
                 new one, or have an admin run `hedgerow recover confirm token {}`",
                view.name
            )));
        }
        check_extensions(&view.extensions)?;
        Ok(view)
    }

    /// The tokens that count, and the records of those that are revoked or have lost their tenant.
    async fn live_and_dead(&self) -> Result<(Vec<TokenRecord>, Vec<TokenRecord>), AdminError> {
        // The tokens first: the tenant of each was created before it, so it is in the later list.
        let records = self.token_records().await?;
        let mut tenants = BTreeSet::new();
        if records.iter().any(|record| record.view.tenant.is_some()) {
            tenants.extend(
                self.lookup
                    .tenants()
                    .await?
                    .iter()
                    .map(|one| one.record.tenant),
            );
        }
        let is_live = |one: &TokenRecord| one.hash != REVOKED && !is_orphan(&one.view, &tenants);
        Ok(records.into_iter().partition(is_live))
    }

    pub(in crate::admin) async fn list_tokens(&self) -> Result<Vec<TokenView>, AdminError> {
        let (live, _) = self.live_and_dead().await?;
        let suspended = self.cluster.suspended(&[IssuedKind::Token]).await?;
        let mark = |TokenRecord { mut view, .. }| {
            let is_suspended = suspended.contains(IssuedKind::Token, &view.name, view.created);
            view.extensions.set_suspended(is_suspended);
            view
        };
        Ok(live.into_iter().map(mark).collect())
    }

    pub(in crate::admin) async fn list_tokens_with_uses(
        &self,
    ) -> Result<Vec<TokenView>, AdminError> {
        let (mut tokens, uses) = (
            self.list_tokens().await?,
            self.lookup.last_uses(TABLE).await?,
        );
        for token in &mut tokens {
            // An earlier use was that of a former token of this name.
            if let Some(used) = uses.get(&token.name).filter(|used| **used >= token.created) {
                token.extensions.set_last_used(*used);
            }
        }
        Ok(tokens)
    }

    async fn granted(&self, grant: TokenGrant) -> Result<(Role, Option<String>), AdminError> {
        Ok(match grant {
            TokenGrant::Admin => (Role::Admin, None),
            TokenGrant::Operator => (Role::Operator, None),
            TokenGrant::Viewer => (Role::Viewer, None),
            TokenGrant::Tenant(name) => {
                let tenant = self.lookup.tenant_named(&name).await?.record.tenant;
                (Role::Tenant(tenant), Some(name))
            }
        })
    }

    pub(in crate::admin) async fn create_token(
        &self,
        principal: &Principal,
        request: CreateToken,
    ) -> Result<TokenView, AdminError> {
        check_extensions(&request.extensions)?;
        check_token_name(&request.name).map_err(AdminError::invalid)?;
        let created = self.env.cluster_time().estimate;
        let expires = expiry(created, request.lifetime_seconds)?;
        let (role, tenant) = self.granted(request.grant).await?;
        self.prune_bearer_tokens(&request.name).await?;
        let view = TokenView {
            name: request.name,
            id: request.id,
            role,
            tenant,
            created_by: principal.name.clone(),
            created,
            expires,
            extensions: Extensions::default(),
        };
        let (name, hash) = (&view.name, request.hash);
        let change = |present: Option<TokenRecord>| match present {
            Some(present) if present.view.id == view.id && present.hash == hash => {
                Ok(Some(present))
            }
            Some(present) if present.view.id == view.id => Err(AdminError::Unknown(format!(
                "the token {name:?} was created, and has been revoked since"
            ))),
            Some(present) if present.hash != REVOKED && !request.replace => {
                Err(AdminError::Refused(
                    RefusalKind::EXISTS,
                    format!("there is a token {name:?} already: revoke it, or choose another name"),
                ))
            }
            _ => {
                let view = view.clone();
                Ok(Some(TokenRecord { hash, view }))
            }
        };
        let stored = self
            .cluster
            .update_record(TABLE, name.as_bytes(), change)
            .await?;
        Ok(stored.expect("the change returns a record").view)
    }

    /// Deletes old tombstones and the tokens of deleted tenants, and checks the limit. Concurrent
    /// creations may exceed it by a few.
    async fn prune_bearer_tokens(&self, name: &str) -> Result<(), AdminError> {
        let (live, dead) = self.live_and_dead().await?;
        let (mut tombstones, orphans): (Vec<_>, Vec<_>) =
            dead.into_iter().partition(|record| record.hash == REVOKED);
        tombstones.sort_by_key(|record| record.view.expires);
        tombstones.truncate(tombstones.len().saturating_sub(TOMBSTONES_MAX));
        for seen in tombstones.iter().chain(&orphans) {
            let delete = |present: Option<TokenRecord>| Ok(present.filter(|one| one != seen));
            self.cluster
                .update_record(TABLE, seen.view.name.as_bytes(), delete)
                .await?;
        }
        if live.len() >= TOKENS_MAX && live.iter().all(|record| record.view.name != name) {
            let text = format!("a cluster has at most {TOKENS_MAX} tokens: revoke some");
            return Err(AdminError::Refused(RefusalKind::QUOTA_EXCEEDED, text));
        }
        Ok(())
    }

    /// Leaves a later token of the same name alone.
    pub(in crate::admin) async fn revoke_token(
        &self,
        name: &str,
        id: u64,
    ) -> Result<(), AdminError> {
        check_token_name(name).map_err(AdminError::invalid)?;
        let now = self.env.wall();
        let change = |mut present: Option<TokenRecord>| {
            if let Some(record) = &mut present
                && record.view.id == id
                && record.hash != REVOKED
            {
                (record.hash, record.view.expires) = (REVOKED, Some(now));
            }
            Ok(present)
        };
        self.cluster
            .update_record(TABLE, name.as_bytes(), change)
            .await?;
        Ok(())
    }
}
