//! The series about the whole cluster: the figures of `hedgerow status`. Every node reports them.
//!
//! Invariant: a label with a fixed set of values has a sample for each, so that rules see zeros.

use hedgerow_admin::{
    AlertKind, BackupSummary, ClusterStatus, Coding, Exposition, Health, Mirror, Savings, Severity,
    mirror_alerts,
};
use hedgerow_env::{Scheme, WallTime};
use hedgerow_protocol::{ActivityKind, BackupJobState, NodeState};

const HEALTHS: [(Health, &str); 3] = [
    (Health::Ok, "ok"),
    (Health::Degraded, "degraded"),
    (Health::Critical, "critical"),
];
const NODE_STATES: [(NodeState, &str); 3] = [
    (NodeState::Up, "up"),
    (NodeState::Draining, "draining"),
    (NodeState::Down, "down"),
];
const ACTIVITIES: [(ActivityKind, &str); 4] = [
    (ActivityKind::Rebuild, "rebuild"),
    (ActivityKind::Drain, "drain"),
    (ActivityKind::Policy, "policy"),
    (ActivityKind::Rebalance, "rebalance"),
];

pub(super) fn status(
    page: &mut Exposition,
    status: Option<&ClusterStatus>,
    mirrors: &[Mirror],
    now: WallTime,
) {
    let help = "Whether this node could collect the cluster's status; if not, the other \
                hedgerow_cluster series are missing.";
    page.gauge("hedgerow_cluster_up", help, &[], u8::from(status.is_some()));
    if let Some(status) = status {
        health(page, status);
        totals(page, status);
        erasure(page, status);
        activities(page, status);
        backups(page, &status.backups);
        issued(page, status);
        alerts(page, status, mirrors, now);
    }
}

fn health(page: &mut Exposition, status: &ClusterStatus) {
    for (health, name) in HEALTHS {
        let (labels, is_so) = ([("health", name)], u8::from(status.health == health));
        let help = "1 for the cluster's present health, 0 for the others.";
        page.gauge("hedgerow_cluster_health", help, &labels, is_so);
        if let Some(disks) = &status.disk_health {
            let disks = disks.iter().filter(|disk| disk.copies.health == health);
            let help = "Disks by the health of their copies.";
            page.gauge(
                "hedgerow_cluster_disks_by_health",
                help,
                &labels,
                disks.count(),
            );
        }
    }
    for (state, name) in NODE_STATES {
        let current = status
            .nodes
            .iter()
            .filter(|node| node.replaced_by.is_none());
        let nodes = current.filter(|node| node.state == state).count();
        page.gauge(
            "hedgerow_cluster_nodes",
            "Nodes by state.",
            &[("state", name)],
            nodes,
        );
    }
}

fn totals(page: &mut Exposition, status: &ClusterStatus) {
    let mut gauge = |name, help, value: Option<u64>| {
        if let Some(value) = value {
            page.gauge(name, help, &[], value);
        }
    };
    let (help, level) = ("The cluster's feature level.", status.feature_level);
    gauge("hedgerow_cluster_feature_level", help, Some(level.into()));
    gauge(
        "hedgerow_cluster_disks",
        "Virtual disks.",
        Some(status.disks),
    );
    let help = "The configured capacity of all pools that hold data.";
    gauge(
        "hedgerow_cluster_capacity_bytes",
        help,
        Some(status.capacity_bytes),
    );
    let help = "The raw space in use, in the pools that reported.";
    gauge("hedgerow_cluster_used_bytes", help, status.used_bytes);
    let help = "The raw space that writes can still take.";
    gauge(
        "hedgerow_cluster_available_bytes",
        help,
        status.available_bytes,
    );
    let (help, bytes) = (
        "Copies that no live node holds.",
        status.under_replicated_bytes,
    );
    gauge("hedgerow_cluster_under_replicated_bytes", help, Some(bytes));
    let help = "Copies that exist but are to move.";
    gauge(
        "hedgerow_cluster_misplaced_bytes",
        help,
        status.misplaced_bytes,
    );
    let help = "Copies that were found damaged and are not repaired yet.";
    gauge(
        "hedgerow_cluster_damaged_copies",
        help,
        Some(status.damaged),
    );
    let (help, shards) = ("Metadata shards.", status.shards.len() as u64);
    gauge("hedgerow_cluster_shards", help, Some(shards));
    let (help, silent) = (
        "Shards without a leader.",
        status.silent_groups.len() as u64,
    );
    gauge("hedgerow_cluster_leaderless_shards", help, Some(silent));
}

fn erasure(page: &mut Exposition, status: &ClusterStatus) {
    for scheme in Scheme::ALL {
        let space = status
            .outlook
            .erasure
            .iter()
            .find(|it| it.scheme == *scheme);
        let (name, bytes) = (scheme.to_string(), space.map_or(0, |it| it.usable_bytes));
        let help = "How much more data fits with each erasure scheme; 0 with too few nodes.";
        let labels = [("scheme", name.as_str())];
        page.gauge(
            "hedgerow_cluster_erasure_usable_bytes",
            help,
            &labels,
            bytes,
        );
    }
    if status.disk_health.is_none() {
        return;
    }
    let coded = || status.outlook.disk_coding.values();
    let sum = |figure: fn(&Coding) -> u64| coded().map(figure).sum::<u64>();
    for (state, bytes) in [
        ("coded", sum(|it| it.coded_bytes)),
        ("waiting", sum(|it| it.waiting_bytes)),
        ("dead", sum(|it| it.dead_bytes)),
    ] {
        let help = "The data of erasure-coded disks, without parity or further copies.";
        page.gauge(
            "hedgerow_cluster_erasure_bytes",
            help,
            &[("state", state)],
            bytes,
        );
    }
    let help = "The raw space that fragments take, with parity and dead data.";
    let bytes = sum(|it| it.fragment_bytes);
    page.gauge("hedgerow_cluster_erasure_fragment_bytes", help, &[], bytes);
    let help = "Disks with waiting data that cannot be converted now.";
    let blocked = coded().filter_map(Coding::blockage).count();
    page.gauge("hedgerow_cluster_erasure_blocked_disks", help, &[], blocked);
}

pub(super) fn savings(page: &mut Exposition, savings: &Savings) {
    for (by, bytes) in [
        ("thin_provisioning", savings.thin_provisioning_bytes),
        ("deduplication", savings.deduplication_bytes),
        ("compression", savings.compression_bytes),
    ] {
        let help = "What each technique saves of one copy.";
        page.gauge("hedgerow_cluster_saved_bytes", help, &[("by", by)], bytes);
    }
    let mut gauge = |name, help, value: u64| page.gauge(name, help, &[], value);
    let (help, bytes) = ("The sizes of all block disks.", savings.provisioned_bytes);
    gauge("hedgerow_cluster_provisioned_bytes", help, bytes);
    let help = "The data of disks, buckets and snapshots.";
    gauge(
        "hedgerow_cluster_logical_bytes",
        help,
        savings.logical_bytes,
    );
    let help = "One copy of that data, after deduplication and compression.";
    gauge("hedgerow_cluster_stored_bytes", help, savings.stored_bytes);
    let (help, age) = ("The age of the figures on savings.", savings.age_seconds);
    gauge("hedgerow_cluster_savings_age_seconds", help, age);
}

fn backups(page: &mut Exposition, backups: &BackupSummary) {
    let BackupSummary {
        ok,
        pending,
        failed,
        overdue,
        ..
    } = *backups;
    for (state, count) in BackupJobState::ALL
        .into_iter()
        .zip([ok, pending, failed, overdue])
    {
        let help = "Disks with a backup schedule, and the metadata, by the state of their backups.";
        page.gauge(
            "hedgerow_cluster_scheduled_backups",
            help,
            &[("state", state.name())],
            count,
        );
    }
    let help = "The age of the oldest among their last good backups; 0 without any.";
    let age = backups.oldest_age_seconds.unwrap_or(0);
    page.gauge("hedgerow_cluster_backup_age_seconds", help, &[], age);
}

fn issued(page: &mut Exposition, status: &ClusterStatus) {
    let mut series = Vec::new();
    for (one, expires) in status.issued_expiries() {
        let labels = [
            ("kind", one.kind.name()),
            ("name", one.name.as_str()),
            ("tenant", one.tenant.as_deref().unwrap_or_default()),
        ];
        series.push((labels, one.created, expires));
    }
    for (labels, _, expires) in &series {
        let name = "hedgerow_cluster_credential_expiry_timestamp_seconds";
        let help =
            "When a token, access key, credential or host certificate expires, in Unix time.";
        page.gauge(name, help, labels, expires.0 / 1000);
    }
    for (labels, created, expires) in &series {
        let name = "hedgerow_cluster_credential_warning_timestamp_seconds";
        let help = "When the alert about that expiry begins, in Unix time.";
        let due = hedgerow_admin::expiry_warning_time(*created, *expires);
        page.gauge(name, help, labels, due.0 / 1000);
    }
    let help = "Tokens, keys, credentials, host certificates and peers that a recovery suspended.";
    let suspended = status.issued.iter().filter(|one| one.is_suspended).count();
    page.gauge(
        "hedgerow_cluster_suspended_credentials",
        help,
        &[],
        suspended,
    );
}

fn activities(page: &mut Exposition, status: &ClusterStatus) {
    for (kind, name) in ACTIVITIES {
        let progress = status.activities.iter().find(|one| one.kind == kind);
        let (done, left, containers) = progress.map_or((0, 0, 0), |progress| {
            (
                progress.done_bytes,
                progress.left_bytes,
                progress.containers,
            )
        });
        let mut gauge = |metric, help, value| page.gauge(metric, help, &[("kind", name)], value);
        let help = "What the rebuild or move under way has copied.";
        gauge("hedgerow_cluster_rebuild_done_bytes", help, done);
        let help = "What the rebuild or move under way has yet to copy.";
        gauge("hedgerow_cluster_rebuild_backlog_bytes", help, left);
        let help = "Containers that the rebuild or move under way has not finished.";
        gauge(
            "hedgerow_cluster_rebuild_backlog_containers",
            help,
            containers,
        );
    }
}

fn alerts(page: &mut Exposition, status: &ClusterStatus, mirrors: &[Mirror], now: WallTime) {
    let alerts = [status.alerts_at(now), mirror_alerts(mirrors)].concat();
    for (severity, name) in [
        (Severity::Critical, "critical"),
        (Severity::Warning, "warning"),
    ] {
        let firing = alerts
            .iter()
            .filter(|alert| alert.severity == severity)
            .count();
        let help = "Alerts that are firing.";
        page.gauge(
            "hedgerow_cluster_alerts",
            help,
            &[("severity", name)],
            firing,
        );
        let unexported = (alerts.iter())
            .filter(|alert| alert.kind == AlertKind::NotExported && alert.severity == severity);
        let (metric, help) = (
            "hedgerow_cluster_unexported_disks",
            "Disks, shares and buckets that no node can serve, up to 256.",
        );
        page.gauge(metric, help, &[("severity", name)], unexported.count());
    }
    let is_unfinished = (alerts.iter()).any(|alert| alert.kind == AlertKind::UpgradeUnfinished);
    let help = "Whether the nodes run a new release, and `hedgerow cluster upgrade` is still due.";
    let name = "hedgerow_cluster_upgrade_unfinished";
    page.gauge(name, help, &[], u8::from(is_unfinished));
}
