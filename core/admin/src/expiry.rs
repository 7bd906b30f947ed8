//! The alerts about what expires: the certificates that nodes use, and what the cluster has issued.
//!
//! Invariants: such an alert lasts past the expiry, until its subject is replaced or revoked, or
//! the health report drops it; it lowers no health.
//! Does not: cover sessions and join tokens, which are meant to expire.

use std::collections::{BTreeMap, BTreeSet};

use hedgerow_env::WallTime;
use hedgerow_protocol::{Expiry, Issued, IssuedKind, SecurityReport};

use crate::healing::counted;
use crate::issued::label;
use crate::{Alert, AlertKind, ClusterStatus, Severity};

const DAY_MS: u64 = 86_400_000;
/// Servers' certificates are renewed automatically well before this, so renewal has failed.
const SERVER_WARNING_DAYS: u64 = 14;
/// Replacing the authority touches every node and every credential.
const AUTHORITY_WARNING_DAYS: u64 = 90;
/// For whatever a person has to replace, and perhaps to copy to a running host.
pub const EXPIRY_WARNING_DAYS: u64 = 30;
/// Alerts about clients. Thousands may expire together, and must not crowd other alerts out.
const CLIENT_ALERTS_MAX: usize = 100;

/// When the announcement of an expiry begins: 30 days before it, or with the last third of the
/// life if that is later.
#[must_use]
pub fn expiry_warning_time(created: WallTime, expires: WallTime) -> WallTime {
    let third = expires.0.saturating_sub(created.0) / 3;
    days_before(expires, EXPIRY_WARNING_DAYS).max(WallTime(expires.0 - third))
}

fn days_before(time: WallTime, days: u64) -> WallTime {
    WallTime(time.0.saturating_sub(days * DAY_MS))
}

/// Something that expires.
struct Subject {
    kind: AlertKind,
    id: String,
    /// What it is, as the start of a sentence.
    what: String,
    expires: WallTime,
    /// When its alert begins.
    due: WallTime,
    cure: String,
}

impl Subject {
    fn is_due(&self, now: WallTime) -> bool {
        self.due < now
    }

    fn alert(&self, now: WallTime, once_expired: Severity) -> Alert {
        let (severity, verb) = match self.expires > now {
            true => (Severity::Warning, "expires"),
            false => (once_expired, "expired"),
        };
        let message = format!("{} {verb} at {}: {}", self.what, self.expires, self.cure);
        Alert::new(self.kind, severity, &self.id, message)
    }
}

impl ClusterStatus {
    /// What the cluster has issued, with its expiry. A renewal replaces earlier ones of its name.
    #[must_use]
    pub fn issued_expiries(&self) -> Vec<(&Issued, WallTime)> {
        let all = self.issued.iter().filter_map(|it| Some((it, it.expires?)));
        let mut all = Vec::from_iter(all);
        all.sort_by_key(|(_, expires)| *expires);
        let mut latest = BTreeMap::new();
        for (one, expires) in all {
            latest.insert((one.kind, &one.tenant, &one.name), (one, expires));
        }
        latest.into_values().collect()
    }
}

pub(crate) fn alerts(status: &ClusterStatus, now: WallTime) -> Vec<Alert> {
    let issued = status.issued_expiries();
    let mut clients = Vec::from_iter(issued.iter().map(|(one, end)| of_issued(one, *end)));
    let hosts = (issued.iter()).filter(|(one, _)| one.kind == IssuedKind::HostCertificate);
    let hosts = BTreeSet::from_iter(hosts.map(|(one, expires)| (one.name.clone(), *expires)));
    let (mut servers, mut authority) = (Vec::new(), None::<WallTime>);
    for node in &status.nodes {
        let mut kinds = BTreeSet::new();
        for one in node.security.iter().flat_map(SecurityReport::expiries) {
            // Only further ones of a kind need their names in their ids.
            let is_further = !kinds.insert(one.kind.clone());
            match one.kind.as_str() {
                "authority" => authority = authority.into_iter().chain([one.expires]).min(),
                "host" if hosts.contains(&(one.name.clone(), one.expires)) => {}
                "host" => clients.push(of_node(&node.name, &one, true)),
                _ => servers.push(of_node(&node.name, &one, is_further)),
            }
        }
    }
    servers.extend(authority.map(of_authority));
    servers.retain(|one| one.is_due(now));
    let mut alerts = Vec::from_iter(servers.iter().map(|one| one.alert(now, Severity::Critical)));
    alerts.extend(client_alerts(clients, now));
    alerts
}

/// They stay warnings, since the client may be gone for good.
fn client_alerts(mut clients: Vec<Subject>, now: WallTime) -> Vec<Alert> {
    clients.retain(|one| one.is_due(now));
    clients.sort_by_key(|one| (one.expires <= now, one.expires));
    let named = clients.iter().take(CLIENT_ALERTS_MAX);
    let mut alerts = Vec::from_iter(named.map(|one| one.alert(now, Severity::Warning)));
    let more = (clients.len() - alerts.len()) as u64;
    if more > 0 {
        let message = format!(
            "likewise {}: the metrics and the lists of tokens, keys, credentials and hosts' \
             certificates have every expiry",
            counted(more, "more client")
        );
        let kind = AlertKind::CredentialExpiring;
        alerts.push(Alert::new(kind, Severity::Warning, "", message));
    }
    alerts
}

fn of_authority(expires: WallTime) -> Subject {
    Subject {
        kind: AlertKind::CertificateExpiring,
        id: "authority".into(),
        what: "the cluster's certificate authority".into(),
        expires,
        due: days_before(expires, AUTHORITY_WARNING_DAYS),
        cure: "replace it on every node, and with it all credentials and hosts' certificates"
            .into(),
    }
}

/// What the certificate is, its warning time and the cure.
fn explain(expiry: &Expiry) -> (String, u64, String) {
    const RENEW: &str = "add its renewed certificate to that file, or remove it if nothing uses it";
    let name = &expiry.name;
    let replace = |key: &str| format!("replace the file that {key} names");
    let server = |what: &str, cure| (format!("the {what} of"), SERVER_WARNING_DAYS, cure);
    let manual = |what: String, cure: &str| (what, EXPIRY_WARNING_DAYS, cure.to_owned());
    match expiry.kind.as_str() {
        "node" => server("certificate", "its log says why renewal fails".to_owned()),
        "api" => server("API certificate", replace("api.certificate")),
        "gateway" => server("gateway certificate", replace("tls.gateway_certificate")),
        "s3" => server("S3 certificate", replace("s3.certificate")),
        "swift" => server("Swift certificate", replace("swift.certificate")),
        "kmip" => manual(
            "the KMIP client certificate of".into(),
            &replace("kms.kmip.certificate"),
        ),
        "kmip_authority" => manual(format!("the authority {name} in kms.kmip.ca of"), RENEW),
        "host_authority" => manual(
            format!("the authority {name} in tls.host_authorities of"),
            RENEW,
        ),
        "host" => manual(
            format!("the certificate or chain with which host {name} is connected to"),
            "give the host a renewed one, and have it connect again",
        ),
        later => manual(format!("the {later} certificate of"), "replace it"),
    }
}

fn of_node(node: &str, expiry: &Expiry, is_one_of_several: bool) -> Subject {
    let (what, warning_days, cure) = explain(expiry);
    let id = match is_one_of_several {
        true => format!("{node}/{}/{}", expiry.kind, expiry.name),
        false => format!("{node}/{}", expiry.kind),
    };
    Subject {
        kind: AlertKind::CertificateExpiring,
        id,
        what: format!("{what} node {node}"),
        expires: expiry.expires,
        due: days_before(expiry.expires, warning_days),
        cure,
    }
}

fn of_issued(issued: &Issued, expires: WallTime) -> Subject {
    let Issued { id, name, .. } = issued;
    let cure = match issued.kind {
        IssuedKind::Token => format!("create a new one, and run `hedgerow token revoke {name}`"),
        IssuedKind::AccessKey => format!("create a new one, and run `hedgerow key delete {id}`"),
        IssuedKind::Credential => format!(
            "create a new one of this name, or run `hedgerow cluster credential revoke {id}`"
        ),
        IssuedKind::HostCertificate => format!(
            "run `hedgerow cluster host-certificate create {name} --renew` and copy the folder to \
             the host, or revoke {id} if the host is gone"
        ),
        IssuedKind::Peer | IssuedKind::TempUrlKey => "replace it".to_owned(),
    };
    let tenant = issued.tenant.as_ref().map(|tenant| format!("{tenant}/"));
    Subject {
        kind: match issued.kind {
            IssuedKind::HostCertificate => AlertKind::CertificateExpiring,
            _ => AlertKind::CredentialExpiring,
        },
        id: format!(
            "{}/{}{name}",
            issued.kind.name(),
            tenant.unwrap_or_default()
        ),
        what: label(issued),
        expires,
        due: expiry_warning_time(issued.created, expires),
        cure,
    }
}
