//! Requests on tenants, on classes, and on disks with an owner, a class or access rules.
//!
//! Does not: decide what a tenant may request (`service/scope.rs` does), or check a quota (the root
//! does).

mod classes;
mod tenants;
mod usage;

use std::sync::Arc;

use hedgerow_protocol::{Principal, TenancyReply, TenancyRequest};

use crate::admin::buckets::Buckets;
use crate::admin::cluster::ClusterClient;
use crate::admin::disks::{Creation, Disks};
use crate::admin::lookup::Lookup;
use crate::admin::peers::Peers;
use crate::admin::survey::Surveyor;
use crate::control::{Pending, match_boxed};

/// Answers the requests on tenants and classes.
pub(super) struct Tenancy {
    cluster: Arc<ClusterClient>,
    lookup: Arc<Lookup>,
    peers: Arc<Peers>,
    surveyor: Arc<Surveyor>,
    disks: Arc<Disks>,
    buckets: Arc<Buckets>,
}

impl Tenancy {
    pub(super) fn new(
        cluster: &Arc<ClusterClient>,
        lookup: &Arc<Lookup>,
        peers: &Arc<Peers>,
        surveyor: &Arc<Surveyor>,
        disks: &Arc<Disks>,
        buckets: &Arc<Buckets>,
    ) -> Arc<Self> {
        Arc::new(Self {
            cluster: Arc::clone(cluster),
            lookup: Arc::clone(lookup),
            peers: Arc::clone(peers),
            surveyor: Arc::clone(surveyor),
            disks: Arc::clone(disks),
            buckets: Arc::clone(buckets),
        })
    }

    pub(super) fn answer_tenancy<'a>(
        &'a self,
        caller: &'a Principal,
        request: TenancyRequest,
    ) -> Pending<'a, TenancyReply> {
        use TenancyRequest as R;
        let owner = caller.tenant();
        let one_disk = |report| TenancyReply::Disk(Box::new(report));
        let one_tenant = |report| TenancyReply::Tenant(Box::new(report));
        let one_class = |class| TenancyReply::Class(Box::new(class));
        let done = |()| TenancyReply::Done;
        match_boxed!(request {
            R::CreateDisk { nonce, name, size_bytes, edit } => {
                let creation = Creation { nonce, name, size_bytes, edit };
                self.disks.provision(owner, creation).await.map(one_disk)
            },
            R::ChangeDisk { name, disk, revision, edit } =>
                self.disks.change_disk(owner, (&name, disk), revision, &edit).await.map(one_disk),
            R::DeleteUnattachedDisk { name, disk } =>
                self.disks.delete_called(caller, (&name, disk), false).await.map(done),
            R::PageDisks { range, tenant } =>
                self.disks.page_disks(owner, range, tenant.as_deref()).await,
            R::LocateDisk { name } => {
                let record = self.lookup.find_for(owner, &name).await?;
                Ok(TenancyReply::Copies(self.surveyor.locate(&record).await))
            },

            R::ListTenants => self.tenants_for(owner).await.map(TenancyReply::Tenants),
            R::ShowTenant { name } => self.tenant_for(owner, &name).await.map(one_tenant),
            R::CreateTenant { nonce, name, edit } =>
                self.create_tenant(nonce, &name, &edit).await.map(one_tenant),
            R::SetTenant { name, tenant, revision, edit } =>
                self.set_tenant((&name, tenant), revision, &edit).await.map(one_tenant),
            R::DeleteTenant { name, tenant } => self.delete_tenant(&name, tenant).await.map(done),

            R::Usage(query) =>
                self.usage(owner, query).await.map(|page| TenancyReply::Usage(page.into())),

            R::ListClasses => self.classes_for(owner).await.map(TenancyReply::Classes),
            R::CreateClass { nonce, name, edit } =>
                self.create_class(nonce, &name, &edit).await.map(one_class),
            R::SetClass { name, nonce, revision, edit } =>
                self.set_class(&name, (nonce, revision), &edit).await.map(one_class),
            R::DeleteClass { name, nonce } => self.delete_class(&name, nonce).await.map(done),
        })
    }
}
