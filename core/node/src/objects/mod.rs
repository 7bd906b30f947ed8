//! Objects at a node: finding buckets, holding them, and passing requests on to their holders.
//!
//! `router` gets a request to its holder, `peers` and `endpoint` carry it between nodes.
//! `holder` attaches buckets, `holding` serves one during its life in [`crate::holding`],
//! `ledger` reports on it to the root, and `reservation` decides what it reserves.
//! `catalog` has the names, keys and accounts behind `cache`, and `visits` is the root leader's duty.
//! `container_names` finds Swift containers. `events` connects held buckets to their destinations.
//! `timing` tells a gateway where its request's time went at the holder.
//!
//! Invariants: a change is executed at most once; nothing runs until there is a bucket.
//! Does not: know rows or ranges (`hedgerow_namespace` does), or decide who may do what.

pub(crate) mod bucket_keys;
mod cache;
mod catalog;
mod container_names;
mod endpoint;
pub(crate) mod events;
mod front;
mod holder;
mod holding;
mod ledger;
mod peers;
mod reservation;
mod router;
mod timing;
mod visits;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::{BoxFuture, Env, NodeId, Secret, TenantId, VirtualDiskId, WallTime};
use hedgerow_namespace::{Account, ObjectService, ObjectStore};
use hedgerow_net::{GroupClient, GroupError, Rpc, ServiceId};
use hedgerow_protocol::{
    AccessKeyRecord, AccessKeyView, Amounts, BucketEntry, ClassRecord, DestinationView, IoKind,
    NewBucket, ObjectAction, ObjectEndpoint, ObjectError, ObjectReply, Principal, RequestTrace,
    SERVICE_OBJECTS,
};
use hedgerow_proxy::{Gate, GatewayMeter};

use self::catalog::Catalog;
#[cfg(test)]
pub(crate) use self::catalog::ask_buckets;
use self::events::{Destinations, Webhooks};
use self::holder::Holder;
pub(crate) use self::holding::{IF_QUIET, QUIET_TIME};
use self::peers::Peers;
use self::router::Router;
pub(crate) use self::visits::BucketVisitor;
use crate::control::ControlSlot;
use crate::holding::{Names, ROOT_TIMEOUT, root_failure};
use crate::roles::Running;

/// How long a request is repeated. A dead holder's lease and a root election end within it.
const RETRY_TIMEOUT: Duration = Duration::from_secs(15);

const NAMES: Names = Names {
    component: "objects",
    plural: "buckets",
    holding_task: "bucket-holding",
    release_task: "bucket-release",
    rounds_task: "bucket-visits",
    visit_task: "bucket-visit",
};

type Served = Result<(ObjectReply, Bytes), ObjectError>;
type Answer<T> = BoxFuture<'static, Result<T, ObjectError>>;

/// A bucket, as requests name it.
#[derive(Debug, Clone)]
struct Target {
    disk: VirtualDiskId,
    name: String,
}

/// What came of asking one node.
enum Outcome {
    Served(Served),
    /// Nothing was done. That node holds the bucket, or may attach it.
    HeldBy(NodeId),
}

impl From<ObjectError> for Outcome {
    fn from(error: ObjectError) -> Self {
        Self::Served(Err(error))
    }
}

fn unavailable(reason: impl ToString) -> ObjectError {
    ObjectError::Unavailable(reason.to_string())
}

fn root_unavailable(error: &GroupError) -> ObjectError {
    unavailable(root_failure(error))
}

/// What a node is made of, as far as objects need it.
pub(crate) struct Parts<'a> {
    pub(crate) env: &'a Env,
    pub(crate) rpc: &'a Rpc,
    pub(crate) groups: &'a GroupClient,
    pub(crate) running: &'a Arc<Running>,
    pub(crate) control: Weak<dyn ControlSlot>,
    pub(crate) node: NodeId,
}

/// The objects of one node.
pub(crate) struct Objects {
    store: ObjectStore,
    /// In a pair, the same behind the proxy's gate.
    gated: Option<ObjectStore>,
    router: Arc<Router>,
    holder: Arc<Holder>,
    webhooks: Webhooks,
    meter: Arc<GatewayMeter>,
    /// The URLs of the node's object gateways.
    endpoints: Mutex<BTreeSet<ObjectEndpoint>>,
}

impl Objects {
    /// Serves other nodes from now on. Starts no task.
    pub(crate) fn new(parts: &Parts<'_>) -> Self {
        let (catalog, webhooks) = (Arc::new(Catalog::new(parts)), Webhooks::default());
        let destinations = Destinations {
            catalog: Arc::clone(&catalog),
            webhooks: webhooks.clone(),
        };
        let holder = Holder::new(parts, destinations);
        let account = parts.env.client_memory().account_for_peers();
        let directory = Arc::clone(parts.groups.directory());
        let endpoint = endpoint::ObjectEndpoint::new(Arc::clone(&holder), directory, account);
        (parts.rpc).serve(ServiceId(SERVICE_OBJECTS), Arc::new(endpoint));
        let router = Arc::new(Router::new(parts, Arc::clone(&holder), Peers::new(parts)));
        let meter = GatewayMeter::new(parts.env.clone(), parts.node);
        let service = Service {
            meter: Arc::clone(&meter),
            router: Arc::clone(&router),
            catalog,
            gate: None,
        };
        let gated = parts.running.pair().map(|pair| {
            let (gate, service) = (Some(pair.gate.clone()), service.clone());
            ObjectStore::new(parts.env.clone(), Arc::new(Service { gate, ..service }))
        });
        Self {
            gated,
            store: ObjectStore::new(parts.env.clone(), Arc::new(service)),
            router,
            holder,
            webhooks,
            meter,
            endpoints: Mutex::default(),
        }
    }

    pub(crate) fn store(&self) -> ObjectStore {
        self.store.clone()
    }

    pub(crate) fn store_for_clients(&self) -> ObjectStore {
        self.gated.as_ref().unwrap_or(&self.store).clone()
    }

    /// How many more buckets it can hold.
    pub(crate) fn room(&self) -> u32 {
        self.holder.held.room()
    }

    /// Settles and releases the buckets that are held here, within a bounded time.
    pub(crate) async fn shutdown(&self) {
        self.holder.held.shutdown().await;
    }
}

#[derive(Clone)]
struct Service {
    meter: Arc<GatewayMeter>,
    router: Arc<Router>,
    catalog: Arc<Catalog>,
    gate: Option<Gate>,
}

impl Service {
    /// A deposed proxy must not pass a client's old request on to its successor.
    fn guarded<T: 'static>(&self, work: Answer<T>) -> Answer<T> {
        let Some(gate) = self.gate.clone() else {
            return work;
        };
        Box::pin(async move {
            let ticket = gate.ticket().map_err(unavailable)?;
            let ended = ticket.guard(work).await;
            ended.map_err(|error| ObjectError::Unknown(error.to_string()))?
        })
    }
}

impl ObjectService for Service {
    fn call(
        &self,
        bucket: &BucketEntry,
        action: ObjectAction,
        data: Bytes,
    ) -> Answer<(ObjectReply, Bytes)> {
        self.call_traced(bucket, action, data, &RequestTrace::default())
    }

    fn trace(&self, kind: IoKind) -> RequestTrace {
        self.meter.begin(kind)
    }

    fn call_traced(
        &self,
        bucket: &BucketEntry,
        action: ObjectAction,
        data: Bytes,
        trace: &RequestTrace,
    ) -> Answer<(ObjectReply, Bytes)> {
        trace.count_for(bucket.disk.record.disk);
        let call = self.router.call(bucket, None, action, data, trace.clone());
        self.guarded(Box::pin(call))
    }

    fn find(&self, name: &str, fresh: bool) -> Answer<Arc<BucketEntry>> {
        let (catalog, name) = (Arc::clone(&self.catalog), name.to_owned());
        Box::pin(async move { catalog.find(&name, fresh).await })
    }

    fn buckets(&self, tenant: TenantId) -> Answer<Vec<BucketEntry>> {
        let catalog = Arc::clone(&self.catalog);
        Box::pin(async move { catalog.buckets(tenant).await })
    }

    fn bucket_page(
        &self,
        tenant: TenantId,
        (after, limit): (&str, u32),
    ) -> Answer<(Vec<BucketEntry>, bool)> {
        let (catalog, range) = (Arc::clone(&self.catalog), (after.to_owned(), limit));
        Box::pin(async move { catalog.bucket_page(tenant, range).await })
    }

    fn container_bucket(&self, tenant: TenantId, container: &str) -> Answer<Option<String>> {
        let (catalog, container) = (Arc::clone(&self.catalog), container.to_owned());
        Box::pin(async move { catalog.container_bucket(tenant, container).await })
    }

    fn create(&self, principal: Principal, bucket: NewBucket) -> Answer<BucketEntry> {
        let catalog = Arc::clone(&self.catalog);
        self.guarded(Box::pin(
            async move { catalog.create(principal, bucket).await },
        ))
    }

    fn access_key(&self, id: &str) -> Answer<Option<Arc<AccessKeyRecord>>> {
        let (catalog, id) = (Arc::clone(&self.catalog), id.to_owned());
        Box::pin(async move { catalog.access_key(&id).await })
    }

    fn note_key_use(&self, id: &str) {
        if let Some(control) = self.catalog.present_control() {
            control.note_key_use(id);
        }
    }

    fn audit_change(
        &self,
        facts: &hedgerow_protocol::RequestFacts,
        change: (&'static str, std::net::IpAddr),
    ) {
        if let Some(control) = self.catalog.present_control() {
            control.audit_bucket_change(facts.clone(), change);
        }
    }

    fn count_usage(&self, tenant: TenantId, amounts: Amounts) {
        if tenant != TenantId(0)
            && !amounts.is_zero()
            && let Some(control) = self.catalog.present_control()
        {
            control.tenants().meter(tenant).add(amounts);
        }
    }

    fn access_keys(&self) -> Answer<Vec<AccessKeyView>> {
        let catalog = Arc::clone(&self.catalog);
        Box::pin(async move { catalog.access_keys().await })
    }

    fn destination(&self, name: &str) -> Answer<Option<DestinationView>> {
        let (catalog, name) = (Arc::clone(&self.catalog), name.to_owned());
        Box::pin(async move { catalog.destination_view(&name).await })
    }

    fn account(&self, tenant: Option<&str>) -> Answer<Option<Account>> {
        let (catalog, tenant) = (Arc::clone(&self.catalog), tenant.map(str::to_owned));
        Box::pin(async move { catalog.account(tenant).await })
    }

    fn set_account(&self, account: Account) -> Answer<()> {
        let catalog = Arc::clone(&self.catalog);
        self.guarded(Box::pin(async move { catalog.set_account(account).await }))
    }

    fn container_key_suspension(&self) -> Answer<Option<WallTime>> {
        let catalog = Arc::clone(&self.catalog);
        Box::pin(async move { catalog.container_key_suspension().await })
    }

    fn classes(&self) -> Answer<Vec<ClassRecord>> {
        let catalog = Arc::clone(&self.catalog);
        Box::pin(async move { catalog.classes().await })
    }

    fn wrap_bucket_key(&self, key: Secret) -> Answer<String> {
        let catalog = Arc::clone(&self.catalog);
        Box::pin(
            async move { bucket_keys::wrap(catalog.control().await?.secret_keys(), &key).await },
        )
    }

    fn unwrap_bucket_key(&self, stored: &str) -> Answer<Secret> {
        let (catalog, stored) = (Arc::clone(&self.catalog), stored.to_owned());
        Box::pin(async move {
            bucket_keys::unwrap(catalog.control().await?.secret_keys(), stored).await
        })
    }
}
