//! Words the conditions that nodes report: what hosts meet, why, and the cure.
//!
//! Invariant: a cause of a later release still gets its alert, with the node's own text.

use std::collections::BTreeMap;

use hedgerow_protocol::{CatchingUp, ClusterConditions, Condition, ConditionCause, Extensions};
use serde::Serialize;
use utoipa::ToSchema;

use crate::healing::counted;
use crate::health::DISK_WARNINGS_MAX;
use crate::{Alert, AlertKind, ClusterStatus, Health, Severity};

/// What makes the hosts of a disk, bucket or share wait or fail, or would at its next attach.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct DiskCondition {
    /// `key`, `recovery`, `space`, `metadata`, `write_quorum`, `read`, `attach`, `held`, `slow`,
    /// `bucket_key` or `events`; or `job` for a background job that cannot finish.
    pub cause: String,
    /// What it makes of the disk's health.
    pub health: Health,
    /// How long it has lasted.
    pub seconds: u64,
    /// The cause and the cure, in a sentence.
    pub message: String,
}

impl DiskCondition {
    /// The one in the fields of a disk's or a bucket's report.
    pub(crate) fn attached_to(fields: &Extensions) -> Option<Self> {
        let condition = Condition::attached_to(fields)?;
        Some(Self {
            cause: condition.cause.name().into(),
            health: match condition.cause {
                ConditionCause::JOB => Health::Ok,
                _ => health(condition.is_critical),
            },
            seconds: condition.seconds,
            message: message(&condition),
        })
    }
}

const fn health(is_critical: bool) -> Health {
    match is_critical {
        true => Health::Critical,
        false => Health::Degraded,
    }
}

/// What hosts meet, and the cure.
const fn explain(condition: &Condition) -> (&'static str, &'static str) {
    match condition.cause {
        ConditionCause::KEY => (
            "keys are unavailable, so encrypted disks cannot be attached and logins may wait",
            "restore the key service or the master key, and check with `hedgerow kms status`",
        ),
        ConditionCause::RECOVERY => (
            "I/O waits for the replay of a write log, or the recovery of staged writes",
            "start the nodes that hold them or make room there, or remove those that are lost \
             for good. If no copy is intact, see `hedgerow disk damage`",
        ),
        ConditionCause::SPACE => (
            "writes find no space",
            "delete or trim disks, delete snapshots, or add capacity",
        ),
        ConditionCause::METADATA => (
            "I/O waits for a metadata shard",
            "check the network, the free space and the first pool of the shard's nodes",
        ),
        ConditionCause::WRITE_QUORUM => (
            "writes get no quorum",
            "start or reconnect the disk's nodes, or add one in the failure domain that it lacks",
        ),
        ConditionCause::READ => (
            "reads reach no intact copy",
            "start or reconnect the disk's nodes, and check their devices",
        ),
        ConditionCause::ATTACH => (
            "it cannot be attached",
            "let a revert or shrink finish, and check that the node reaches the metadata nodes",
        ),
        ConditionCause::HELD => (
            "a host waits while it is in use elsewhere",
            "connect all of its hosts to one node, each under its own name, or disconnect the \
             other host",
        ),
        ConditionCause::SLOW => (
            "a request does not end",
            "`hedgerow why DISK` shows what it waits for",
        ),
        _ => explain_other(condition),
    }
}

/// The same for the causes that are not a step of a host's request.
const fn explain_other(condition: &Condition) -> (&'static str, &'static str) {
    match condition.cause {
        ConditionCause::REPLICA_LAG => (
            "a metadata replica lags",
            "check that node's network, load and first pool, and stop no other node meanwhile",
        ),
        ConditionCause::REPLICA_DAMAGED => (
            "a metadata replica is damaged",
            "check the drive of that node's first pool, and stop no other node meanwhile",
        ),
        ConditionCause::MTU => (
            "large packets are lost while small ones pass",
            "give that node's interface and switch port the MTU of the others",
        ),
        ConditionCause::DRIVE_HUNG => (
            "a drive does not answer",
            "check the drive and its cable, and take it offline if it stays so",
        ),
        ConditionCause::DRIVE_FAILING => (
            "a drive predicts its failure",
            "move any pools off it with `hedgerow pool drain`, and replace it",
        ),
        ConditionCause::ADDRESS => (
            match condition.is_critical {
                true => "a pair's address may not reach its active proxy",
                false => "a pair's address may not move as it should",
            },
            "see `hedgerow proxy list`, and check that node's interface and `pair.route_command`",
        ),
        ConditionCause::NOT_EXPORTED => (
            "no node exports it",
            "start a proxy, correct the tenant's with `hedgerow tenant set --proxies`, or correct \
             the gateways in their configuration",
        ),
        ConditionCause::DATA_DIRECTORY => (
            match condition.is_critical {
                true => "the data directory is full, so certificates cannot be renewed",
                false => "the data directory is nearly full",
            },
            "free space on the file system of that node's `data_directory`",
        ),
        ConditionCause::BUCKET_KEY => (
            "its objects with server-side encryption cannot be read, since their master key is lost",
            "give the key service that key and run `hedgerow kms rotate`, or delete the bucket",
        ),
        ConditionCause::EVENTS => (
            match condition.is_critical {
                true => "the event queue is full, so changes are refused",
                false => "events wait for delivery",
            },
            "check the receiver with `hedgerow destination test`, correct it with `hedgerow \
             destination set`, or remove the bucket's rules with `hedgerow bucket notify remove`",
        ),
        ConditionCause::WRITES_MISSING => (
            "acknowledged writes may be missing. Their blocks fail to read if they are known, and \
             otherwise read as they did before",
            "restart its hosts, check it as after a power loss or restore it, and then run \
             `hedgerow disk damage DISK --dismiss`",
        ),
        ConditionCause::JOB => (
            "a background job cannot finish",
            "it is retried. If `hedgerow disk damage` lists data, start its nodes, overwrite it or \
             accept its loss",
        ),
        ConditionCause::PREVIEW => (
            "a member runs a preview release",
            "the cluster is migrated, with no rollback: stop that node, and start the new build on it",
        ),
        _ => ("hosts wait or fail", "see the node's log"),
    }
}

fn message(condition: &Condition) -> String {
    let (what, cure) = explain(condition);
    let mut text = String::from(what);
    match (condition.node.as_str(), condition.seconds) {
        ("", _) => {}
        (node, 0) => text.push_str(&format!(", on node {node}")),
        (node, seconds) => text.push_str(&format!(", on node {node} for {seconds} s")),
    }
    if !condition.detail.is_empty() {
        text.push_str(&format!(" ({})", condition.detail));
    }
    format!("{text}: {cure}")
}

fn alert(condition: &Condition) -> Alert {
    let severity = match condition.is_critical {
        true => Severity::Critical,
        false => Severity::Warning,
    };
    let (text, node) = (message(condition), condition.node.as_str());
    let (kind, subject, text) = match (&condition.disk, condition.cause) {
        (Some((_, bucket)), ConditionCause::BUCKET_KEY) => {
            let text = format!("bucket {bucket}: {text}");
            (AlertKind::KeyUnavailable, bucket.as_str(), text)
        }
        (Some((_, bucket)), ConditionCause::EVENTS) => {
            let text = format!("bucket {bucket}: {text}");
            (AlertKind::EventsUndelivered, bucket.as_str(), text)
        }
        (Some((_, disk)), ConditionCause::WRITES_MISSING) => {
            let text = format!(
                "disk {disk}: {}",
                text.replace("damage DISK", &format!("damage {disk}"))
            );
            (AlertKind::WritesMissing, disk.as_str(), text)
        }
        (Some((_, disk)), ConditionCause::JOB) => {
            let text = format!("disk {disk}: {text}");
            (AlertKind::JobStalled, disk.as_str(), text)
        }
        (Some((_, disk)), ConditionCause::NOT_EXPORTED) => {
            let text = format!("disk {disk}: {text}");
            (AlertKind::NotExported, disk.as_str(), text)
        }
        (Some((_, disk)), _) => {
            let text = format!("disk {disk}: {text}");
            (AlertKind::IoBlocked, disk.as_str(), text)
        }
        (None, ConditionCause::KEY) => (AlertKind::KeyUnavailable, node, text),
        (None, ConditionCause::REPLICA_LAG) => (AlertKind::ReplicaLagging, node, text),
        // The detail of a stopped group has its own cure.
        (None, ConditionCause::REPLICA_DAMAGED) if condition.is_critical => {
            (AlertKind::ReplicaDamaged, node, condition.detail.clone())
        }
        (None, ConditionCause::REPLICA_DAMAGED) => (AlertKind::ReplicaDamaged, node, text),
        (None, ConditionCause::MTU) => (AlertKind::MtuMismatch, node, text),
        (None, ConditionCause::PREVIEW) => (AlertKind::UpgradeUnfinished, node, text),
        (None, ConditionCause::ADDRESS) => (AlertKind::PairAddress, node, text),
        (None, ConditionCause::DATA_DIRECTORY) => (AlertKind::DataDirectoryFull, node, text),
        (None, ConditionCause::DRIVE_HUNG) => (AlertKind::DriveHung, node, text),
        (None, ConditionCause::DRIVE_FAILING) => {
            let subject = format!("{node}/{}", condition.drive().unwrap_or_default());
            return Alert::new(AlertKind::DriveFailing, severity, &subject, text);
        }
        (None, _) => (AlertKind::IoBlocked, node, text),
    };
    Alert::new(kind, severity, subject, text)
}

/// Gives `status` the alerts of `conditions`, and lowers the health of the disks that they affect.
pub(crate) fn apply(conditions: &ClusterConditions, status: &mut ClusterStatus) {
    status
        .alerts
        .extend(conditions.conditions.iter().map(alert));
    let mut behind = CatchingUp::attached_to(&conditions.extensions).0;
    behind.extend(CatchingUp::unready_in(&conditions.extensions).0);
    behind.sort();
    behind.dedup();
    status.catching_up = behind;
    let affected = conditions.disks.iter();
    let affected: BTreeMap<u64, bool> = affected.map(|(disk, is)| (disk.0, *is)).collect();
    for disk in status.disk_health.iter_mut().flatten() {
        if let Some(is_critical) = affected.get(&disk.id) {
            disk.copies.health = disk.copies.health.max(health(*is_critical));
        }
    }
}

/// The alerts that [`apply`] has given `status`. Its other figures do not show their causes.
pub(crate) fn alerts(status: &ClusterStatus) -> impl Iterator<Item = &Alert> {
    use AlertKind::{
        DriveFailing, DriveHung, EventsUndelivered, IoBlocked, JobStalled, KeyUnavailable,
        MtuMismatch, ReplicaLagging,
    };
    let alerts = status.alerts.iter();
    alerts.filter(|alert| {
        if alert.kind == AlertKind::UpgradeUnfinished {
            // Only the alert about a node comes from a condition. The cluster's comes from figures.
            return !alert.subject.is_empty();
        }
        matches!(
            alert.kind,
            IoBlocked
                | KeyUnavailable
                | ReplicaLagging
                | AlertKind::ReplicaDamaged
                | MtuMismatch
                | DriveHung
                | DriveFailing
                | EventsUndelivered
                | JobStalled
                | AlertKind::WritesMissing
                | AlertKind::PairAddress
                | AlertKind::NotExported
                | AlertKind::DataDirectoryFull
        )
    })
}

/// A finding for each of those alerts, but only for the worst few about disks, events, drives and jobs.
pub(crate) fn findings(status: &ClusterStatus) -> Vec<(Health, String)> {
    const COUNTED: [(AlertKind, &str, &str); 6] = [
        (
            AlertKind::WritesMissing,
            "writes may be missing from",
            "more disk",
        ),
        (AlertKind::IoBlocked, "hosts wait for", "more disk"),
        (AlertKind::NotExported, "no node exports", "more disk"),
        (
            AlertKind::EventsUndelivered,
            "events wait in",
            "more bucket",
        ),
        (
            AlertKind::DriveFailing,
            "failure is predicted by",
            "more drive",
        ),
        (AlertKind::JobStalled, "jobs are stalled on", "more disk"),
    ];
    let health = |alert: &Alert| match alert.kind {
        // No copy is missing yet, and no host waits.
        AlertKind::DriveFailing | AlertKind::WritesMissing | AlertKind::JobStalled => Health::Ok,
        // A node that runs a preview already counts as down.
        AlertKind::UpgradeUnfinished => Health::Ok,
        AlertKind::NotExported | AlertKind::DataDirectoryFull
            if alert.severity == Severity::Warning =>
        {
            Health::Ok
        }
        // Hosts are served until the node's certificate expires.
        AlertKind::DataDirectoryFull => Health::Degraded,
        _ => health(alert.severity == Severity::Critical),
    };
    let finding = |alert: &Alert| (health(alert), alert.message.clone());
    let of_nodes = alerts(status).filter(|one| COUNTED.iter().all(|(kind, ..)| one.kind != *kind));
    let mut findings: Vec<_> = of_nodes.map(finding).collect();
    for (kind, what, noun) in COUNTED {
        let mut all = alerts(status).filter(|one| one.kind == kind);
        findings.extend(all.by_ref().take(DISK_WARNINGS_MAX).map(finding));
        if let Some(worst) = all.next() {
            let more = counted(1 + all.count() as u64, noun);
            let text = format!("{what} {more}: see `hedgerow alert list`");
            findings.push((health(worst), text));
        }
    }
    findings
}
