//! The findings that come from comparing nodes, and from the cluster's status. Pure.

use hedgerow_admin::{
    Alert, AlertKind, ClusterStatus, DiskDetails, ErrorCode, KmsNodeState, KmsStatus, Severity,
    TrashedDisk,
};
use hedgerow_protocol::{CLOCK_SKEW_MS_MAX, InspectionFinding as Finding};

use super::survey::{Inspected, Survey};
use super::{broken, warning};
use crate::render;

/// Clocks that are synchronised at all are much closer.
const SKEW_WARNING_MS: u64 = 5000;
/// Of the names in one finding.
const NAMES_MAX: usize = 5;

fn some_of(names: &[&str]) -> String {
    first_of(names, NAMES_MAX)
}

pub(super) fn first_of(names: &[&str], most: usize) -> String {
    let shown = names[..names.len().min(most)].join(", ");
    match names.len().saturating_sub(most) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

/// The trash is worth a word only where space is short.
pub(super) fn trash(status: &ClusterStatus, entries: &[TrashedDisk]) -> Option<Finding> {
    let is_short = (status.alerts.iter()).any(|alert| alert.kind == AlertKind::NearlyFull);
    (is_short && !entries.is_empty()).then(|| {
        let message = format!("the trash takes space: {}", crate::trash::summary(entries));
        let cure = "undelete what you need from `hedgerow trash list` now, since a full pool \
                    purges it early; `hedgerow trash purge` frees the rest";
        warning("file_systems", message, cure)
    })
}

pub(super) fn reachability(survey: &Survey) -> Vec<Finding> {
    const CHECK: &str = "reachability";
    let (mut findings, views) = (Vec::new(), survey.nodes.iter().map(|it| &it.inspection));
    for (address, error) in &survey.silent {
        let seen = views
            .clone()
            .flat_map(|it| &it.peers)
            .filter(|it| it.address == *address);
        let peer = seen.max_by_key(|it| it.is_reachable);
        if peer.is_some_and(|peer| has_wrong_mtu(survey.status.as_ref(), &peer.name)) {
            continue;
        }
        let who = peer.map_or(address.clone(), |it| format!("{} at {address}", it.name));
        let message = format!("{who} does not answer: {error}");
        findings.push(match (error.code, peer) {
            (ErrorCode::Unauthenticated | ErrorCode::Forbidden, _) => broken(
                CHECK,
                message,
                "give a credential of this cluster with --credential",
            ),
            (_, Some(peer)) if peer.may_be_down => warning(
                CHECK,
                message,
                "it is drained or in maintenance: finish that work",
            ),
            (ErrorCode::Unreachable, Some(peer))
                if peer.is_reachable == Some(true) && survey.is_up(&peer.name) =>
            {
                warning(
                    CHECK,
                    message,
                    "the other nodes reach it: run this on one of them",
                )
            }
            (_, None) if survey.status.is_some() => warning(
                CHECK,
                message,
                "it is no node of the cluster: take it out of `seeds` or --connect",
            ),
            _ => broken(
                CHECK,
                message,
                "start it (`systemctl start hedgerow`), read its log, and open its RPC port",
            ),
        });
    }
    // The alert names the cause, and these would blame the healthy nodes too.
    let is_explained = |name: &str| has_wrong_mtu(survey.status.as_ref(), name);
    for view in views.filter(|view| !is_explained(&view.name)) {
        let cut = view
            .peers
            .iter()
            .filter(|it| it.is_reachable == Some(false) && survey.has(&it.name));
        let cut = cut.filter(|peer| !is_explained(&peer.name));
        let cut = Vec::from_iter(cut.map(|peer| &*peer.name));
        if !cut.is_empty() {
            let message = format!("{} cannot connect to {}", view.name, some_of(&cut));
            findings.push(broken(
                CHECK,
                message,
                "open the RPC port between them, and check their `advertise`",
            ));
        }
    }
    findings
}

fn has_wrong_mtu(status: Option<&ClusterStatus>, node: &str) -> bool {
    let mut alerts = status.iter().flat_map(|status| &status.alerts);
    alerts.any(|alert| alert.kind == AlertKind::MtuMismatch && alert.subject == node)
}

impl Survey {
    fn is_up(&self, name: &str) -> bool {
        self.status
            .as_ref()
            .is_some_and(|it| it.silent_nodes.iter().all(|silent| silent != name))
    }
}

/// This machine's clock breaks a tie.
pub(super) fn clocks(nodes: &[Inspected]) -> Vec<Finding> {
    let mut offsets = Vec::from_iter(nodes.iter().map(|node| node.offset_ms));
    offsets.extend(offsets.len().is_multiple_of(2).then_some(0));
    offsets.sort_unstable();
    let median = offsets[offsets.len() / 2];
    let finding = |node: &Inspected| {
        let skew_ms = Some(node.offset_ms.abs_diff(median)).filter(|ms| *ms > SKEW_WARNING_MS)?;
        let side = if node.offset_ms > median {
            "ahead of"
        } else {
            "behind"
        };
        let (name, seconds) = (&node.inspection.name, skew_ms / 1000);
        let message = format!("the clock of {name} is {seconds} s {side} the others");
        let cure = "synchronise it with NTP (`timedatectl set-ntp true`)";
        Some(Finding {
            is_broken: skew_ms > CLOCK_SKEW_MS_MAX,
            ..warning("clocks", message, cure)
        })
    };
    nodes.iter().filter_map(finding).collect()
}

fn cure(kind: AlertKind) -> &'static str {
    use AlertKind as K;
    match kind {
        K::NoQuorum | K::NodeDown => "start the nodes that are down, or replace them",
        K::ReplicaLagging => "check the network to that node, its load and its first pool",
        K::ReplicaDamaged => {
            "do what the message says, and check the drive of the node's first pool"
        }
        K::MtuMismatch => "compare `ip link` on the nodes, and test with `ping -M do -s SIZE`",
        K::PairAddress => "see that node's log, and run its `pair.route_command` by hand",
        K::DriveHung => "see the node's kernel log; `hedgerow pool --help` replaces a drive",
        K::DriveFailing => "drain its pool and replace the drive: `hedgerow pool --help`",
        K::ClockSkew => "synchronise the nodes' clocks with NTP",
        K::KeyUnavailable => "bring the key service or file back; see `hedgerow kms status`",
        K::PoolFailed => "check the drive, and reopen or replace the pool: `hedgerow pool --help`",
        K::NearlyFull => "delete or trim disks and snapshots, or add a pool or a node",
        K::BackupFailed => {
            "mend what the message names; the alert ends when a later backup succeeds"
        }
        K::BackupOverdue => {
            "mend what `hedgerow backup schedule list` names, or back up less often"
        }
        K::NotExported => "compare `hedgerow tenant list` with the nodes' names and `exports`",
        K::DataDirectoryFull => "delete other files there, such as logs, or grow the file system",
        K::UpgradeUnfinished => "`hedgerow cluster upgrade --check` shows what is left to do",
        K::SnapshotsRefused => "delete snapshots, or raise the tenant's quota",
        K::DataUnavailable => {
            "`hedgerow disk damage` lists it: start the nodes that are down, or give up corrupt data with --accept-loss"
        }
        K::DataLost => "restore or delete what `hedgerow disk damage` lists",
        K::WritesMissing => "check or restore the disk; then `hedgerow disk damage DISK --dismiss`",
        K::UnderReplicated => "wait if `hedgerow status` shows a rebuild; else start or add a node",
        K::Damaged => {
            "repair is automatic if an intact copy exists; check the drive, and run `hedgerow scrub`"
        }
        K::EventsUndelivered => "`hedgerow bucket notify list BUCKET` says why delivery fails",
        K::PeerSilent => "start the peer, and open the RPC ports between the two clusters",
        K::MirrorUnprotected => "fix what `hedgerow mirror list` names, or let a first copy finish",
        K::MirrorLagging | K::MirrorHoldsSpace => {
            "fix what `hedgerow mirror list` names, or raise the bandwidth limit or the interval"
        }
        K::MirrorSplitBrain | K::MirrorStopped | K::MirrorFailing => {
            "compare `hedgerow mirror list` in both clusters, and do what the message says"
        }
        _ => "`hedgerow disk show DISK` names the cause",
    }
}

fn of_alert(alert: &Alert) -> Finding {
    use AlertKind as K;
    let (check, is_broken) = match alert.kind {
        K::NoQuorum | K::NodeDown | K::MtuMismatch => ("reachability", true),
        K::ReplicaLagging | K::PairAddress => ("reachability", false),
        K::ClockSkew => ("clocks", true),
        K::CertificateExpiring | K::CredentialExpiring | K::AccessSuspended => {
            ("certificates", false)
        }
        K::KeyUnavailable => ("keys", true),
        K::PoolFailed | K::DriveHung => ("file_systems", true),
        K::NearlyFull | K::DriveFailing | K::DataDirectoryFull => ("file_systems", false),
        K::NotExported => ("exports", false),
        K::UpgradeUnfinished => ("configuration", false),
        K::BackupOverdue => ("backups", true),
        K::BackupFailed | K::SnapshotsRefused => ("backups", false),
        K::DataLost => ("data", true),
        K::MirrorSplitBrain | K::MirrorStopped | K::MirrorLagging => ("mirrors", true),
        K::PeerSilent | K::MirrorFailing | K::MirrorUnprotected | K::MirrorHoldsSpace => {
            ("mirrors", false)
        }
        _ => ("data", false),
    };
    // The messages about certificates end in their cures, which hold no colon.
    let parts = (alert.message.rsplit_once(": ")).filter(|_| check == "certificates");
    let (message, cure) = parts.unwrap_or((alert.message.as_str(), cure(alert.kind)));
    Finding {
        is_broken: is_broken || alert.severity == Severity::Critical,
        ..warning(check, message, cure)
    }
}

pub(super) fn of_status(status: &ClusterStatus, disks: &[DiskDetails]) -> Vec<Finding> {
    // Such a node runs, so the cure is not to start it.
    let is_cut_off = |alert: &&Alert| {
        alert.kind == AlertKind::NodeDown && has_wrong_mtu(Some(status), &alert.subject)
    };
    let alerts = status.alerts.iter().filter(|alert| !is_cut_off(alert));
    let mut findings = Vec::from_iter(alerts.map(of_alert));
    findings.extend(super::access::of_disks(disks));
    findings.extend(unfinished(disks));
    let backups = &status.backups;
    if !disks.is_empty() && backups.ok + backups.pending + backups.failed + backups.overdue == 0 {
        let cure = "add a target and a schedule: `hedgerow backup schedule --help`";
        findings.push(warning("backups", "no backup is scheduled", cure));
    }
    if status.held {
        let message = "the recovery is not finished: no disk is backed up on its schedule, no \
                       snapshot expires, and no space is freed";
        let cure = "check the data, and then run `hedgerow recover finish`";
        findings.push(warning("backups", message, cure));
    }
    // Three nodes with three copies are a supported cluster, not a risk to cure.
    if let Some(obstacle) = &status.outlook.rebuild_obstacle
        && !status.outlook.lacks_only_spare_node
    {
        let message = format!("a lost node could not be rebuilt: {obstacle}");
        findings.push(warning(
            "data",
            message,
            "add a node or capacity, and keep two or more copies",
        ));
    }
    findings
}

fn unfinished(disks: &[DiskDetails]) -> impl Iterator<Item = Finding> {
    let marked = (disks.iter()).filter(|it| hedgerow_protocol::is_unfinished(&it.disk.description));
    marked.map(|it| {
        let message = format!("the import or restore of {} has not finished", it.disk.name);
        let cure = "wait if it is still running; otherwise delete it, and begin again";
        warning("data", message, cure)
    })
}

pub(super) fn keys(kms: &KmsStatus) -> Vec<Finding> {
    let mut findings = Vec::new();
    for node in &kms.nodes {
        if let Some(problem) = &node.problem {
            let cure =
                "bring its key service back, or restore the key file. A new key opens nothing";
            findings.push(broken("keys", format!("{}: {problem}", node.name), cure));
        } else if node.state == KmsNodeState::NotConfigured && kms.master_key.is_some() {
            let message = format!(
                "{} has no key service, and serves no encrypted disk",
                node.name
            );
            findings.push(warning("keys", message, "add [kms] to its configuration"));
        }
    }
    if let Some(key) = &kms.rotating_to {
        findings.push(warning(
            "keys",
            format!("the rotation to {key} is not finished"),
            "run `hedgerow kms rotate`",
        ));
    }
    if let Some(secrets) = kms.secrets.as_ref().filter(|it| it.clear > 0) {
        let message = format!(
            "the drives hold {} in the clear",
            render::count(secrets.clear, "secret")
        );
        let cure = match kms.nodes.iter().any(|node| node.service.is_some()) {
            true => {
                "run `hedgerow cluster upgrade`; after that, the log of a node with [kms] says why"
            }
            false => "run `hedgerow kms keygen FILE`, and name it in [kms] on each proxy node",
        };
        findings.push(warning("keys", message, cure));
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_clock_that_differs_from_most_is_named() {
        let found = |offsets: &[i64]| {
            let node = |(number, offset_ms): (usize, &i64)| Inspected {
                inspection: hedgerow_protocol::Inspection {
                    name: format!("n{number}"),
                    ..Default::default()
                },
                offset_ms: *offset_ms,
            };
            let findings = clocks(&Vec::from_iter(offsets.iter().enumerate().map(node)));
            Vec::from_iter(findings.into_iter().map(|it| (it.is_broken, it.message)))
        };
        assert_eq!(found(&[900_000, 900_300, 899_000]), []);
        assert_eq!(
            found(&[0, 9000]),
            [(false, "the clock of n1 is 9 s ahead of the others".into())]
        );
        assert_eq!(
            found(&[-90_000, 5, 0]),
            [(true, "the clock of n0 is 90 s behind the others".into())]
        );
    }
}
