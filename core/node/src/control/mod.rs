//! [`ControlPlane`]: the cluster-wide operations that `objects`, `shares` and `metrics` need.
//!
//! The admin service implements them, and itself uses objects. This interface keeps the imports
//! one-way: those modules depend on it, and never on `admin`. [`MirrorControl`] does the same
//! for `mirroring`.

mod boxed;
mod error;
mod mirrors;

use std::sync::Arc;
use std::time::Duration;

use hedgerow_env::{BoxFuture, TenantId, VirtualDiskId, WallTime};
use hedgerow_pages::GroupReplica;
use hedgerow_protocol::{
    AccessKeyRecord, AccessKeyView, AccountRecord, AdminReply, AdminRequest, BucketPage,
    BucketQuery, ClassRecord, DestinationRecord, HealthReport, Principal, RootCommand, RootOutcome,
    SavingsReport, ShareQuery, ShareStatus, UsagePage, UsageQuery,
};

pub(crate) use self::boxed::{boxed, match_boxed};
pub(crate) use self::error::{AdminError, unexpected_answer};
pub(crate) use self::mirrors::MirrorControl;

/// A node that does not report its counters or exports in time is left out, and is named.
pub(crate) const HEALTH_TIMEOUT: Duration = Duration::from_millis(500);

/// Finds this node's root replica, if it has one.
pub(crate) type RootReplica = Arc<dyn Fn() -> Option<Arc<dyn GroupReplica>> + Send + Sync>;

/// An operation of the control plane in progress.
pub(crate) type Pending<'a, T> = BoxFuture<'a, Result<T, AdminError>>;

/// Operations on the cluster, at a node that serves.
pub(crate) trait ControlPlane: Send + Sync {
    /// Answers `request` after the same role check and audit as an operator's.
    fn reply(
        self: Arc<Self>,
        principal: Principal,
        request: AdminRequest,
    ) -> BoxFuture<'static, AdminReply>;

    /// Proposes `command` to the root.
    fn command(&self, command: RootCommand) -> Pending<'_, RootOutcome>;

    /// `None` if the key or its tenant does not exist.
    fn access_key<'a>(&'a self, id: &'a str) -> Pending<'a, Option<AccessKeyRecord>>;

    /// Notes that a request was authenticated with the access key of this id.
    fn note_key_use(&self, id: &str);

    /// Records in the background that an S3 or Swift client has deleted or changed a bucket, with
    /// this operation and from this address.
    fn audit_bucket_change(
        &self,
        facts: hedgerow_protocol::RequestFacts,
        change: (&'static str, std::net::IpAddr),
    );

    /// The tenants that this node serves.
    fn tenants(&self) -> &hedgerow_proxy::Tenants;

    /// One page of what tenants have used.
    fn usage(&self, query: UsageQuery) -> Pending<'_, UsagePage>;

    /// The keys whose tenants exist.
    fn access_keys(&self) -> Pending<'_, Vec<AccessKeyView>>;

    /// The destination of this name, with its secrets in the clear.
    fn destination<'a>(&'a self, name: &'a str) -> Pending<'a, Option<DestinationRecord>>;

    /// The same with its secrets as they are stored, which needs no key service.
    fn stored_destination<'a>(&'a self, name: &'a str) -> Pending<'a, Option<DestinationRecord>>;

    /// A tenant's account record, and the revision to name in a change of it. A temp URL key that
    /// cannot be unwrapped stays wrapped.
    fn account(&self, tenant: TenantId) -> Pending<'_, (Option<AccountRecord>, u64)>;

    /// The time of the recovery that has suspended the containers' keys, until their confirmation.
    fn container_key_suspension(&self) -> Pending<'_, Option<WallTime>>;

    /// Wraps the temp URL keys of a record that is to be stored.
    fn wrap_account<'a>(&'a self, record: &'a mut AccountRecord) -> Pending<'a, ()>;

    /// The keys under which secrets are stored.
    fn secret_keys(&self) -> &hedgerow_proxy::SecretKeys;

    /// The built-in classes, then the cluster's own.
    fn classes(&self) -> Pending<'_, Vec<ClassRecord>>;

    /// Queries the root for buckets.
    fn buckets(&self, query: BucketQuery) -> Pending<'_, BucketPage>;

    /// Queries the root for shares.
    fn shares(&self, query: ShareQuery) -> Pending<'_, Vec<ShareStatus>>;

    /// Has a proxy attach the share, so that its holder settles it.
    fn visit_share<'a>(
        &'a self,
        disk: VirtualDiskId,
        name: &'a str,
    ) -> BoxFuture<'a, Result<(), String>>;

    /// Collects the status of every node and shard, which can take many seconds.
    fn health(&self) -> Pending<'_, HealthReport>;

    /// The last measurement of the cluster's space savings. Starts a new one if that is due.
    fn savings(self: Arc<Self>) -> BoxFuture<'static, SavingsReport>;
}

/// Holds the [`ControlPlane`] for the parts of a node that are created before it.
pub(crate) trait ControlSlot: Send + Sync {
    /// `None` until the node serves.
    fn control(&self) -> Option<Arc<dyn ControlPlane>>;

    /// What the node waits for, until it serves.
    fn waits_for(&self) -> Option<String>;
}
