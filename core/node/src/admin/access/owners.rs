//! Finds the tenants whose objects a change concerns, so that their audit logs show it.
//!
//! Invariants: a tenant sees the names of its own objects only, and sees the parameters only if the
//! change concerns nobody else; no tenant sees what another tenant attempts.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::try_join_all;
use hedgerow_env::{TenantId, VirtualDiskId};
use hedgerow_protocol::{
    AccessRequest, AdminRequest, BucketRequest, BucketTransfer, CreateToken, DamageRequest,
    DiskEntry, DiskRecord, Edit, LEVEL_SAFE_DEFAULTS, MirrorId, MirrorRequest, PkiRequest,
    Principal, Role, SnapshotRequest, TenancyRequest, TokenGrant, TrashRequest, VersionRequest,
};

use super::{Access, Target};
use crate::control::{AdminError, Pending};

/// Each subject takes a query of the root, and a request may name any number.
const SUBJECTS_MAX: usize = 256;

/// An object that a request changes or reads.
#[derive(Debug, Clone)]
enum Subject {
    Disk(VirtualDiskId),
    DiskNamed(String),
    Trashed(VirtualDiskId),
    AccessKey(String),
    /// The members of this mirror.
    Mirror(MirrorId),
    /// An object of this owner and name.
    Owned(TenantId, String),
    /// The object `name`, which the request gives to `tenant`, or to none.
    Given {
        name: String,
        tenant: Option<String>,
    },
}

/// The objects of a request.
#[derive(Debug, Default, Clone)]
pub(in crate::admin) struct Subjects {
    all: Vec<Subject>,
    /// What tenants see in place of the request's parameters, even if it has only one owner.
    cover: Option<&'static str>,
    /// It may give a disk another owner.
    is_handover: bool,
}

/// The owners of a request's objects, each with the names of its own.
#[derive(Debug, Default)]
pub(in crate::admin) struct Owners {
    names: BTreeMap<TenantId, Vec<String>>,
    /// What they see in place of the request's parameters; `None` to see the whole entry.
    cover: Option<&'static str>,
}

/// `None` for a look-up that is refused: the request itself is then refused for the same reason.
pub(in crate::admin) fn found<T>(result: Result<T, AdminError>) -> Result<Option<T>, AdminError> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(AdminError::Refused(..)) => Ok(None),
        Err(error) => Err(error),
    }
}

/// The object `name`, unless `tenant` keeps its owner.
fn given(name: &str, tenant: &Edit<String>) -> Option<Subject> {
    (*tenant != Edit::Keep).then(|| Subject::Given {
        name: name.into(),
        tenant: tenant.applied_to(None),
    })
}

fn named(disks: &[String]) -> Vec<Subject> {
    disks.iter().cloned().map(Subject::DiskNamed).collect()
}

#[rustfmt::skip] // One arm a line or two reads as a table.
fn of_buckets(request: &BucketRequest) -> Option<Subject> {
    use BucketRequest as R;
    match request {
        R::Create(new) => given(&new.name, &new.settings.tenant),
        R::SetQuota { bucket, .. } | R::Delete { bucket, .. } | R::PutObject { bucket, .. }
        | R::DeleteObject { bucket, .. } | R::Configure { bucket, .. } =>
            Some(Subject::Disk(bucket.disk)),
        R::Import { bucket, .. } => Some(Subject::Disk(bucket.disk)),
        R::Versions(request) => match &**request {
            VersionRequest::Read { bucket, .. } | VersionRequest::Restore { bucket, .. } =>
                Some(Subject::Disk(bucket.disk)),
            VersionRequest::List { .. } => None,
        },
        R::ReadObject { name, .. } => Some(Subject::DiskNamed(name.clone())),
        R::CreateKey(new) =>
            Some(Subject::Given { name: new.name.clone(), tenant: new.tenant.clone() }),
        R::DeleteKey { id, .. } => Some(Subject::AccessKey(id.clone())),
        R::Transfer(transfer) => match &**transfer {
            BucketTransfer::Create { new, .. } => given(&new.name, &new.settings.tenant),
            BucketTransfer::Restore { bucket, .. } => Some(Subject::Disk(bucket.disk)),
            BucketTransfer::Diff { .. } | BucketTransfer::Read { .. }
            | BucketTransfer::ReadRows { .. } => None,
        },
        R::List { .. } | R::Find { .. } | R::Show { .. } | R::ListObjects { .. } | R::ListKeys
        | R::BeginUpload { .. } | R::ShowConfig { .. } | R::Destinations(_) => None,
    }
}

fn of_mirrors(request: &MirrorRequest) -> Vec<Subject> {
    match request {
        MirrorRequest::Create { disks, .. } => named(disks),
        MirrorRequest::AddMembers(change) | MirrorRequest::RemoveMembers(change) => {
            named(&change.disks)
        }
        MirrorRequest::Change { id, .. } => vec![Subject::Mirror(*id)],
        MirrorRequest::List(_) | MirrorRequest::Verify { .. } => Vec::new(),
    }
}

/// The subjects of `request` beside a disk that is its [`Target`].
#[rustfmt::skip] // As `of_buckets`.
fn beside_target(request: &AdminRequest) -> Vec<Subject> {
    use AdminRequest as R;
    match request {
        R::Damage(request) => match &**request {
            DamageRequest::Dismiss { disk } => vec![Subject::DiskNamed(disk.clone())],
            _ => Vec::new(),
        },
        R::Trash(request) => match &**request {
            TrashRequest::Delete(it) | TrashRequest::DeleteBucket(it) =>
                vec![Subject::Disk(it.disk)],
            TrashRequest::Undelete { id, .. } | TrashRequest::Purge { id, .. } =>
                vec![Subject::Trashed(id.disk)],
            TrashRequest::List { .. } => Vec::new(),
        },
        R::Tenancy(TenancyRequest::CreateDisk { name, edit, .. }
        | TenancyRequest::ChangeDisk { name, edit, .. }) =>
            Vec::from_iter(given(name, &edit.tenant)),
        R::Tenancy(TenancyRequest::SetTenant { name, .. }) =>
            vec![Subject::Given { name: name.clone(), tenant: Some(name.clone()) }],
        R::Snapshots(SnapshotRequest::Create { disks, .. }) => named(disks),
        R::Snapshots(SnapshotRequest::Clone(clone)) => {
            let parent = Subject::DiskNamed(clone.disk.clone());
            [parent].into_iter().chain(given(&clone.name, &clone.edit.tenant)).collect()
        }
        R::Buckets(request) => Vec::from_iter(of_buckets(request)),
        R::Mirrors(request) => of_mirrors(request),
        R::Access(AccessRequest::CreateToken(CreateToken {
            name, grant: TokenGrant::Tenant(tenant), ..
        })) => vec![Subject::Given { name: name.clone(), tenant: Some(tenant.clone()) }],
        R::Pki(PkiRequest::CreateHostCertificate { name, tenant, .. }) =>
            vec![Subject::Given { name: name.clone(), tenant: tenant.clone() }],
        R::Pki(PkiRequest::CreateCredential { name, role: Role::Tenant(tenant), .. }) =>
            vec![Subject::Owned(*tenant, name.clone())],
        _ => Vec::new(),
    }
}

impl Subjects {
    /// None for a tenant's request, which only that tenant sees.
    pub(in crate::admin) fn of(
        principal: &Principal,
        request: &AdminRequest,
        target: &Target,
    ) -> Self {
        if principal.tenant().is_some() {
            return Self::default();
        }
        let mut all = match target {
            Target::Disk(disk) => vec![Subject::Disk(*disk)],
            Target::DiskNamed(name) => vec![Subject::DiskNamed(name.clone())],
            Target::Named(_) | Target::Node(_) => Vec::new(),
        };
        all.extend(beside_target(request).into_iter().take(SUBJECTS_MAX));
        // These name peers, backup targets, or hosts that may be another tenant's.
        let is_private = matches!(
            request,
            AdminRequest::Mirrors(_)
                | AdminRequest::AdmitClients { .. }
                | AdminRequest::BackupSchedules(_)
        );
        Self {
            all,
            cover: is_private.then_some(""),
            is_handover: matches!(
                request,
                AdminRequest::Tenancy(TenancyRequest::ChangeDisk { .. })
            ),
        }
    }

    /// Adds objects by their owners and names.
    pub(in crate::admin) fn and(&self, owned: BTreeSet<(TenantId, String)>) -> Self {
        let mut subjects = self.clone();
        let more = owned.into_iter();
        (subjects.all).extend(more.map(|(owner, name)| Subject::Owned(owner, name)));
        subjects
    }
}

impl Owners {
    pub(super) fn sole(owner: TenantId, name: &str) -> Self {
        Self {
            names: BTreeMap::from([(owner, vec![name.to_owned()])]),
            cover: None,
        }
    }

    pub(super) fn without_parameters(mut self) -> Self {
        self.cover = Some("");
        self
    }

    /// The target that each tenant sees of an entry on `target`, and the parameters that they see
    /// if those are not the entry's own.
    pub(super) fn views(&self, target: &str) -> (Vec<(TenantId, String)>, Option<&'static str>) {
        let tenants = self.names.iter().filter(|(owner, _)| owner.0 != 0);
        let view = |(tenant, names): (&TenantId, &Vec<String>)| match self.cover {
            Some(_) => (*tenant, names.join(",")),
            None => (*tenant, target.to_owned()),
        };
        (tenants.map(view).collect(), self.cover)
    }
}

impl Access {
    /// Looks up who owns `subjects`. `known` is a disk that was just read.
    #[inline(never)]
    pub(in crate::admin) fn owners<'a>(
        &'a self,
        subjects: &'a Subjects,
        known: Option<&'a DiskEntry>,
    ) -> Pending<'a, Owners> {
        Box::pin(async move {
            let known = known.map(|entry| &entry.record);
            let lookups = Vec::from_iter(subjects.all.iter().map(|it| self.owners_of(it, known)));
            let mut names = BTreeMap::<TenantId, Vec<String>>::new();
            for (owner, name) in try_join_all(lookups).await?.into_iter().flatten() {
                let own = names.entry(owner).or_default();
                if !own.contains(&name) {
                    own.push(name);
                }
            }
            let shared = if subjects.is_handover {
                "owner=changed"
            } else {
                ""
            };
            let cover = subjects.cover.or((names.len() > 1).then_some(shared));
            Ok(Owners { names, cover })
        })
    }

    /// The owner and the name of each object that `subject` stands for.
    async fn owners_of(
        &self,
        subject: &Subject,
        known: Option<&DiskRecord>,
    ) -> Result<Vec<(TenantId, String)>, AdminError> {
        let of_disk = |record: DiskRecord| (record.tenant, record.name);
        let lookup = &self.lookup;
        let owned = match (subject, known) {
            (Subject::Disk(_) | Subject::DiskNamed(_), Some(known)) => Some(of_disk(known.clone())),
            (Subject::Disk(disk), None) => {
                found(lookup.entry(*disk).await)?.map(|entry| of_disk(entry.record))
            }
            (Subject::DiskNamed(name), None) => found(lookup.find(name).await)?.map(of_disk),
            (Subject::Trashed(disk), _) => {
                let entry = match found(self.cluster.check_level(LEVEL_SAFE_DEFAULTS).await)? {
                    Some(()) => lookup.trash_entry(None, *disk).await?,
                    None => None,
                };
                entry.map(|entry| (entry.record.tenant, entry.name))
            }
            (Subject::AccessKey(id), _) => {
                let keys = found(lookup.access_keys().await)?.unwrap_or_default();
                let key = keys.into_iter().find(|key| key.id == *id);
                key.map(|key| (key.tenant, key.name))
            }
            (Subject::Owned(owner, name), _) => Some((*owner, name.clone())),
            (Subject::Given { name, tenant: None }, _) => Some((TenantId(0), name.clone())),
            (
                Subject::Given {
                    name,
                    tenant: Some(tenant),
                },
                _,
            ) => {
                found(lookup.tenant_named(tenant).await)?.map(|it| (it.record.tenant, name.clone()))
            }
            (Subject::Mirror(id), _) => {
                let Some(mirror) = found(lookup.mirror(*id).await)?.flatten() else {
                    return Ok(Vec::new());
                };
                let mut disks = lookup.disks().await?;
                disks.retain(|disk| mirror.members.iter().any(|it| it.disk == disk.disk));
                return Ok(disks.into_iter().map(of_disk).collect());
            }
        };
        Ok(Vec::from_iter(owned))
    }
}
