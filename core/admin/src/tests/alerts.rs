//! The alerts of a three-node cluster in various states.

use hedgerow_env::WallTime;
use hedgerow_protocol::{ClusterReport, Issued, IssuedKind, NodeState, SecurityReport};

use super::health::{healthy, judged};
use crate::Severity::{self, Critical, Warning};
use crate::alerts::firing;

const DAY_MS: u64 = 86_400_000;
const NOW: WallTime = WallTime(1000 * DAY_MS);

#[track_caller]
fn check(change: impl FnOnce(&mut ClusterReport), expected: &[(&str, Severity)]) {
    let mut report = healthy();
    change(&mut report);
    let alerts = firing(&judged(report), NOW);
    let found = alerts
        .iter()
        .map(|alert| (alert.id.as_str(), alert.severity));
    assert_eq!(found.collect::<Vec<_>>(), expected);
}

#[test]
fn each_condition_has_its_alert_and_the_urgent_ones_come_first() {
    check(|_| {}, &[]);
    let change = |report: &mut ClusterReport| {
        let view = &mut report.status.view;
        view.nodes[0].state = NodeState::Down;
        (view.under_replicated_bytes, view.damaged) = (4096, 1);
        report.pools[1].1[0].available_bytes = Some(25);
        report.pools[2].1[0].available_bytes = Some(0);
    };
    let expected = [
        ("nearly_full:n3/pool-0", Critical),
        ("node_down:n1", Warning),
        ("nearly_full:n2/pool-0", Warning),
        ("under_replicated", Warning),
        ("damaged", Warning),
    ];
    check(change, &expected);
}

#[test]
fn a_certificate_gets_an_alert_before_it_expires_and_the_authority_only_one() {
    let in_days = |days: u64| Some(WallTime(NOW.0 + days * DAY_MS));
    let secured = |node_days, authority_days, api| {
        move |report: &mut ClusterReport| {
            for (number, (_, pools)) in report.pools.iter_mut().enumerate() {
                let security = SecurityReport {
                    certificate_expires: in_days(if number == 0 { node_days } else { 30 }),
                    authority_expires: in_days(authority_days),
                    api_certificate_expires: (number == 1).then_some(api).flatten(),
                    ..SecurityReport::default()
                };
                security.attach_to(pools);
            }
        }
    };
    check(secured(30, 3000, in_days(60)), &[]);
    let expected = [
        ("certificate_expiring:n2/api", Critical),
        ("certificate_expiring:n1/node", Warning),
        ("certificate_expiring:authority", Warning),
    ];
    check(secured(3, 60, Some(WallTime(1))), &expected);
}

#[test]
fn an_outside_authority_gets_an_alert_a_month_before_it_expires() {
    let expiring = |days: u64| {
        move |report: &mut ClusterReport| {
            let mut security = SecurityReport::default();
            security.set_host_authority(Some((WallTime(NOW.0 + days * DAY_MS), "CN=root")));
            security.attach_to(&mut report.pools[0].1);
        }
    };
    let id = "certificate_expiring:n1/host_authority";
    check(expiring(31), &[]);
    check(expiring(29), &[(id, Warning)]);
    check(expiring(0), &[(id, Critical)]);
}

#[test]
fn an_upgrade_is_unfinished_once_its_roll_has_ended_or_was_interrupted() {
    // The cluster is at level 24.
    let status = |levels: [u16; 3], uptime_seconds| {
        let mut report = healthy();
        report.feature_level = 24;
        for ((_, pools), feature_level) in report.pools.iter_mut().zip(levels) {
            let host = hedgerow_protocol::HostReport {
                feature_level,
                uptime_seconds,
                ..Default::default()
            };
            host.attach_to(pools);
        }
        let mut status = judged(report);
        status.alerts = firing(&status, NOW);
        status
    };
    assert_eq!(status([24, 24, 24], 100_000).alerts, []);
    assert_eq!(status([25, 25, 24], 600).alerts, []);
    let interrupted = status([25, 25, 24], 100_000).alerts.remove(0).message;
    assert!(interrupted.contains("new release on n3,"), "{interrupted}");

    let rolled = status([25, 25, 25], 5);
    assert_eq!(rolled.alerts[0].id, "upgrade_unfinished");
    assert_eq!(rolled.warnings, [rolled.alerts[0].message.clone()]);
    assert!(rolled.warnings[0].ends_with(": run `hedgerow cluster upgrade`"));
    assert_eq!(rolled.health, crate::Health::Ok);
    assert_eq!(crate::roll_obstacle(&rolled, &[]), None);
}

fn in_days(days: u64) -> WallTime {
    WallTime(NOW.0 + days * DAY_MS)
}

#[test]
fn every_certificate_that_a_node_reports_gets_an_alert() {
    let change = |report: &mut ClusterReport| {
        let mut security = SecurityReport::default();
        security.set_host_authority(Some((in_days(1), "CN=root")));
        for (kind, days, name) in [
            ("host_authority", 2, "CN=issuing"),
            ("s3", 13, ""),
            ("swift", 15, ""),
            ("kmip", 29, ""),
            ("host", 0, "web"),
        ] {
            security.set_expiries(kind, vec![(in_days(days), name.into())]);
        }
        security.attach_to(&mut report.pools[0].1);
    };
    let expected = [
        "certificate_expiring:n1/host_authority",
        "certificate_expiring:n1/host_authority/CN=issuing",
        "certificate_expiring:n1/s3",
        "certificate_expiring:n1/kmip",
        "certificate_expiring:n1/host/web",
    ];
    check(change, &expected.map(|id| (id, Warning)));
}

/// The ids of the alerts while `kvm` is connected with a certificate that has three days left.
fn alerts_of_hosts(certificates: &[(String, u64)]) -> Vec<String> {
    let (mut report, mut security) = (healthy(), SecurityReport::default());
    security.set_expiries("host", vec![(in_days(3), "kvm".into())]);
    security.attach_to(&mut report.pools[0].1);
    let mut status = judged(report);
    let issued = certificates.iter().map(|(name, days)| Issued {
        kind: IssuedKind::HostCertificate,
        id: days.to_string(),
        name: name.clone(),
        tenant: None,
        created: WallTime(NOW.0 - 365 * DAY_MS),
        expires: Some(in_days(*days)),
        is_suspended: false,
    });
    status.issued = issued.collect();
    firing(&status, NOW).into_iter().map(|it| it.id).collect()
}

#[test]
fn a_renewed_certificate_of_a_host_keeps_an_alert_while_the_host_uses_the_former() {
    let kvm = |days| ("kvm".to_owned(), days);
    let unrenewed = alerts_of_hosts(&[kvm(3)]);
    assert_eq!(unrenewed, ["certificate_expiring:host_certificate/kvm"]);
    let renewed = alerts_of_hosts(&[kvm(365), kvm(3)]);
    assert_eq!(renewed, ["certificate_expiring:n1/host/kvm"]);
}

#[test]
fn many_clients_that_have_expired_do_not_hide_one_that_will() {
    let expired = Vec::from_iter((0..200).map(|number| (format!("old-{number}"), 0)));
    let ids = alerts_of_hosts(&expired);
    assert_eq!(ids.len(), 101);
    assert_eq!(ids[0], "certificate_expiring:n1/host/kvm");
    assert_eq!(ids[100], "credential_expiring");
}

#[test]
fn an_expiry_is_announced_for_a_third_of_the_life_and_at_most_thirty_days() {
    for (life, begins) in [(3, 2), (30, 20), (90, 60), (365, 335)] {
        let due = crate::expiry_warning_time(NOW, in_days(life));
        assert_eq!(due, in_days(begins));
    }
}
