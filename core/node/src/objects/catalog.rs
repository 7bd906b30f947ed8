//! [`Catalog`]: the names of buckets, access keys, destinations, accounts and classes, as the root
//! has them.

use std::sync::{Arc, Weak};
use std::time::Duration;

use hedgerow_env::{Env, TenantId, WallTime};
use hedgerow_namespace::Account;
use hedgerow_net::GroupClient;
use hedgerow_protocol::{
    AccessKeyRecord, AccessKeyView, AdminReply, AdminRequest, BUCKET_PAGE_MAX, BucketEntry,
    BucketPage, BucketQuery, BucketReply, BucketRequest, ClassRecord, DestinationRecord,
    DestinationView, NewBucket, ObjectError, Principal, RECORD_VALUE_BYTES_MAX, RecordChange,
    RecordTable, RefusalKind, RootAnswer, RootCommand, RootOutcome, RootQuery, TenancyAnswer,
    TenancyQuery, TenantRecord, check_bucket_name, check_label, encode, is_access_key_id,
};

use super::cache::Cache;
use super::container_names::ContainerNames;
use super::{Parts, RETRY_TIMEOUT, ROOT_TIMEOUT, root_unavailable, unavailable};
use crate::control::{AdminError, ControlPlane, ControlSlot};

/// Pause between looks at a node that is starting, and between attempts to create a bucket.
const PAUSE: Duration = Duration::from_millis(200);

pub(super) struct Catalog {
    env: Env,
    groups: GroupClient,
    /// Weak, since the administrative service uses objects in turn.
    control: Weak<dyn ControlSlot>,
    buckets: Cache<BucketEntry>,
    containers: ContainerNames,
    keys: Cache<AccessKeyRecord>,
    destinations: Cache<DestinationRecord>,
}

/// Asks the root about buckets.
pub(crate) async fn ask_buckets(
    groups: &GroupClient,
    query: BucketQuery,
) -> Result<BucketPage, ObjectError> {
    let answer = groups.root_query(RootQuery::Buckets(query), ROOT_TIMEOUT);
    match answer.await.map_err(|error| root_unavailable(&error))? {
        RootAnswer::Buckets(page) => Ok(page),
        _ => Err(unavailable("the root did not list the buckets")),
    }
}

fn refused(kind: RefusalKind, message: String) -> ObjectError {
    match kind.general() {
        RefusalKind::EXISTS => ObjectError::NameTaken,
        RefusalKind::QUOTA_EXCEEDED => ObjectError::QuotaExceeded(message),
        RefusalKind::CHANGED => ObjectError::Conflict,
        RefusalKind::FORBIDDEN | RefusalKind::UNAUTHENTICATED | RefusalKind::PROTECTED => {
            ObjectError::Denied(message)
        }
        _ => ObjectError::Invalid(message),
    }
}

fn failed(error: AdminError) -> ObjectError {
    match error {
        AdminError::Refused(kind, message) => refused(kind, message),
        AdminError::TryAgain(reason) => ObjectError::Unavailable(reason),
        AdminError::Unknown(reason) => ObjectError::Unknown(reason),
    }
}

impl Catalog {
    pub(super) fn new(parts: &Parts<'_>) -> Self {
        Self {
            env: parts.env.clone(),
            groups: parts.groups.clone(),
            control: Weak::clone(&parts.control),
            buckets: Cache::new(parts.env.clone()),
            containers: ContainerNames::new(parts.env.clone(), parts.groups.clone()),
            keys: Cache::new(parts.env.clone()),
            destinations: Cache::new(parts.env.clone()),
        }
    }

    /// `None` until the node serves.
    pub(super) fn present_control(&self) -> Option<Arc<dyn ControlPlane>> {
        self.control.upgrade()?.control()
    }

    /// Waits until the node serves.
    pub(super) async fn control(&self) -> Result<Arc<dyn ControlPlane>, ObjectError> {
        let give_up = self.env.now() + RETRY_TIMEOUT;
        loop {
            let state = self.control.upgrade();
            let state = state.ok_or_else(|| unavailable("the node has stopped"))?;
            if let Some(control) = state.control() {
                return Ok(control);
            }
            if self.env.now() >= give_up {
                let reason = state.waits_for().unwrap_or_default();
                return Err(unavailable(format!("the node is starting: {reason}")));
            }
            self.env.sleep(PAUSE).await;
        }
    }

    pub(super) async fn find(
        &self,
        name: &str,
        fresh: bool,
    ) -> Result<Arc<BucketEntry>, ObjectError> {
        check_bucket_name(name).map_err(|_| ObjectError::NoSuchBucket)?;
        let ask = async {
            self.control().await?;
            let page = ask_buckets(&self.groups, BucketQuery::Named(name.to_owned()));
            Ok(Box::pin(page).await?.buckets.pop())
        };
        let found = match fresh {
            true => self.buckets.renew(name, ask).await?,
            false => self.buckets.get(name, ask).await?,
        };
        found.ok_or(ObjectError::NoSuchBucket)
    }

    pub(super) async fn buckets(&self, tenant: TenantId) -> Result<Vec<BucketEntry>, ObjectError> {
        self.control().await?;
        let (mut all, mut next) = (Vec::new(), Some(String::new()));
        while let Some(after) = next {
            let query = BucketQuery::Page {
                tenant: Some(tenant),
                after,
                limit: BUCKET_PAGE_MAX,
            };
            let page = ask_buckets(&self.groups, query).await?;
            all.extend(page.buckets);
            next = page.next;
        }
        Ok(all)
    }

    pub(super) async fn bucket_page(
        &self,
        tenant: TenantId,
        (after, limit): (String, u32),
    ) -> Result<(Vec<BucketEntry>, bool), ObjectError> {
        self.control().await?;
        let tenant = Some(tenant);
        let page = ask_buckets(
            &self.groups,
            BucketQuery::Page {
                tenant,
                after,
                limit,
            },
        )
        .await?;
        Ok((page.buckets, page.next.is_some()))
    }

    pub(super) async fn container_bucket(
        &self,
        tenant: TenantId,
        container: String,
    ) -> Result<Option<String>, ObjectError> {
        self.control().await?;
        self.containers.bucket_of(tenant, container).await
    }

    /// Repeats the request until it is decided, which its nonce makes harmless.
    pub(super) async fn create(
        &self,
        principal: Principal,
        bucket: NewBucket,
    ) -> Result<BucketEntry, ObjectError> {
        let (control, name) = (self.control().await?, bucket.name.clone());
        let request = AdminRequest::Buckets(BucketRequest::Create(Box::new(bucket)));
        let (request, give_up) = (request.with_error_codes(), self.env.now() + RETRY_TIMEOUT);
        let mut is_in_doubt = false;
        loop {
            let asking = Arc::clone(&control).reply(principal.clone(), request.clone());
            let reason = match self.env.to_the_end("admin-request", asking).await {
                AdminReply::Buckets(ref reply) if let BucketReply::Bucket(entry) = &**reply => {
                    self.buckets.forget(&name);
                    return Ok(BucketEntry::clone(entry));
                }
                AdminReply::RefusedWithCode { kind, message } => {
                    return Err(refused(kind, message));
                }
                AdminReply::TryAgain(reason) => reason,
                AdminReply::Unknown(reason) => {
                    is_in_doubt = true;
                    reason
                }
                _ => return Err(ObjectError::Unknown("unexpected answer".into())),
            };
            if self.env.now() >= give_up {
                return Err(match is_in_doubt {
                    true => ObjectError::Unknown(reason),
                    false => ObjectError::Unavailable(reason),
                });
            }
            self.env.sleep(PAUSE).await;
        }
    }

    pub(super) async fn access_key(
        &self,
        id: &str,
    ) -> Result<Option<Arc<AccessKeyRecord>>, ObjectError> {
        if !is_access_key_id(id) {
            return Ok(None);
        }
        let ask = async {
            let control = self.control().await?;
            control.access_key(id).await.map_err(failed)
        };
        self.keys.get(id, ask).await
    }

    pub(super) async fn access_keys(&self) -> Result<Vec<AccessKeyView>, ObjectError> {
        self.control().await?.access_keys().await.map_err(failed)
    }

    /// A destination, with its secrets. One that was changed is used as it was for a second at most.
    pub(super) async fn destination(
        &self,
        name: &str,
    ) -> Result<Option<Arc<DestinationRecord>>, ObjectError> {
        let ask = async {
            let control = self.control().await?;
            control.destination(name).await.map_err(failed)
        };
        self.destinations.get(name, ask).await
    }

    /// A destination as it is now, without its secrets.
    pub(super) async fn destination_view(
        &self,
        name: &str,
    ) -> Result<Option<DestinationView>, ObjectError> {
        let control = self.control().await?;
        let record = control.stored_destination(name).await.map_err(failed)?;
        Ok(record.map(|record| record.view))
    }

    async fn tenant(&self, name: String) -> Result<Option<TenantRecord>, ObjectError> {
        if check_label("tenant", &name, "").is_err() {
            return Ok(None);
        }
        let query = RootQuery::Tenancy(TenancyQuery::TenantByName(name));
        match self.groups.root_query(query, ROOT_TIMEOUT).await {
            Ok(RootAnswer::Tenancy(TenancyAnswer::Tenants { mut tenants, .. })) => {
                Ok(tenants.pop().map(|report| report.record))
            }
            Ok(_) => Ok(None),
            Err(error) => Err(root_unavailable(&error)),
        }
    }

    pub(super) async fn account(
        &self,
        tenant: Option<String>,
    ) -> Result<Option<Account>, ObjectError> {
        let control = self.control().await?;
        let owner = match tenant {
            Some(name) => self.tenant(name).await?,
            None => Some(TenantRecord::default()),
        };
        let Some(owner) = owner else {
            return Ok(None);
        };
        let (record, revision) = control.account(owner.tenant).await.map_err(failed)?;
        Ok(Some(Account {
            tenant: owner.tenant,
            quota_bytes: owner.quota_bytes,
            is_suspended: owner.terms().is_suspended,
            record: record.unwrap_or_default(),
            revision,
        }))
    }

    pub(super) async fn set_account(&self, mut account: Account) -> Result<(), ObjectError> {
        let control = self.control().await?;
        (control.wrap_account(&mut account.record).await).map_err(failed)?;
        let value = encode(&account.record).to_vec();
        if value.len() > RECORD_VALUE_BYTES_MAX {
            let text = format!("an account's metadata has at most {RECORD_VALUE_BYTES_MAX} bytes");
            return Err(ObjectError::Invalid(text));
        }
        let command = RootCommand::ChangeRecord(RecordChange {
            table: RecordTable::ACCOUNTS,
            key: account.tenant.0.to_be_bytes().to_vec(),
            seen: account.revision,
            nonce: self.env.random("record-nonce").bits(),
            value: Some(value),
        });
        match control.command(command).await.map_err(failed)? {
            RootOutcome::Refused(refusal) => Err(failed(refusal.into())),
            _ => Ok(()),
        }
    }

    pub(super) async fn container_key_suspension(&self) -> Result<Option<WallTime>, ObjectError> {
        let control = self.control().await?;
        control.container_key_suspension().await.map_err(failed)
    }

    pub(super) async fn classes(&self) -> Result<Vec<ClassRecord>, ObjectError> {
        let mut classes = self.control().await?.classes().await.map_err(failed)?;
        classes.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(classes)
    }
}
