//! The findings about hosts' certificates, and about the outside authorities that sign some.

use std::collections::BTreeMap;
use std::path::Path;

use hedgerow_admin::{AdminClient, ErrorCode, HOST_AUTHORITY_WARNING_DAYS, Validity};
use hedgerow_env::WallTime;
use hedgerow_protocol::InspectionFinding as Finding;

use super::{broken, warning};

const CHECK: &str = "certificates";
const DAY_MS: u64 = 86_400_000;
/// A renewal reaches a running qemu only when its guest is migrated or restarted.
const HOST_WARNING_DAYS: u64 = 30;

pub(super) const AUTHORITY_CURE: &str = "put the authority's renewed certificate into \
    tls.host_authorities, or remove the authority if no host uses it";

/// The hosts whose last certificate of the cluster's authority has expired, or soon will.
pub(super) async fn certificates(client: &AdminClient, now: WallTime) -> Vec<Finding> {
    let all = match client.host_certificates().await {
        Ok(all) => all,
        // A viewer may not list them, and a cluster at an early level has none.
        Err(error) if matches!(error.code, ErrorCode::Forbidden | ErrorCode::NeedsUpgrade) => {
            return Vec::new();
        }
        Err(error) => {
            let message = format!("the hosts' certificates cannot be listed: {error}");
            return vec![warning(CHECK, message, "run `hedgerow doctor` again")];
        }
    };
    // Times in RFC 3339 sort as text.
    let soon = WallTime(now.0 + HOST_WARNING_DAYS * DAY_MS).to_string();
    let mut unrevoked = Vec::from_iter(all.iter().filter(|it| it.state != Validity::Revoked));
    unrevoked.sort_by_key(|it| &it.expires);
    let last = BTreeMap::from_iter(unrevoked.into_iter().map(|it| ((&it.name, &it.tenant), it)));
    let expiring = last.into_values().filter(|it| it.expires < soon);
    let findings = expiring.map(|it| {
        let (name, expires, serial) = (&it.name, &it.expires, &it.serial);
        let tenant = it.tenant.as_ref().map(|it| format!(" (tenant {it})"));
        let tenant = tenant.unwrap_or_default();
        let verb = if it.state == Validity::Expired {
            "expired"
        } else {
            "expires"
        };
        let message = format!("the certificate of host {name}{tenant} {verb} at {expires}");
        let cure = format!(
            "run `hedgerow cluster host-certificate create {name} --renew` and copy the folder to \
             the host, or revoke {serial} if the host is gone"
        );
        warning(CHECK, message, cure)
    });
    findings.collect()
}

/// What is wrong with the file that `tls.host_authorities` names.
pub(super) fn authorities(path: &Path, now: WallTime) -> Vec<Finding> {
    let authorities = match hedgerow_pki::read_authorities(path) {
        Ok(authorities) => authorities,
        Err(error) => {
            let cure = "replace it; the node reads it again by itself";
            return vec![broken(CHECK, error.to_string(), cure)];
        }
    };
    let soon = WallTime(now.0 + HOST_AUTHORITY_WARNING_DAYS * DAY_MS);
    let expiring = authorities.expiries().iter().filter(|(end, _)| *end < soon);
    let findings = expiring.map(|(end, name)| {
        let subject = format!("the authority {name} in {}", path.display());
        match *end <= now {
            true => broken(CHECK, format!("{subject} expired at {end}"), AUTHORITY_CURE),
            false => warning(CHECK, format!("{subject} expires at {end}"), AUTHORITY_CURE),
        }
    });
    findings.collect()
}
