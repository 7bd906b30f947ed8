//! Implements [`ControlPlane`] by delegating to the layers of [`AdminService`].

use std::net::IpAddr;
use std::sync::Arc;

use hedgerow_env::{BoxFuture, TenantId, VirtualDiskId, WallTime};
use hedgerow_protocol::{
    AccessKeyRecord, AccessKeyView, AccountRecord, AdminReply, AdminRequest, BucketPage,
    BucketQuery, ClassRecord, DestinationRecord, HealthReport, Principal, RecordTable,
    RequestFacts, Role, RootCommand, RootOutcome, SavingsReport, ShareQuery, ShareStatus,
    UsagePage, UsageQuery,
};

use super::AdminService;
use crate::control::{ControlPlane, Pending};

impl ControlPlane for AdminService {
    fn reply(
        self: Arc<Self>,
        principal: Principal,
        request: AdminRequest,
    ) -> BoxFuture<'static, AdminReply> {
        Box::pin(async move { Self::reply(&self, &principal, request).await })
    }

    fn command(&self, command: RootCommand) -> Pending<'_, RootOutcome> {
        self.cluster.command(command)
    }

    fn access_key<'a>(&'a self, id: &'a str) -> Pending<'a, Option<AccessKeyRecord>> {
        Box::pin(self.buckets.access_key(id))
    }

    fn note_key_use(&self, id: &str) {
        self.access.note_use(RecordTable::ACCESS_KEYS, id);
    }

    fn audit_bucket_change(
        &self,
        facts: RequestFacts,
        (operation, address): (&'static str, IpAddr),
    ) {
        let (access, buckets) = (Arc::clone(&self.access), Arc::clone(&self.buckets));
        self.env.spawn("audit-bucket", async move {
            let key = match &facts.key {
                Some(id) => buckets.access_key(id).await.ok().flatten(),
                None => None,
            };
            let (name, tenant) = match (key, &facts.key, &facts.user) {
                (Some(key), ..) => (format!("key:{}", key.view.name), key.view.tenant),
                (_, Some(id), _) => (format!("key:{id}"), facts.payer),
                (_, _, Some(user)) => (format!("keystone:{user}"), facts.payer),
                _ => ("anonymous".into(), facts.payer),
            };
            let role = match tenant {
                TenantId(0) => Role::Operator,
                tenant => Role::Tenant(tenant),
            };
            let source = address.to_string();
            let bucket = (facts.bucket.as_deref().unwrap_or_default(), facts.payer);
            (access.audit_bucket_change(&Principal { name, role, source }, bucket, operation))
                .await;
        });
    }

    fn tenants(&self) -> &hedgerow_proxy::Tenants {
        &self.tenants
    }

    fn usage(&self, query: UsageQuery) -> Pending<'_, UsagePage> {
        Box::pin(self.tenancy.usage(None, query))
    }

    fn access_keys(&self) -> Pending<'_, Vec<AccessKeyView>> {
        Box::pin(self.lookup.access_keys())
    }

    fn destination<'a>(&'a self, name: &'a str) -> Pending<'a, Option<DestinationRecord>> {
        Box::pin(self.buckets.destination(name))
    }

    fn stored_destination<'a>(&'a self, name: &'a str) -> Pending<'a, Option<DestinationRecord>> {
        Box::pin(self.buckets.stored_destination(name))
    }

    fn account(&self, tenant: TenantId) -> Pending<'_, (Option<AccountRecord>, u64)> {
        Box::pin(async move {
            let key = tenant.0.to_be_bytes();
            let found = self
                .cluster
                .record::<AccountRecord>(RecordTable::ACCOUNTS, &key);
            let (mut record, revision) = found.await?;
            if let Some(record) = &mut record {
                // Most requests need no temp URL key, and one that is lost must be replaceable.
                self.secrets.unwrap_secrets(record).await.ok();
            }
            Ok((record, revision))
        })
    }

    fn container_key_suspension(&self) -> Pending<'_, Option<WallTime>> {
        Box::pin(self.cluster.container_key_suspension())
    }

    fn wrap_account<'a>(&'a self, record: &'a mut AccountRecord) -> Pending<'a, ()> {
        Box::pin(self.secrets.wrap_secrets(record))
    }

    fn secret_keys(&self) -> &hedgerow_proxy::SecretKeys {
        self.secrets.secret_keys()
    }

    fn classes(&self) -> Pending<'_, Vec<ClassRecord>> {
        Box::pin(self.lookup.classes())
    }

    fn buckets(&self, query: BucketQuery) -> Pending<'_, BucketPage> {
        Box::pin(self.lookup.ask_buckets(query))
    }

    fn shares(&self, query: ShareQuery) -> Pending<'_, Vec<ShareStatus>> {
        Box::pin(self.lookup.ask_shares(query))
    }

    fn visit_share<'a>(
        &'a self,
        disk: VirtualDiskId,
        name: &'a str,
    ) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(self.holders.visit_share(disk, name))
    }

    fn health(&self) -> Pending<'_, HealthReport> {
        self.health.health()
    }

    fn savings(self: Arc<Self>) -> BoxFuture<'static, SavingsReport> {
        Box::pin(async move { self.surveyor.cluster_savings().await })
    }
}
