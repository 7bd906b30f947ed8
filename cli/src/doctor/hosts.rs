//! The findings about the outside authorities that sign hosts' certificates.

use std::path::Path;

use hedgerow_admin::EXPIRY_WARNING_DAYS;
use hedgerow_env::WallTime;
use hedgerow_protocol::InspectionFinding as Finding;

use super::{broken, warning};

const CHECK: &str = "certificates";
const DAY_MS: u64 = 86_400_000;

const AUTHORITY_CURE: &str = "put the authority's renewed certificate into \
    tls.host_authorities, or remove the authority if no host uses it";

/// What is wrong with the file that `tls.host_authorities` names.
pub(super) fn authorities(path: &Path, now: WallTime) -> Vec<Finding> {
    let authorities = match hedgerow_pki::read_authorities(path) {
        Ok(authorities) => authorities,
        Err(error) => {
            let cure = "replace it; the node reads it again by itself";
            return vec![broken(CHECK, error.to_string(), cure)];
        }
    };
    let soon = WallTime(now.0 + EXPIRY_WARNING_DAYS * DAY_MS);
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
