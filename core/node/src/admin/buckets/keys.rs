//! Access keys: their records, by id.
//!
//! Invariants: a key whose tenant is deleted counts as deleted; a delayed creation does not undo a
//! deletion; of two creations under one name at most one succeeds; no reply or error has a secret.

use hedgerow_env::TenantId;
use hedgerow_iam::checked_limits;
use hedgerow_protocol::{
    ACCESS_KEYS_MAX, ACCESS_SECRET_BYTES, AccessKeyRecord, AccessKeyView, BucketReply, DiskEdit,
    Extensions, IssuedKind, KeyLimits, NewAccessKey, Principal, RecordChange, RefusalKind,
    RootCommand, RootOutcome, TAG_GRANTED_BY_ID, TAG_IMPORTED_ID, TAG_KEY_LIMITS,
    TAG_TENANT_GRANTED_BY_ID, TENANT_ACCESS_KEYS_MAX, check_access_key_name, check_imported_key,
    encode, is_access_key_id,
};

use super::Buckets;
use crate::admin::cluster::{check_extensions, unexpected};
use crate::admin::lookup::ACCESS_KEYS;
use crate::control::AdminError;

/// Keys of deleted tenants that one creation removes, so that it stays quick.
const PRUNED_MAX: usize = 16;
/// Most bytes of the limits of all keys, so that one answer lists them all.
const ALL_LIMITS_BYTES_MAX: usize = 8 << 20;

fn check_fields(fields: &Extensions) -> Result<(), AdminError> {
    let checked = fields.check(&[TAG_KEY_LIMITS, TAG_IMPORTED_ID]);
    checked.map_err(|error| AdminError::Refused(RefusalKind::NEEDS_UPGRADE, error.to_string()))
}

/// Returns its limits as they are to be stored.
fn check(new: &NewAccessKey) -> Result<KeyLimits, AdminError> {
    // A policy may exceed the size of a field until its white space is removed.
    let mut others = new.extensions.clone();
    others.remove(TAG_KEY_LIMITS);
    check_access_key_name(&new.name).map_err(AdminError::invalid)?;
    let is_plain = new.secret.bytes().all(|byte| byte.is_ascii_alphanumeric());
    if new.is_imported() {
        check_imported_key(&new.id(), &new.secret).map_err(AdminError::invalid)?;
    } else if new.secret.len() != ACCESS_SECRET_BYTES || !is_plain {
        return Err(AdminError::invalid(format!(
            "an access key's secret has {ACCESS_SECRET_BYTES} letters and digits"
        )));
    }
    check_fields(&others)?;
    let limits = (new.limits()).map_err(|error| AdminError::invalid(error.to_string()))?;
    check_extensions(&limits.extensions)?;
    // By itself first, so that the error says which of the limits is wrong.
    let mut only_policy = KeyLimits::default();
    only_policy.policy.clone_from(&limits.policy);
    checked_limits(only_policy).map_err(AdminError::wrong_policy)?;
    checked_limits(limits).map_err(|error| AdminError::invalid(error.to_string()))
}

fn name_taken(name: &str) -> AdminError {
    let text =
        format!("there is an access key {name:?} already: delete it, or choose another name");
    AdminError::Refused(RefusalKind::EXISTS, text)
}

fn is_namesake(one: &AccessKeyView, other: &AccessKeyView) -> bool {
    one.id != other.id && (one.tenant, &one.name) == (other.tenant, &other.name)
}

/// Concurrent creations may exceed the limits by a few.
fn check_room(live: &[AccessKeyView], new: &AccessKeyView) -> Result<(), AdminError> {
    let limits_bytes =
        |key: &AccessKeyView| key.extensions.get(TAG_KEY_LIMITS).map_or(0, <[u8]>::len);
    let (tenant, all_limits_bytes) = (new.tenant, live.iter().map(limits_bytes).sum::<usize>());
    let own = live.iter().filter(|key| key.tenant == tenant).count();
    let text = if live.len() >= ACCESS_KEYS_MAX {
        format!("a cluster has at most {ACCESS_KEYS_MAX} access keys: delete some")
    } else if tenant != TenantId(0) && own >= TENANT_ACCESS_KEYS_MAX {
        format!("a tenant has at most {TENANT_ACCESS_KEYS_MAX} access keys: delete some")
    } else if limits_bytes(new) > 0 && all_limits_bytes >= ALL_LIMITS_BYTES_MAX {
        format!("the policies of all keys have at most {ALL_LIMITS_BYTES_MAX} bytes: delete some")
    } else {
        return Ok(());
    };
    Err(AdminError::Refused(RefusalKind::QUOTA_EXCEEDED, text))
}

impl Buckets {
    /// The key with this id and its clear secret, unless it or its tenant was deleted. It is marked
    /// if it or its tenant is suspended. Linearizable.
    pub(in crate::admin) async fn access_key(
        &self,
        id: &str,
    ) -> Result<Option<AccessKeyRecord>, AdminError> {
        let Some((mut record, is_tenant_suspended)) = self.stored_key(id).await? else {
            return Ok(None);
        };
        if is_tenant_suspended {
            record.view.set_tenant_suspended();
        }
        let is_suspended =
            (self.cluster).is_suspended(IssuedKind::AccessKey, id, record.view.created);
        record.view.extensions.set_suspended(is_suspended.await?);
        // The client is not authenticated yet, so it is not told where the key service is.
        let text = "the key service (KMS) is needed to verify this access key, and is unavailable";
        let unwrapped = self.secrets.unwrap_secrets(&mut record).await;
        unwrapped.map_err(|_| AdminError::TryAgain(text.into()))?;
        Ok(Some(record))
    }

    /// Also returns whether its tenant is suspended.
    async fn stored_key(&self, id: &str) -> Result<Option<(AccessKeyRecord, bool)>, AdminError> {
        if !is_access_key_id(id) {
            return Ok(None);
        }
        let (Some(record), _) = self
            .cluster
            .record::<AccessKeyRecord>(ACCESS_KEYS, id.as_bytes())
            .await?
        else {
            return Ok(None);
        };
        check_fields(&record.view.extensions)?;
        if record.view.tenant == TenantId(0) {
            return Ok(Some((record, false)));
        }
        let owner = self.lookup.tenant_by_id(record.view.tenant).await?;
        Ok(owner.map(|owner| (record, owner.record.terms().is_suspended)))
    }

    /// The fields that keep a new key of `tenant` from inheriting grants by name.
    async fn marks_of_new_key(&self, tenant: TenantId) -> Result<Extensions, AdminError> {
        let mut marks = Extensions::default();
        marks.set(TAG_GRANTED_BY_ID, Vec::new());
        let owner = self.lookup.tenant_by_id(tenant).await?;
        if owner.is_some_and(|owner| owner.record.is_granted_by_id()) {
            marks.set(TAG_TENANT_GRANTED_BY_ID, Vec::new());
        }
        Ok(marks)
    }

    pub(super) async fn list_keys(
        &self,
        owner: Option<TenantId>,
    ) -> Result<BucketReply, AdminError> {
        let (_, revision) = self
            .cluster
            .record::<AccessKeyRecord>(ACCESS_KEYS, &[])
            .await?;
        let mut keys = self.lookup.list_access_keys().await?;
        keys.retain(|key| owner.is_none_or(|owner| owner == key.tenant));
        let uses = self.lookup.last_uses(ACCESS_KEYS).await?;
        for key in &mut keys {
            if let Some(used) = uses.get(&key.id) {
                key.extensions.set_last_used(*used);
            }
        }
        keys.sort_by(|a, b| (&a.tenant_name, &a.name).cmp(&(&b.tenant_name, &b.name)));
        Ok(BucketReply::Keys { keys, revision })
    }

    pub(super) async fn create_key(
        &self,
        principal: &Principal,
        new: NewAccessKey,
    ) -> Result<BucketReply, AdminError> {
        let limits = check(&new)?;
        let mut view = self.plan_key(principal, &new).await?;
        view.set_limits(&limits);
        let (live, orphans) = self.lookup.live_and_orphaned_keys().await?;
        let is_taken = |live: &[AccessKeyView]| live.iter().any(|key| is_namesake(key, &view));
        match live.iter().find(|key| key.id == view.id) {
            Some(made) => {
                self.check_repeated(made, &view, &new).await?;
                if !(new.replace && is_taken(&live)) {
                    return Ok(BucketReply::Key(Box::new(made.clone())));
                }
            }
            None if is_taken(&live) && !new.replace => return Err(name_taken(&view.name)),
            None => {
                let now = self.env.cluster_time().estimate;
                if let Some(expires) = limits.expires.filter(|expires| *expires <= now) {
                    let text = format!("the key would expire at {expires}, which has passed");
                    return Err(AdminError::invalid(text));
                }
                check_room(&live, &view)?;
                if let Some(orphan) = orphans.iter().find(|orphan| orphan.id == view.id) {
                    self.remove_key(orphan).await?;
                }
                self.store_key(&view, &new).await?;
            }
        }
        let settled = self.settle_key_name(&view, new.replace).await;
        if !settled.map_err(|error| AdminError::Unknown(error.text().into()))? {
            // The other may have withdrawn too, so the requester begins again.
            let text = "another access key of this name was created at the same time";
            return Err(AdminError::Refused(RefusalKind::CHANGED, text.into()));
        }
        let others = orphans.iter().filter(|orphan| orphan.id != view.id);
        for orphan in others.take(PRUNED_MAX) {
            if self.remove_key(orphan).await.is_err() {
                break;
            }
        }
        Ok(BucketReply::Key(Box::new(view)))
    }

    /// Refuses unless the key that was `made` with this id is the `wanted` one. An import must not
    /// report success while another secret or wider limits stay in force.
    async fn check_repeated(
        &self,
        made: &AccessKeyView,
        wanted: &AccessKeyView,
        new: &NewAccessKey,
    ) -> Result<(), AdminError> {
        let is_namesake = (made.tenant, &made.name) == (wanted.tenant, &wanted.name);
        if !new.is_imported() && !is_namesake {
            return Err(AdminError::invalid("another access key has this secret"));
        }
        let mut is_same = is_namesake && made.limits() == wanted.limits();
        if is_same && new.is_imported() {
            let stored = self.access_key(&made.id).await?;
            is_same = (made.read_only, &made.class) == (wanted.read_only, &wanted.class)
                && stored.is_some_and(|stored| stored.secret == new.secret);
        }
        let text = || {
            format!(
                "the access key {:?} has the id {} already, with another name, secret or settings: \
                 delete it first",
                made.name, made.id
            )
        };
        (is_same.then_some(())).ok_or_else(|| AdminError::Refused(RefusalKind::EXISTS, text()))
    }

    async fn plan_key(
        &self,
        principal: &Principal,
        new: &NewAccessKey,
    ) -> Result<AccessKeyView, AdminError> {
        let owner = principal.tenant();
        let edit = DiskEdit {
            tenant: new.tenant.clone().map(Some).into(),
            class: new.class.clone().map(Some).into(),
            ..DiskEdit::default()
        };
        let tenant = match self
            .lookup
            .tenant_of(&edit, owner.unwrap_or_default(), owner)
            .await
        {
            Err(AdminError::Refused(kind @ RefusalKind::FORBIDDEN, _)) => {
                let text = "a tenant can only create access keys of its own";
                return Err(AdminError::Refused(kind, text.into()));
            }
            other => other?,
        };
        let tenant_name = match owner {
            Some(own) => self
                .lookup
                .tenant_by_id(own)
                .await?
                .map(|own| own.record.name),
            None => new.tenant.clone(),
        };
        if let Some(class) = &new.class {
            self.lookup.confinement(owner).await?.check_class(class)?;
        }
        Ok(AccessKeyView {
            id: new.id(),
            name: new.name.clone(),
            tenant,
            tenant_name,
            class: self.lookup.class_of(&edit).await?.map(|class| class.name),
            read_only: new.read_only,
            created: self.env.cluster_time().estimate,
            created_by: principal.name.clone(),
            extensions: self.marks_of_new_key(tenant).await?,
        })
    }

    async fn store_key(&self, view: &AccessKeyView, new: &NewAccessKey) -> Result<(), AdminError> {
        let mut record = AccessKeyRecord {
            secret: new.secret.clone(),
            view: view.clone(),
        };
        self.secrets.wrap_given(&mut record).await?;
        let command = RootCommand::ChangeRecord(RecordChange {
            table: ACCESS_KEYS,
            key: view.id.clone().into_bytes(),
            seen: new.seen,
            nonce: self.env.random("record-nonce").bits(),
            value: Some(encode(&record).to_vec()),
        });
        match self.cluster.command(command).await? {
            RootOutcome::Done => Ok(()),
            RootOutcome::Refused(refusal) => Err(refusal.into()),
            other => Err(unexpected(&other)),
        }
    }

    /// Records are stored by id, so a name is checked again once the key is stored. Removes the
    /// other keys of its name if it is to `replace` them, and else itself if there are any.
    /// Returns whether it stays.
    async fn settle_key_name(
        &self,
        own: &AccessKeyView,
        replace: bool,
    ) -> Result<bool, AdminError> {
        let (mut others, _) = self.lookup.live_and_orphaned_keys().await?;
        others.retain(|key| is_namesake(key, own));
        if !replace && !others.is_empty() {
            self.remove_key(own).await?;
            return Ok(false);
        }
        for other in others {
            self.remove_key(&other).await?;
        }
        Ok(true)
    }

    /// Leaves a key alone that has been imported with the same id since `seen` was read.
    async fn remove_key(&self, seen: &AccessKeyView) -> Result<(), AdminError> {
        let remove = |present: Option<AccessKeyRecord>| Ok(present.filter(|it| it.view != *seen));
        self.cluster
            .update_record(ACCESS_KEYS, seen.id.as_bytes(), remove)
            .await
            .map(drop)
    }

    pub(super) async fn delete_key(
        &self,
        owner: Option<TenantId>,
        id: &str,
        name: &str,
    ) -> Result<BucketReply, AdminError> {
        let Some((AccessKeyRecord { view, .. }, _)) = self.stored_key(id).await? else {
            return Ok(BucketReply::Done);
        };
        // The audit log records the name, so it must be that of the key which is deleted.
        if view.name != name || owner.is_some_and(|owner| owner != view.tenant) {
            let text = format!(
                "there is no access key {name:?} (CLI: `hedgerow key list` shows \
                 them)"
            );
            return Err(AdminError::Refused(RefusalKind::NOT_FOUND, text));
        }
        self.remove_key(&view).await?;
        Ok(BucketReply::Done)
    }
}
