//! Which role may make which request. Pure.
//!
//! Invariant: no match here has a wildcard, so a new request does not compile until it has a rule.
//! Does not: look at the target. A tenant that passes here is still confined to what it owns.

use hedgerow_protocol::{
    AccessRequest, AdminRequest, AlertsRequest, BackupRequest, BackupScheduleRequest,
    BackupSubject, BucketRequest, DamageRequest, DestinationRequest, KmsRequest, MetricsRequest,
    MirrorAction, MirrorRequest, PkiRequest, PoolChange, Principal, RecoveryRequest, RefusalKind,
    Role, ScrubAction, SnapshotRequest, TenancyRequest, TrashFilter, TrashRequest,
};

use super::describe::role_name;
use crate::control::AdminError;

/// The roles that may make a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Allowed {
    Admins,
    Operators,
    OperatorsAndTenants,
    Viewers,
    Everyone,
}

impl Allowed {
    fn includes(self, role: Role) -> bool {
        match role {
            Role::Admin => true,
            Role::Operator => self != Self::Admins,
            Role::Viewer => matches!(self, Self::Viewers | Self::Everyone),
            Role::Tenant(_) => matches!(self, Self::OperatorsAndTenants | Self::Everyone),
        }
    }
}

/// Refuses a request that the principal's role does not allow.
pub(in crate::admin) fn check_role(
    principal: &Principal,
    request: &AdminRequest,
) -> Result<(), AdminError> {
    let allowed = allowed(request);
    if allowed.includes(principal.role) {
        return Ok(());
    }
    let needed = match allowed {
        Allowed::Admins => "admin",
        Allowed::Operators | Allowed::OperatorsAndTenants => "operator or admin",
        Allowed::Viewers | Allowed::Everyone => "viewer, operator or admin",
    };
    let (name, role) = (&principal.name, role_name(principal.role));
    let text = format!("this needs the role {needed}, and {name} has the role {role}");
    Err(AdminError::Refused(RefusalKind::FORBIDDEN, text))
}

fn allowed(request: &AdminRequest) -> Allowed {
    use AdminRequest as R;
    match request {
        R::ListDisks | R::ShowDisk { .. } | R::ReportDisk { .. } | R::ReportDisks => {
            Allowed::Everyone
        }
        R::ReportSavings { disk: Some(_) } => Allowed::Everyone,
        R::Paths(request) if request.is_read_only() => Allowed::Everyone,
        R::Paths(_) => Allowed::OperatorsAndTenants,
        // The names of files are data.
        R::ShareLocks(_) => Allowed::OperatorsAndTenants,
        R::ResizeSeenDisk { .. }
        | R::RenameDisk { .. }
        | R::DeleteDiskById { .. }
        | R::SetDiskOptions { .. }
        | R::SetPolicy(_) => Allowed::OperatorsAndTenants,
        // The hosts of a deleted disk may be another tenant's.
        R::AdmitClients { .. } => Allowed::Operators,
        R::Status
        | R::ReportCluster
        | R::ReportHealth
        | R::ReportSavings { disk: None }
        | R::ReportLevels
        | R::ReportRefusedHosts
        | R::ReportSettings
        | R::ReportNode { .. }
        | R::ReportDrives { .. }
        | R::ListShards
        | R::ShowSplit => Allowed::Viewers,
        R::Scrub { action, .. } => allowed_scrub(action),
        R::SetDraining { .. } | R::SetMaintenance { .. } | R::SplitShard { .. } => {
            Allowed::Operators
        }
        R::ChangePool { change, .. } => allowed_pool_change(change),
        R::RemoveNode { check_only, .. } => match check_only {
            true => Allowed::Viewers,
            false => Allowed::Admins,
        },
        // A wrapper is removed before the check, so this one is nested.
        R::Finalise { .. }
        | R::SetSettings { .. }
        | R::WithErrorCodes { .. }
        | R::Conditional { .. }
        | R::Removed0(_)
        | R::Removed3(_)
        | R::Removed4(_)
        | R::Removed8(_)
        | R::Removed14(_)
        | R::Removed23(_) => Allowed::Admins,
        R::Access(request) => allowed_access(request),
        R::Tenancy(request) => allowed_tenancy(request),
        R::Trash(request) => allowed_trash(request),
        R::Snapshots(request) => allowed_snapshots(request),
        R::Pki(request) => allowed_pki(request),
        R::Pairs(hedgerow_protocol::PairRequest::List) => Allowed::Viewers,
        R::Pairs(_) => Allowed::Operators,
        R::Peers(request) if request.is_read_only() => Allowed::Viewers,
        R::Peers(_) => Allowed::Admins,
        R::Metrics(MetricsRequest::Rates { .. } | MetricsRequest::SlowRequests { .. }) => {
            Allowed::Everyone
        }
        R::Monitoring(request) => allowed_monitoring(request),
        R::Mirrors(request) => allowed_mirrors(request),
        R::Backup(request) => allowed_backup(request),
        R::BackupSchedules(request) => allowed_backup_schedules(request),
        R::Damage(request) => allowed_damage(request),
        R::Recovery(request) => allowed_recovery(request),
        R::Buckets(request) => allowed_buckets(request),
        R::Kms(request) => allowed_kms(request),
        R::Alerts(request) => allowed_webhook(request),
        R::AlertLog(request) => allowed_alert_log(request),
    }
}

fn allowed_scrub(action: &ScrubAction) -> Allowed {
    match action {
        ScrubAction::Start { .. } => Allowed::Operators,
        ScrubAction::Follow { .. } | ScrubAction::Latest => Allowed::Viewers,
    }
}

fn allowed_pool_change(change: &PoolChange) -> Allowed {
    match change {
        PoolChange::Drain | PoolChange::CancelDrain => Allowed::Operators,
        _ => Allowed::Admins,
    }
}

fn allowed_webhook(request: &AlertsRequest) -> Allowed {
    match request {
        AlertsRequest::ShowWebhook => Allowed::Viewers,
        AlertsRequest::SetWebhook(_) | AlertsRequest::NoteDelivery { .. } => Allowed::Admins,
    }
}

fn allowed_alert_log(request: &hedgerow_protocol::AlertLogRequest) -> Allowed {
    use hedgerow_protocol::AlertLogRequest as R;
    match request {
        R::Read { .. } => Allowed::Viewers,
        R::Silence { .. } | R::Unsilence(_) => Allowed::Operators,
        R::RecordFiring(_) | R::RecordEnded(_) => Allowed::Admins,
    }
}

fn allowed_mirrors(request: &MirrorRequest) -> Allowed {
    use MirrorAction as A;
    match request {
        MirrorRequest::List(_) => Allowed::Viewers,
        // It reads all of the data in both clusters, and a difference may name a file or an object.
        MirrorRequest::Verify { .. } => Allowed::Operators,
        // It sends data to another cluster.
        MirrorRequest::Create { .. }
        | MirrorRequest::AddMembers(_)
        | MirrorRequest::RemoveMembers(_) => Allowed::Admins,
        MirrorRequest::Change { action, .. } => match action {
            A::SetInterval(_) | A::Sync | A::Demote | A::Promote { force: false } => {
                Allowed::Operators
            }
            A::Promote { force: true } | A::Resync { .. } | A::Delete { .. } => Allowed::Admins,
        },
    }
}

fn allowed_kms(request: &KmsRequest) -> Allowed {
    use KmsRequest as R;
    match request {
        R::Status | R::Rotate { .. } | R::Rewrap { .. } | R::ReadKeyFile => Allowed::Admins,
        R::WrapBackupKey { disk, .. } if disk == hedgerow_admin::METADATA_BACKUP => Allowed::Admins,
        // Whoever may run a backup reads the disk's plaintext anyway.
        R::WrapBackupKey { earlier: None, .. }
        | R::OpenDiskBackupKey { .. }
        | R::CheckBackupKey { .. } => Allowed::Operators,
        // The key may be that of a metadata backup, which holds the authority's key.
        R::WrapBackupKey { .. } | R::OpenBackupKey { .. } => Allowed::Admins,
    }
}

fn allowed_monitoring(request: &hedgerow_protocol::MonitoringRequest) -> Allowed {
    use hedgerow_protocol::MonitoringRequest as R;
    match request {
        R::History { .. } => Allowed::Everyone,
        R::Trend | R::Inspect { with_files: false } | R::Mail(AlertsRequest::ShowWebhook) => {
            Allowed::Viewers
        }
        R::Inspect { with_files: true } | R::Sample(_) | R::Mail(_) => Allowed::Admins,
    }
}

fn allowed_access(request: &AccessRequest) -> Allowed {
    use AccessRequest as R;
    match request {
        R::Authenticate(_) | R::CreateToken(_) | R::ListTokens | R::RevokeToken { .. } => {
            Allowed::Admins
        }
        R::ListSuspended | R::Confirm(_) => Allowed::Admins,
        // A viewer's creation claims its key too, and is then refused and audited as itself.
        R::Audit(_) | R::Tasks(_) | R::Idempotency(_) => Allowed::Everyone,
    }
}

/// Only an operator destroys data at once, so that a tenant's leaked token destroys none.
fn allowed_trash(request: &TrashRequest) -> Allowed {
    use TrashRequest as R;
    match request {
        R::Delete(deletion) | R::DeleteBucket(deletion) if deletion.purge => Allowed::Operators,
        R::Delete(_) | R::DeleteBucket(_) | R::Undelete { .. } => Allowed::OperatorsAndTenants,
        R::Purge { .. } => Allowed::Operators,
        R::List { filter, .. } => match filter {
            TrashFilter::All | TrashFilter::Disk(_) | TrashFilter::Named(_) => Allowed::Everyone,
            TrashFilter::Blocking(_) | TrashFilter::Due(_) | TrashFilter::Overflow => {
                Allowed::Viewers
            }
        },
    }
}

fn allowed_tenancy(request: &TenancyRequest) -> Allowed {
    use TenancyRequest as R;
    match request {
        R::ListTenants
        | R::ShowTenant { .. }
        | R::ListClasses
        | R::PageDisks { .. }
        | R::LocateDisk { .. }
        | R::Usage(_) => Allowed::Everyone,
        R::CreateDisk { .. } | R::ChangeDisk { .. } | R::DeleteUnattachedDisk { .. } => {
            Allowed::OperatorsAndTenants
        }
        R::CreateTenant { .. }
        | R::SetTenant { .. }
        | R::DeleteTenant { .. }
        | R::CreateClass { .. }
        | R::SetClass { .. }
        | R::DeleteClass { .. } => Allowed::Admins,
    }
}

fn allowed_snapshots(request: &SnapshotRequest) -> Allowed {
    use SnapshotRequest as R;
    match request {
        // A diff tells where data is, as a disk's usage tells how much.
        R::List { .. } | R::Show { .. } | R::Space { .. } | R::Family { .. } | R::Diff { .. } => {
            Allowed::Everyone
        }
        R::Create { .. }
        | R::Delete { .. }
        | R::Hold { .. }
        | R::Revert { .. }
        | R::RevertDisk { .. }
        | R::Clone(_)
        | R::Flatten { .. }
        | R::SetSchedule { .. }
        | R::SetTieredSchedule { .. }
        | R::Read { .. }
        | R::FindUnreadable { .. }
        | R::Write { .. }
        | R::Fill { .. }
        | R::RenewGrants { .. } => Allowed::OperatorsAndTenants,
    }
}

fn allowed_backup(request: &BackupRequest) -> Allowed {
    use BackupRequest as R;
    match request {
        R::ListTargets => Allowed::Viewers,
        R::Start { .. } => Allowed::Operators,
        // A target is a path on the nodes, or an address that they contact.
        R::AddTarget(_)
        | R::CheckTarget(_)
        | R::RemoveTarget { .. }
        | R::OpenTarget { .. }
        | R::Report { .. } => Allowed::Admins,
    }
}

fn allowed_backup_schedules(request: &BackupScheduleRequest) -> Allowed {
    use BackupScheduleRequest as R;
    match request {
        R::List(_) => Allowed::Viewers,
        R::Set(BackupSubject::Disk(_) | BackupSubject::Second(_), _)
        | R::Preview(BackupSubject::Disk(_) | BackupSubject::Second(_), _) => Allowed::Operators,
        R::Set(..)
        | R::Preview(..)
        | R::Lease
        | R::Report { .. }
        | R::ToCheck(_)
        | R::Checked { .. }
        | R::FoundRepository(_) => Allowed::Admins,
    }
}

fn allowed_damage(request: &DamageRequest) -> Allowed {
    match request {
        DamageRequest::Ranges { .. } | DamageRequest::CorruptRanges { .. } => Allowed::Viewers,
        // The names of files and objects are data.
        DamageRequest::Rows { .. } | DamageRequest::Dismiss { .. } => Allowed::Operators,
        DamageRequest::Accept { .. } | DamageRequest::AcceptCorrupt { .. } => Allowed::Admins,
    }
}

fn allowed_recovery(request: &RecoveryRequest) -> Allowed {
    use RecoveryRequest as R;
    match request {
        R::Report => Allowed::Viewers,
        R::Run(_) | R::Stage { .. } | R::Finish | R::Dump { .. } => Allowed::Admins,
    }
}

fn allowed_buckets(request: &BucketRequest) -> Allowed {
    use BucketRequest as R;
    match request {
        R::List { .. } | R::Find { .. } | R::Show { .. } | R::ListKeys => Allowed::Everyone,
        R::ShowConfig { .. } | R::Destinations(DestinationRequest::List) => Allowed::Everyone,
        // Nobody else can make a node call an address.
        R::Destinations(_) => Allowed::Admins,
        // Ids are unique in the cluster, and grants are bound to them.
        R::CreateKey(new) if new.is_imported() => Allowed::Operators,
        // The keys of objects are data, and an access key opens all of it.
        R::Create(_)
        | R::SetQuota { .. }
        | R::Configure { .. }
        | R::Delete { .. }
        | R::ListObjects { .. }
        | R::Versions(_)
        | R::ReadObject { .. }
        | R::BeginUpload { .. }
        | R::PutObject { .. }
        | R::DeleteObject { .. }
        | R::CreateKey(_)
        | R::DeleteKey { .. } => Allowed::OperatorsAndTenants,
        // A holder trusts the rows that it is given.
        R::Transfer(_) => Allowed::Operators,
        // Its writes are not under a tenant's speed limits.
        R::Import { .. } => Allowed::Operators,
    }
}

fn allowed_pki(request: &PkiRequest) -> Allowed {
    use PkiRequest as R;
    match request {
        // The join token in the request authenticates it.
        R::Join { .. } | R::ShowAuthority => Allowed::Everyone,
        // An operator can change any disk's rules, so a host's certificate gives it nothing more.
        R::CreateHostCertificate { .. }
        | R::ListHostCertificates
        | R::RevokeHostCertificate { .. } => Allowed::Operators,
        R::CreateJoinToken { .. }
        | R::ListJoinTokens
        | R::RevokeJoinToken { .. }
        | R::Renew(_)
        | R::CreateCredential { .. }
        | R::ListCredentials
        | R::RevokeCredential { .. } => Allowed::Admins,
    }
}

#[cfg(test)]
mod tests {
    use hedgerow_env::{TenantId, VirtualDiskId, WriterId};
    use hedgerow_protocol::{AuditQuery, Settings, Sha256Hash, SnapshotId, SnapshotRef, TaskQuery};

    use super::AdminRequest as R;
    use super::SnapshotRequest as S;
    use super::*;
    use crate::admin::access::describe::describe;

    /// Requests, with the initials of the roles that may make each.
    #[rustfmt::skip]
    fn table() -> Vec<(&'static str, AdminRequest)> {
        let (name, disk) = (|| "a".to_owned(), VirtualDiskId(1));
        vec![
            ("aovt", R::Buckets(BucketRequest::Show { name: name() })),
            ("aovt", R::Buckets(BucketRequest::ListKeys)),
            ("ao t", R::Buckets(BucketRequest::CreateKey(Box::default()))),
            ("aovt", R::Buckets(BucketRequest::Destinations(DestinationRequest::List))),
            ("a   ", R::Buckets(BucketRequest::Destinations(DestinationRequest::Test { name: name() }))),
            ("ao t", R::Buckets(BucketRequest::ListObjects { name: name(), range: Default::default() })),
            ("ao t", R::Buckets(BucketRequest::ReadObject { name: name(), key: name() })),
            ("aovt", R::ReportDisks),
            ("aovt", R::Tenancy(TenancyRequest::ListClasses)),
            ("aovt", R::Access(AccessRequest::Audit(AuditQuery::default()))),
            ("aovt", R::Access(AccessRequest::Tasks(TaskQuery::default()))),
            ("ao t", R::DeleteDiskById { disk }),
            ("ao t", R::RenameDisk { disk, revision: 0, name: name() }),
            ("ao  ", R::AdmitClients { disk, clients: None }),
            ("ao t", R::Tenancy(TenancyRequest::DeleteUnattachedDisk { name: name(), disk })),
            ("aov ", R::ReportHealth),
            ("aov ", R::ReportSavings { disk: None }),
            ("aovt", R::ReportSavings { disk: Some(name()) }),
            ("aov ", R::ListShards),
            ("aov ", R::Scrub { action: ScrubAction::Latest, node: None }),
            ("aov ", R::RemoveNode { node: name(), check_only: true }),
            ("aov ", R::Alerts(AlertsRequest::ShowWebhook)),
            ("ao  ", R::Scrub { action: ScrubAction::Start { nonce: 1 }, node: None }),
            ("ao  ", R::SetDraining { node: name(), draining: true }),
            ("ao  ", R::SetMaintenance { node: name(), duration_ms: None, force: false }),
            ("ao  ", R::ChangePool { node: name(), directory: name(), change: PoolChange::Drain }),
            ("a   ", R::ChangePool { node: name(), directory: name(), change: PoolChange::Remove }),
            ("a   ", R::RemoveNode { node: name(), check_only: false }),
            ("a   ", R::Finalise { level: 4, ignore_down: false }),
            ("a   ", R::SetSettings { revision: 0, settings: Settings::default() }),
            ("a   ", R::Access(AccessRequest::ListTokens)),
            ("a   ", R::Access(AccessRequest::Confirm(None))),
            ("a   ", R::Access(AccessRequest::Authenticate(Sha256Hash::of(b"")))),
            ("a   ", R::Access(AccessRequest::RevokeToken { name: name(), id: 1 })),
            ("a   ", R::Tenancy(TenancyRequest::DeleteClass { name: name(), nonce: 1 })),
            ("a   ", R::Pki(PkiRequest::ListJoinTokens)),
            ("ao  ", R::Pki(PkiRequest::ListHostCertificates)),
            ("a   ", R::Pki(PkiRequest::RevokeCredential { credential: name() })),
            ("a   ", R::Alerts(AlertsRequest::SetWebhook(None))),
            ("aov ", R::Backup(BackupRequest::ListTargets)),
            ("ao  ", R::Backup(BackupRequest::Start {
                nonce: 1, action: hedgerow_protocol::BackupAction::Verify, target: name(),
                parameters: Vec::new(),
            })),
            ("a   ", R::Backup(BackupRequest::RemoveTarget { name: name() })),
            ("a   ", R::Backup(BackupRequest::OpenTarget { name: name() })),
            ("aovt", R::Paths(hedgerow_protocol::PathRequest::Reservations(name()))),
            ("ao t", R::Paths(hedgerow_protocol::PathRequest::ClearReservations {
                name: name(), disk: hedgerow_env::VirtualDiskId(1), version: 1, nonce: 1,
            })),
            ("ao t", R::ShareLocks(name())),
            ("aov ", R::Pairs(hedgerow_protocol::PairRequest::List)),
            ("ao  ", R::Pairs(hedgerow_protocol::PairRequest::Failover { pair: name(), epoch: 1 })),
            ("aov ", R::Peers(hedgerow_protocol::PeerRequest::List(None).into())),
            ("a   ", R::Peers(hedgerow_protocol::PeerRequest::Remove { name: name(), force: true }.into())),
            ("a   ", R::Kms(KmsRequest::Status)),
            ("a   ", R::Kms(KmsRequest::ReadKeyFile)),
            ("a   ", R::Kms(KmsRequest::Rotate { key: None, ignore_down: false })),
            ("a   ", R::Kms(KmsRequest::Rewrap { master: name() })),
            ("ao  ", R::Kms(KmsRequest::WrapBackupKey { earlier: None, disk: name() })),
        ]
    }

    #[rustfmt::skip]
    fn snapshot_table() -> Vec<(&'static str, AdminRequest)> {
        let (name, disk) = (|| "a".to_owned(), VirtualDiskId(1));
        let id = SnapshotId { disk, watermark: WriterId(1) };
        let snapshot = || SnapshotRef { id, label: "a@s".into() };
        vec![
            ("aovt", R::Snapshots(S::Space { disk: name() })),
            ("aovt", R::Snapshots(S::Diff { snapshot: snapshot(), base: None, offset: 0, limit: 1 })),
            ("ao t", R::Snapshots(S::Read { snapshot: snapshot(), offset: 0, length: 512 })),
            ("ao t", R::Snapshots(S::FindUnreadable { snapshot: snapshot(), offset: 0, length: 512 })),
            ("ao t", R::Snapshots(S::Write { name: name(), disk, offset: 0, data: "".into() })),
            ("ao t", R::Snapshots(S::Delete { snapshot: snapshot(), force: false })),
            ("ao t", R::Snapshots(S::Fill { name: name(), disk, offset: 0, data: "".into() })),
            ("ao t", R::Snapshots(S::RenewGrants { name: name(), disk })),
            ("ao t", R::Snapshots(S::Flatten { name: name(), disk })),
        ]
    }

    #[rustfmt::skip]
    fn mirror_table() -> impl Iterator<Item = (&'static str, AdminRequest)> {
        use MirrorRequest as M;
        let (name, id) = (String::new, hedgerow_protocol::MirrorId(1));
        let change = |action| M::Change { name: name(), id, revision: 1, nonce: 1, action };
        let members = || hedgerow_protocol::MemberChange::new(&Default::default(), 1, Vec::new());
        let rows = [
            ("a   ", M::AddMembers(members())),
            ("a   ", M::RemoveMembers(members())),
            ("aov ", M::List(None)),
            ("ao  ", M::Verify { name: name(), from: Default::default() }),
            ("ao  ", change(MirrorAction::Demote)),
            ("ao  ", change(MirrorAction::Promote { force: false })),
            ("a   ", change(MirrorAction::Promote { force: true })),
            ("a   ", change(MirrorAction::Resync { full: false })),
            ("a   ", change(MirrorAction::Delete { with_disks: false })),
            ("a   ", M::Create { id, name: name(), disks: Vec::new(), peer: name(), every_ms: 1 }),
        ];
        rows.into_iter().map(|(initials, request)| (initials, R::Mirrors(Box::new(request))))
    }

    #[test]
    fn each_role_may_make_the_requests_of_its_column() {
        let tenant = Role::Tenant(TenantId(1));
        for (initials, request) in table()
            .into_iter()
            .chain(snapshot_table())
            .chain(mirror_table())
        {
            for role in [Role::Admin, Role::Operator, Role::Viewer, tenant] {
                let principal = Principal {
                    role,
                    ..Principal::local()
                };
                let expected = initials.contains(&role_name(role)[..1]);
                let found = check_role(&principal, &request);
                assert_eq!(found.is_ok(), expected, "{role:?}: {request:?}");
            }
        }
    }

    #[test]
    fn changes_and_reads_of_data_are_audited_and_other_reads_are_not() {
        for (_, request) in table()
            .into_iter()
            .chain(snapshot_table())
            .chain(mirror_table())
        {
            let is_audited = describe(&request).is_some();
            let reads_data = matches!(
                request,
                R::Snapshots(S::Read { .. })
                    | R::Buckets(BucketRequest::ReadObject { .. })
                    | R::Kms(hedgerow_protocol::KmsRequest::ReadKeyFile)
            );
            let expected = !request.is_read_only() || reads_data;
            assert_eq!(is_audited, expected, "{request:?}");
        }
    }
}
