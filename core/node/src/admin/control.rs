//! Implements [`ControlPlane`] by delegating to the inherent methods of [`AdminService`].

use std::sync::Arc;

use hedgerow_env::{BoxFuture, TenantId, VirtualDiskId};
use hedgerow_protocol::{
    AccessKeyRecord, AccessKeyView, AccountRecord, AdminReply, AdminRequest, BucketPage,
    BucketQuery, ClassRecord, DestinationRecord, HealthReport, Principal, RecordTable, RootCommand,
    RootOutcome, SavingsReport, ShareQuery, ShareStatus,
};

use super::AdminService;
use crate::control::{ControlPlane, Pending};

impl ControlPlane for AdminService {
    fn cached_level(&self) -> u16 {
        self.groups.directory().view().state.feature_level
    }

    fn reply(
        self: Arc<Self>,
        principal: Principal,
        request: AdminRequest,
    ) -> BoxFuture<'static, AdminReply> {
        Box::pin(async move { Self::reply(&self, &principal, request).await })
    }

    fn command(&self, command: RootCommand) -> Pending<'_, RootOutcome> {
        Self::command(self, command)
    }

    fn check_level(&self, needed: u16) -> Pending<'_, ()> {
        Self::check_level(self, needed)
    }

    fn access_key<'a>(&'a self, id: &'a str) -> Pending<'a, Option<AccessKeyRecord>> {
        Box::pin(Self::access_key(self, id))
    }

    fn access_keys(&self) -> Pending<'_, Vec<AccessKeyView>> {
        Box::pin(Self::access_keys(self))
    }

    fn destination<'a>(&'a self, name: &'a str) -> Pending<'a, Option<DestinationRecord>> {
        Box::pin(Self::destination(self, name))
    }

    fn stored_destination<'a>(&'a self, name: &'a str) -> Pending<'a, Option<DestinationRecord>> {
        Box::pin(Self::stored_destination(self, name))
    }

    fn account(&self, tenant: TenantId) -> Pending<'_, (Option<AccountRecord>, u64)> {
        Box::pin(async move {
            let key = tenant.0.to_be_bytes();
            let found = self.record::<AccountRecord>(RecordTable::ACCOUNTS, &key);
            let (mut record, revision) = found.await?;
            if let Some(record) = &mut record {
                // Most requests need no temp URL key, and one that is lost must be replaceable.
                self.unwrap_secrets(record).await.ok();
            }
            Ok((record, revision))
        })
    }

    fn wrap_account<'a>(&'a self, record: &'a mut AccountRecord) -> Pending<'a, ()> {
        Box::pin(self.wrap_secrets(record))
    }

    fn secret_keys(&self) -> &hedgerow_proxy::SecretKeys {
        &self.secret_keys
    }

    fn classes(&self) -> Pending<'_, Vec<ClassRecord>> {
        Box::pin(Self::classes(self))
    }

    fn buckets(&self, query: BucketQuery) -> Pending<'_, BucketPage> {
        Box::pin(self.ask_buckets(query))
    }

    fn shares(&self, query: ShareQuery) -> Pending<'_, Vec<ShareStatus>> {
        Box::pin(self.ask_shares(query))
    }

    fn visit_share<'a>(
        &'a self,
        disk: VirtualDiskId,
        name: &'a str,
    ) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(Self::visit_share(self, disk, name))
    }

    fn health(&self) -> Pending<'_, HealthReport> {
        Self::health(self)
    }

    fn savings(self: Arc<Self>) -> BoxFuture<'static, SavingsReport> {
        Box::pin(async move { self.cluster_savings().await })
    }
}
