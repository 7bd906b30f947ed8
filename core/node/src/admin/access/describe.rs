//! Describes a change for the audit log. Pure.
//!
//! Invariants: a description holds no secret; every request has an arm, so a new one does not
//! compile until it is described or declared a read.

use hedgerow_env::VirtualDiskId;
use hedgerow_protocol::{
    AccessRequest, AdminRequest, BackupAction, BackupRequest, BackupScheduleRequest, BackupSubject,
    BucketChange, BucketRef, BucketRequest, BucketTransfer, DamageCursor, DamageRequest,
    DestinationRequest, DiskDeletion, DiskEdit, Edit, KmsRequest, MirrorAction, MirrorRequest,
    NewAccessKey, NewClone, PkiRequest, PlacementRule, PolicyChange, PoolChange, RecoveryRequest,
    Residence, Role, ScrubAction, SnapshotRef, SnapshotRequest, TenancyRequest, TokenGrant,
    TrashEntry, TrashId, TrashRequest,
};
use serde_json::Value;

/// The object of a change, as the request names it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::admin) enum Target {
    /// A name that needs no look-up; empty for the cluster as a whole.
    Named(String),
    /// A node's name or id.
    Node(String),
    DiskNamed(String),
    Disk(VirtualDiskId),
}

/// What a request asks for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::admin) struct Description {
    pub(in crate::admin) action: &'static str,
    pub(in crate::admin) target: Target,
    /// `key=value` pairs, separated by spaces.
    pub(in crate::admin) parameters: String,
}

impl Description {
    fn new(action: &'static str, target: Target) -> Self {
        Self {
            action,
            target,
            parameters: String::new(),
        }
    }

    pub(super) fn named(action: &'static str, name: impl Into<String>) -> Self {
        Self::new(action, Target::Named(name.into()))
    }

    /// Quotes a value that could be mistaken for further parameters.
    pub(super) fn with(mut self, key: &str, value: impl ToString) -> Self {
        let value = value.to_string();
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.,:/@".contains(c);
        let space = if self.parameters.is_empty() { "" } else { " " };
        self.parameters += &match !value.is_empty() && value.chars().all(is_plain) {
            true => format!("{space}{key}={value}"),
            false => format!("{space}{key}={value:?}"),
        };
        self
    }

    pub(super) fn given(self, key: &str, value: Option<impl ToString>) -> Self {
        match value {
            Some(value) => self.with(key, value),
            None => self,
        }
    }

    fn limit(self, key: &str, value: Option<u64>) -> Self {
        self.with(key, value.map_or("none".into(), |value| value.to_string()))
    }

    pub(super) fn flag(self, key: &str, is_set: bool) -> Self {
        self.given(key, is_set.then_some(true))
    }

    fn edited(self, key: &str, edit: &Edit<u64>) -> Self {
        match edit {
            Edit::Keep => self,
            Edit::Clear | Edit::Set(_) => self.limit(key, edit.applied_to(None)),
        }
    }

    /// The settings, as those of any disk read: without their secrets.
    fn disk_edit(self, edit: &DiskEdit) -> Self {
        let (_, _, settings) = TenancyRequest::ChangeDisk {
            name: String::new(),
            disk: VirtualDiskId(0),
            revision: 0,
            edit: edit.clone().into(),
        }
        .describe();
        let add = |description: Self, (key, value): (String, _)| description.with(&key, value);
        settings.into_iter().fold(self, add)
    }

    fn policy_change(self, change: &PolicyChange) -> Self {
        let data_centres = change.data_centres.as_ref();
        self.given("replication_factor", change.replication_factor)
            .given("placement", change.placement.map(placement))
            .given("residence", change.residence.map(Residence::name))
            .given("compression", change.compression)
            .given("client_cache", change.services().client_cache)
            .given("erasure", change.erasure().scheme_name())
            .given("erasure_after_seconds", change.erasure().after_seconds)
            .given("protected", change.protected)
            .given("clustered", change.makes_clustered().then_some(true))
            .given("data_centres", data_centres.map(|names| names.join(",")))
            .given("description", change.description.as_ref())
    }
}

/// The parameters of a request that replaces a whole value: the fields in which the JSON object
/// `after` differs from `before`, each with its new value. `null` is an object without fields.
pub(in crate::admin) fn describe_changes(before: &Value, after: &Value) -> String {
    let fields = after.as_object().or(before.as_object());
    let keys = fields.into_iter().flat_map(serde_json::Map::keys);
    let changed = keys.filter(|key| before[key.as_str()] != after[key.as_str()]);
    let add = |description: Description, key: &String| match &after[key.as_str()] {
        Value::Null => description.with(key, "none"),
        Value::String(text) => description.with(key, text),
        other => description.with(key, other),
    };
    changed.fold(Description::named("", ""), add).parameters
}

fn placement(rule: PlacementRule) -> &'static str {
    match rule {
        PlacementRule::Agnostic => "agnostic",
        PlacementRule::RackAware => "rack-aware",
        PlacementRule::DataCentreAware => "data-centre-aware",
    }
}

/// `None` for a read of metadata, and for the bookkeeping of idempotency keys and webhook deliveries.
#[rustfmt::skip] // One arm a line or two reads as a table.
pub(in crate::admin) fn describe(request: &AdminRequest) -> Option<Description> {
    use AdminRequest as R;
    let on_disk = |action, disk: &VirtualDiskId| Description::new(action, Target::Disk(*disk));
    let on_node = |action, node: &str| Description::new(action, Target::Node(node.into()));
    let on_url = |(action, url): (_, String)| Description::named(action, url);
    Some(match request {
        R::ResizeSeenDisk { disk, from_bytes, size_bytes, .. } => on_disk("disk.resize", disk)
            .with("size_bytes", size_bytes)
            .with("from_bytes", from_bytes),
        R::RenameDisk { disk, name, .. } => on_disk("disk.rename", disk).with("to", name),
        R::DeleteDiskById { disk } => on_disk("disk.delete", disk),
        R::SetDiskOptions { disk, protected, .. } =>
            on_disk("disk.set", disk).given("protected", *protected),
        R::SetPolicy(request) => on_disk("disk.set", &request.disk).policy_change(&request.change),
        R::AdmitClients { disk, clients } => on_disk("disk.admit", disk)
            .given("clients", clients.as_ref().map(|names| names.join(",")))
            .flag("all", clients.is_none()),
        R::SetDraining { node, draining: true } => on_node("node.drain", node),
        R::SetDraining { node, draining: false } => on_node("node.undrain", node),
        R::SetMaintenance { node, duration_ms: None, .. } => on_node("node.end-maintenance", node),
        R::SetMaintenance { node, duration_ms, force } => on_node("node.maintenance", node)
            .given("duration_ms", *duration_ms)
            .flag("force", *force),
        R::ChangePool { node, directory, change } =>
            on_node(pool_action(change), node).given("pool", Some(directory)),
        R::RemoveNode { node, check_only: false } => on_node("node.remove", node),
        R::Scrub { action: ScrubAction::Start { .. }, node } =>
            on_node("scrub.start", node.as_deref().unwrap_or_default()),
        R::SplitShard { group, .. } => Description::named("shard.split", group.0.to_string()),
        R::Finalise { level, ignore_down } => Description::named("cluster.upgrade", "")
            .with("level", level)
            .flag("ignore_down", *ignore_down),
        R::SetSettings { .. } => Description::named("cluster.set", ""),
        R::Access(request) => return describe_access(request),
        R::Tenancy(request) => return describe_tenancy(request),
        R::Trash(request) => return describe_trash(request),
        R::Peers(request) => return describe_peers(request),
        R::Pki(request) => return describe_pki(request),
        R::Pairs(request) => return describe_pairs(request),
        R::Paths(hedgerow_protocol::PathRequest::ClearReservations { disk, .. }) =>
            on_disk("disk.clear-reservations", disk),
        R::AlertLog(request) => return describe_silences(request),
        R::Snapshots(request) => return describe_snapshots(request),
        R::Backup(request) => return describe_backup(request),
        R::Buckets(request) => return describe_buckets(request),
        R::Kms(request) => return describe_kms(request),
        R::Mirrors(request) => return describe_mirrors(request),
        R::BackupSchedules(request) => return describe_backup_schedules(request),
        R::Damage(request) => return describe_damage(request),
        R::Recovery(request) => return describe_recovery(request),
        R::Monitoring(request) => return request.describe().map(on_url),
        R::Alerts(request) => return request.describe().map(on_url),
        R::ListDisks | R::ShowDisk { .. } | R::ReportDisk { .. } | R::ReportDisks
        | R::Status | R::ReportCluster | R::ReportHealth | R::ReportLevels
        | R::ReportSettings | R::ReportNode { .. } | R::RemoveNode { check_only: true, .. }
        | R::ReportSavings { .. } | R::ReportDrives { .. } | R::Paths(_) | R::ShareLocks(_)
        | R::Scrub { action: ScrubAction::Follow { .. } | ScrubAction::Latest, .. }
        | R::ReportRefusedHosts | R::ListShards | R::ShowSplit | R::Metrics(_)
        | R::Removed0(_) | R::Removed3(_) | R::Removed4(_) | R::Removed8(_) | R::Removed14(_)
        | R::Removed23(_) | R::WithErrorCodes { .. } | R::Conditional { .. } => return None,
    })
}

fn describe_trash(request: &TrashRequest) -> Option<Description> {
    use TrashRequest as R;
    let deleting = |action, it: &DiskDeletion| {
        let description = Description::named(action, &it.name);
        description.flag("force", it.force).flag("purge", it.purge)
    };
    let on =
        |action, name: &str, id: &TrashId| Description::named(action, name).with("id", id.disk.0);
    Some(match request {
        R::Delete(deletion) => deleting("disk.delete", deletion),
        R::DeleteBucket(deletion) => deleting("bucket.delete", deletion),
        R::Undelete { id, name } => on("trash.undelete", name, id),
        R::Purge { id, name } => on("trash.purge", name, id),
        R::List { .. } => return None,
    })
}

/// A purge by the cluster itself. `why_early` is set unless the entry has expired.
pub(super) fn describe_purge(entry: &TrashEntry, why_early: Option<&str>) -> Description {
    let action = why_early.map_or("trash.expire", |_| "trash.purge-early");
    Description::named(action, &entry.name)
        .with("id", entry.record.id.disk.0)
        .given("tenant", entry.tenant.as_ref())
        .given("reason", why_early)
}

#[rustfmt::skip] // One arm a line or two reads as a table.
fn describe_mirrors(request: &MirrorRequest) -> Option<Description> {
    use {MirrorAction as A, MirrorRequest as R};
    let on = |action, name: &str| Description::named(action, name);
    Some(match request {
        R::List(_) | R::Verify { .. } => return None,
        R::Create { name, disks, peer, every_ms, .. } => on("mirror.create", name)
            .with("peer", peer)
            .with("every_ms", every_ms)
            .with("disks", disks.join(",")),
        R::AddMembers(it) => on("mirror.add", &it.name).with("disks", it.disks.join(",")),
        R::RemoveMembers(it) => on("mirror.remove", &it.name).with("disks", it.disks.join(",")),
        R::Change { name, action, .. } => match *action {
            A::SetInterval(every_ms) => on("mirror.set", name).with("every_ms", every_ms),
            A::Sync => on("mirror.sync", name),
            A::Demote => on("mirror.demote", name),
            A::Promote { force } => on("mirror.promote", name).flag("force", force),
            A::Resync { full } => on("mirror.resync", name).flag("full", full),
            A::Delete { with_disks } => on("mirror.delete", name).flag("with_disks", with_disks),
        },
    })
}

#[rustfmt::skip] // As `describe`.
fn describe_silences(request: &hedgerow_protocol::AlertLogRequest) -> Option<Description> {
    use hedgerow_protocol::AlertLogRequest as R;
    Some(match request {
        R::Read { .. } | R::RecordFiring(_) | R::RecordEnded(_) => return None,
        R::Silence { pattern, duration_seconds, covers_critical, comment } =>
            Description::named("alert.silence", pattern)
                .with("duration_seconds", duration_seconds)
                .flag("critical", *covers_critical)
                .given("comment", Some(comment).filter(|text| !text.is_empty())),
        R::Unsilence(pattern) => Description::named("alert.unsilence", pattern),
    })
}

#[rustfmt::skip] // As `describe`.
fn describe_peers(request: &hedgerow_protocol::PeerRequest) -> Option<Description> {
    use hedgerow_protocol::PeerRequest as R;
    let listed = |all: &[String]| (!all.is_empty()).then(|| all.join(","));
    let label = |edit: &Edit<String>| {
        (*edit != Edit::Keep).then(|| edit.applied_to(None).unwrap_or_else(|| "none".into()))
    };
    Some(match request {
        R::List(_) => return None,
        R::Invite { name, lifetime_seconds, addresses, .. } =>
            Description::named("peer.invite", name)
                .with("lifetime_seconds", lifetime_seconds)
                .given("addresses", listed(addresses)),
        R::Add { name, ticket, addresses, .. } => Description::named("peer.add", name)
            .with("fingerprint", hex::encode(ticket.offer.identity.authority))
            .given("addresses", listed(addresses)),
        R::Set { name, edit } => Description::named("peer.set", name)
            .edited("bandwidth", &edit.bandwidth)
            .given("class", label(&edit.class))
            .given("tenant", label(&edit.tenant))
            .given("prefix", edit.prefix.as_ref())
            .given("addresses", edit.addresses.as_ref().map(|all| all.join(","))),
        R::Remove { name, force } => Description::named("peer.remove", name).flag("force", *force),
    })
}

fn describe_backup_schedules(request: &BackupScheduleRequest) -> Option<Description> {
    let BackupScheduleRequest::Set(subject, schedule) = request else {
        return None;
    };
    let named = |action| match subject {
        BackupSubject::Disk(name) | BackupSubject::Second(name) => {
            Description::new(action, Target::DiskNamed(name.clone()))
        }
        other => Description::named(action, other.to_string()),
    };
    Some(
        match schedule {
            None => named("backup-schedule.remove"),
            Some(schedule) => named("backup-schedule.set")
                .with("target", &schedule.target)
                .with("every_ms", schedule.every_ms)
                .given("keep_last", schedule.keep_last)
                .given("keep_within_ms", schedule.keep_within_ms)
                .given("keep_tiers", tiers_text(schedule.keep_tiers()))
                .flag("encrypt", schedule.encrypt)
                .flag("skip_lost", schedule.skip_lost),
        }
        .flag("second", matches!(subject, BackupSubject::Second(_))),
    )
}

fn tiers_text(tiers: hedgerow_protocol::KeepTiers) -> Option<String> {
    let counts = tiers.shown().map(|(name, count)| format!("{name}:{count}"));
    (!tiers.is_empty()).then(|| Vec::from_iter(counts).join(","))
}

/// Of the requests of one walk, only the first is described.
fn describe_damage(request: &DamageRequest) -> Option<Description> {
    match request {
        DamageRequest::Accept { nodes, cursor } if *cursor == DamageCursor::default() => {
            Some(Description::named("cluster.accept-loss", "").with("nodes", nodes.join(",")))
        }
        DamageRequest::AcceptCorrupt { nodes, after: None } => {
            Some(Description::named("cluster.accept-corruption", "").with("nodes", nodes.join(",")))
        }
        DamageRequest::Dismiss { disk } => Some(Description::named("disk.dismiss-damage", disk)),
        DamageRequest::Accept { .. }
        | DamageRequest::AcceptCorrupt { .. }
        | DamageRequest::Ranges { .. }
        | DamageRequest::CorruptRanges { .. }
        | DamageRequest::Rows { .. } => None,
    }
}

fn describe_recovery(request: &RecoveryRequest) -> Option<Description> {
    use RecoveryRequest as R;
    match request {
        R::Finish => Some(Description::named("recovery.finish", "")),
        R::Dump { cursor, node: None } => Some(Description::named(
            "metadata.dump",
            cursor.group.0.to_string(),
        )),
        R::Dump { .. } | R::Run(_) | R::Stage { .. } | R::Report => None,
    }
}

fn describe_pairs(request: &hedgerow_protocol::PairRequest) -> Option<Description> {
    use hedgerow_protocol::PairRequest as R;
    match request {
        R::List => None,
        R::Failover { pair, .. } => Some(Description::named("pair.failover", pair)),
        R::Remove { pair } => Some(Description::named("pair.remove", pair)),
    }
}

fn describe_access(request: &AccessRequest) -> Option<Description> {
    match request {
        AccessRequest::CreateToken(token) => {
            let (role, tenant) = match &token.grant {
                TokenGrant::Admin => ("admin", None),
                TokenGrant::Operator => ("operator", None),
                TokenGrant::Viewer => ("viewer", None),
                TokenGrant::Tenant(name) => ("tenant", Some(name)),
            };
            let description = Description::named("token.create", &token.name)
                .with("role", role)
                .given("tenant", tenant)
                .limit("lifetime_seconds", token.lifetime_seconds);
            Some(description.flag("replace", token.replace))
        }
        AccessRequest::RevokeToken { name, .. } => Some(Description::named("token.revoke", name)),
        AccessRequest::Confirm(None) => {
            Some(Description::named("recovery.confirm", "").flag("all", true))
        }
        AccessRequest::Confirm(Some((kind, name))) => {
            Some(Description::named("recovery.confirm", name).with("kind", kind.name()))
        }
        AccessRequest::Authenticate(_)
        | AccessRequest::ListSuspended
        | AccessRequest::ListTokens
        | AccessRequest::Audit(_)
        | AccessRequest::Tasks(_)
        | AccessRequest::Idempotency(_) => None,
    }
}

fn describe_tenancy(request: &TenancyRequest) -> Option<Description> {
    if request.is_read_only() {
        return None;
    }
    let (action, name, parameters) = request.describe();
    let target = match request {
        // The id decides which disk is changed, whatever name comes with it.
        TenancyRequest::ChangeDisk { disk, .. }
        | TenancyRequest::DeleteUnattachedDisk { disk, .. } => Target::Disk(*disk),
        _ => Target::Named(name),
    };
    let add = |description: Description, (key, value): (String, _)| description.with(&key, value);
    Some((parameters.into_iter()).fold(Description::new(action, target), add))
}

#[rustfmt::skip] // One arm a line or two reads as a table.
fn describe_snapshots(request: &SnapshotRequest) -> Option<Description> {
    use SnapshotRequest as R;
    let on_disk = |action, disk: &VirtualDiskId| Description::new(action, Target::Disk(*disk));
    // The id decides which snapshot is meant, whatever label comes with it.
    let on_snapshot = |action, snapshot: &SnapshotRef| on_disk(action, &snapshot.id.disk)
        .with("watermark", snapshot.id.watermark.0)
        .with("snapshot", &snapshot.label);
    Some(match request {
        R::Create { disks, name, keep_ms, .. } =>
            Description::named("snapshot.create", disks.join(","))
                .with("name", name)
                .given("keep_ms", *keep_ms),
        R::Delete { snapshot, force } =>
            on_snapshot("snapshot.delete", snapshot).flag("force", *force),
        R::Hold { snapshot, hold, is_held: true } =>
            on_snapshot("snapshot.hold", snapshot).with("hold", hold),
        R::Hold { snapshot, hold, is_held: false } =>
            on_snapshot("snapshot.release", snapshot).with("hold", hold),
        R::Revert { snapshot, .. } => on_snapshot("snapshot.revert", snapshot),
        R::RevertDisk { snapshot, takes_undo, .. } =>
            on_snapshot("snapshot.revert", snapshot).flag("no_undo", !*takes_undo),
        R::Read { snapshot, .. } => on_snapshot("snapshot.read", snapshot),
        R::Clone(clone) => describe_clone(clone),
        R::Flatten { disk, .. } => on_disk("disk.flatten", disk),
        R::SetSchedule { disk, schedule, .. } => on_disk("disk.schedule", disk)
            .limit("every_ms", schedule.map(|schedule| schedule.every_ms))
            .given("keep_ms", schedule.map(|schedule| schedule.keep_ms)),
        R::SetTieredSchedule { disk, schedule, tiers, .. } => on_disk("disk.schedule", disk)
            .with("every_ms", schedule.every_ms)
            .with("keep_ms", schedule.keep_ms)
            .given("keep_tiers", tiers_text(*tiers)),
        R::Write { disk, .. } | R::Fill { disk, .. } => on_disk("disk.write", disk),
        R::RenewGrants { disk, .. } => on_disk("disk.pause", disk),
        R::List { .. } | R::Show { .. } | R::Space { .. } | R::Family { .. } | R::Diff { .. }
        | R::FindUnreadable { .. } => return None,
    })
}

fn describe_clone(clone: &NewClone) -> Description {
    Description::named("disk.clone", &clone.name)
        .with("parent", &clone.disk)
        .given("snapshot", clone.snapshot.as_ref())
        .given("size_bytes", clone.size_bytes)
        .flag("read_only", clone.is_read_only)
        .disk_edit(&clone.edit)
}

#[rustfmt::skip] // One arm a line or two reads as a table.
fn describe_buckets(request: &BucketRequest) -> Option<Description> {
    use BucketRequest as R;
    // The handlers refuse a name that is not that of the id.
    let on_bucket = |action, bucket: &BucketRef| Description::named(action, &bucket.name);
    Some(match request {
        R::Create(new) => Description::named("bucket.create", &new.name)
            .given("container", new.container.as_ref())
            .given("partitions", new.partitions)
            .disk_edit(&new.settings),
        R::SetQuota { bucket, bytes, objects } => on_bucket("bucket.set", bucket)
            .edited("quota_bytes", bytes)
            .edited("quota_objects", objects),
        R::Delete { bucket, force } => on_bucket("bucket.delete", bucket).flag("force", *force),
        R::ReadObject { name, key } => Description::named("object.read", name).with("key", key),
        R::PutObject { bucket, object, .. } => on_bucket("object.put", bucket)
            .with("size_bytes", object.content.size)
            .with("key", &object.key),
        R::DeleteObject { bucket, key } => on_bucket("object.delete", bucket).with("key", key),
        R::Versions(request) => return super::versions::describe(request),
        R::Import { bucket, .. } => on_bucket("bucket.import", bucket),
        R::CreateKey(new) => describe_new_key(new),
        R::Configure { bucket, change } => describe_change(on_bucket("bucket.set", bucket), change),
        R::Destinations(request) => return describe_destinations(request),
        R::DeleteKey { id, name } => Description::named("key.delete", name).with("id", id),
        R::Transfer(transfer) => return describe_bucket_transfer(transfer),
        R::List { .. } | R::Find { .. } | R::Show { .. } | R::ListObjects { .. }
        | R::BeginUpload { .. } | R::ListKeys | R::ShowConfig { .. } => return None,
    })
}

fn describe_new_key(new: &NewAccessKey) -> Description {
    let action = if new.is_imported() {
        "key.import"
    } else {
        "key.create"
    };
    let limits = new.limits().unwrap_or_default();
    let scopes = Some(limits.scopes.join(" ")).filter(|scopes| !scopes.is_empty());
    Description::named(action, &new.name)
        .with("id", new.id())
        .given("tenant", new.tenant.as_ref())
        .given("class", new.class.as_ref())
        .flag("read_only", new.read_only)
        .flag("replace", new.replace)
        .flag("policy", limits.policy.is_some())
        .given("expires", limits.expires)
        .given("issuer", limits.trust.as_ref().map(|trust| &trust.issuer))
        .given(
            "subjects",
            limits.trust.map(|trust| trust.subjects.join(" ")),
        )
        .given("buckets", scopes)
}

fn describe_change(of_bucket: Description, change: &BucketChange) -> Description {
    match change {
        BucketChange::Versioning(is_enabled) => of_bucket.with("versioning", is_enabled),
        BucketChange::Policy(policy) => of_bucket.with("policy", policy.is_some()),
        BucketChange::Lifecycle(rules) => of_bucket.with("lifecycle_rules", rules.len()),
        BucketChange::Notifications(rules) => of_bucket.with("notification_rules", rules.len()),
        BucketChange::EventQueueLimit(limit) => of_bucket.with("event_queue_limit", limit),
    }
}

fn describe_destinations(request: &DestinationRequest) -> Option<Description> {
    Some(match request {
        DestinationRequest::List => return None,
        DestinationRequest::Set {
            name,
            webhook,
            tenant,
        } => Description::named("destination.set", name)
            .with("url", webhook.url.redacted())
            .given("tenant", tenant.as_ref()),
        DestinationRequest::Delete { name } => Description::named("destination.delete", name),
        DestinationRequest::Test { name } => Description::named("destination.test", name),
    })
}

fn describe_bucket_transfer(transfer: &BucketTransfer) -> Option<Description> {
    Some(match transfer {
        BucketTransfer::Diff { .. } => return None,
        BucketTransfer::Read { snapshot, .. } | BucketTransfer::ReadRows { snapshot, .. } => {
            Description::new("snapshot.read", Target::Disk(snapshot.id.disk))
                .with("watermark", snapshot.id.watermark.0)
                .with("snapshot", &snapshot.label)
        }
        BucketTransfer::Create { new, .. } => Description::named("bucket.create", &new.name)
            .given("partitions", new.partitions)
            .disk_edit(&new.settings),
        BucketTransfer::Restore { bucket, .. } => {
            Description::named("bucket.restore", &bucket.name)
        }
    })
}

fn describe_kms(request: &KmsRequest) -> Option<Description> {
    Some(match request {
        KmsRequest::Status => return None,
        KmsRequest::ReadKeyFile => Description::named("kms.key-file.read", ""),
        KmsRequest::Rotate { key, ignore_down } => Description::named("kms.rotate", "")
            .given("key", key.as_ref())
            .flag("ignore_down", *ignore_down),
        KmsRequest::Rewrap { master } => Description::named("kms.rewrap", "").with("key", master),
        KmsRequest::WrapBackupKey { earlier, disk } => {
            Description::named("backup-key.wrap", disk).flag("new", earlier.is_none())
        }
        KmsRequest::OpenDiskBackupKey {
            backup,
            rewrap: true,
            ..
        } => Description::named("backup-key.wrap", backup),
        KmsRequest::CheckBackupKey { key, backup } => {
            Description::named("backup-key.check", backup).with("key", &key.master)
        }
        KmsRequest::OpenBackupKey { key, backup }
        | KmsRequest::OpenDiskBackupKey { key, backup, .. } => {
            Description::named("backup-key.open", backup).with("key", &key.master)
        }
    })
}

fn describe_backup(request: &BackupRequest) -> Option<Description> {
    use BackupRequest as R;
    match request {
        R::ListTargets | R::OpenTarget { .. } | R::Report { .. } => None,
        R::AddTarget(target) | R::CheckTarget(target) => {
            let action = match request {
                R::AddTarget(_) => "backup-target.add",
                _ => "backup-target.check",
            };
            let endpoint = target.s3.as_ref().and_then(|s3| s3.endpoint.as_ref());
            let description = Description::named(action, &target.name);
            Some((description.with("url", &target.url)).given("endpoint", endpoint))
        }
        R::RemoveTarget { name } => Some(Description::named("backup-target.remove", name)),
        R::Start {
            action,
            target,
            parameters,
            ..
        } => {
            let action = match action {
                BackupAction::Create => "backup.create",
                BackupAction::Verify => "backup.verify",
                BackupAction::Restore => "backup.restore",
                BackupAction::Delete => "backup.delete",
                BackupAction::Expire => "backup.expire",
            };
            let is_plain = |key: &str| key.bytes().all(|b| b.is_ascii_lowercase() || b == b'_');
            let add = |description: Description, (key, value): &(String, String)| {
                description.given(key, is_plain(key).then_some(value))
            };
            Some((parameters.iter()).fold(Description::named(action, target), add))
        }
    }
}

fn describe_pki(request: &PkiRequest) -> Option<Description> {
    if request.is_read_only() {
        return None;
    }
    let (action, name) = request.describe();
    let description = Description::named(action, name);
    Some(match request {
        PkiRequest::CreateCredential {
            role,
            lifetime_seconds,
            ..
        } => {
            (description.with("role", role_name(*role))).with("lifetime_seconds", lifetime_seconds)
        }
        PkiRequest::CreateJoinToken {
            lifetime_seconds, ..
        } => description.with("lifetime_seconds", lifetime_seconds),
        PkiRequest::CreateHostCertificate {
            tenant,
            lifetime_seconds,
            ..
        } => {
            let tenant = tenant.as_deref().unwrap_or("none");
            (description.with("tenant", tenant)).with("lifetime_seconds", lifetime_seconds)
        }
        PkiRequest::Join { id, .. } => description.with("join_token", format!("{id:016x}")),
        _ => description,
    })
}

fn pool_action(change: &PoolChange) -> &'static str {
    match change {
        PoolChange::Add(_) => "pool.add",
        PoolChange::Drain => "pool.drain",
        PoolChange::CancelDrain => "pool.undrain",
        _ => "pool.remove",
    }
}

pub(super) fn role_name(role: Role) -> &'static str {
    match role {
        Role::Admin => "admin",
        Role::Operator => "operator",
        Role::Viewer => "viewer",
        Role::Tenant(_) => "tenant",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_description_cannot_pass_for_other_parameters() {
        let change = PolicyChange {
            replication_factor: Some(2),
            description: Some("x protected=true\n".into()),
            ..PolicyChange::default()
        };
        let described = Description::named("disk.set", "a").policy_change(&change);
        let expected = r#"replication_factor=2 description="x protected=true\n""#;
        assert_eq!(described.parameters, expected);
    }
}
