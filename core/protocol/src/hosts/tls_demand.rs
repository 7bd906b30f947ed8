//! [`TlsDemand`]: what a disk or an export demands of a host's connection.
//!
//! Invariant: the certificate of a tenant's host is good for that tenant's disks only.

use hedgerow_env::{HOST_NAME_BYTES_MAX, HostSecurity, TenantId};
use serde::{Deserialize, Serialize};

/// Most hosts that a disk or an export names.
pub const NAMED_HOSTS_MAX: usize = 64;

/// What a connection must have.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum TlsDemand {
    /// Nothing.
    #[default]
    None,
    /// TLS, with or without a certificate.
    Tls,
    /// TLS with the certificate of one of these hosts, whose names are in lower case. Without
    /// names, that of any host which has the disk's tenant, or like the disk has none.
    Mutual(Vec<String>),
}

impl TlsDemand {
    /// Mutual TLS with one of `hosts`.
    #[must_use]
    pub fn mutual(hosts: &[String]) -> Self {
        let mut hosts = Vec::from_iter(hosts.iter().map(|name| name.to_ascii_lowercase()));
        hosts.sort();
        hosts.dedup();
        Self::Mutual(hosts)
    }

    /// The hosts that it names.
    #[must_use]
    pub fn hosts(&self) -> &[String] {
        match self {
            Self::Mutual(hosts) => hosts,
            Self::None | Self::Tls => &[],
        }
    }

    /// Whether a connection with `security` may use a disk of the tenant `owner`.
    #[must_use]
    pub fn admits(&self, security: &HostSecurity, owner: TenantId) -> bool {
        match (self, security) {
            (Self::None, _) => true,
            (_, HostSecurity::Plaintext) | (Self::Mutual(_), HostSecurity::Encrypted) => false,
            (Self::Tls, _) => true,
            (Self::Mutual(hosts), HostSecurity::Certified(host)) if hosts.is_empty() => {
                host.tenant == owner
            }
            (Self::Mutual(hosts), HostSecurity::Certified(host)) => {
                hosts.contains(&host.name) && [owner, TenantId::default()].contains(&host.tenant)
            }
        }
    }

    pub(crate) fn check(&self) -> Result<(), String> {
        if self.hosts().len() > NAMED_HOSTS_MAX {
            return Err(format!("name at most {NAMED_HOSTS_MAX} hosts"));
        }
        (self.hosts().iter()).try_for_each(|name| check_host_name(name))
    }
}

/// Checks the name of a host, as a certificate or a rule gives it.
///
/// # Errors
/// A sentence that says what is allowed.
pub fn check_host_name(name: &str) -> Result<(), String> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    let starts_well = name.starts_with(|c: char| c.is_ascii_alphanumeric());
    // In a list of hosts, that word stands for all.
    if name.eq_ignore_ascii_case("any") {
        return Err("`any` is not the name of a host".into());
    }
    if !starts_well || name.len() > HOST_NAME_BYTES_MAX || !name.bytes().all(is_plain) {
        let name: String = name.chars().take(64).collect();
        return Err(format!(
            "host name {name:?}: use 1 to {HOST_NAME_BYTES_MAX} letters, digits, '.', '-' and '_', \
             starting with a letter or digit"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use hedgerow_env::HostCertificate;

    use super::*;

    #[test]
    fn a_certificate_opens_only_its_tenants_disks_or_those_that_name_a_host_without_tenant() {
        let host = |name, tenant| {
            HostSecurity::Certified(Arc::new(HostCertificate::new(name, TenantId(tenant))))
        };
        let (plain, anonymous) = (HostSecurity::Plaintext, HostSecurity::Encrypted);
        let hosts = [
            plain,
            anonymous,
            host("A", 0),
            host("a", 1),
            host("a", 2),
            host("b", 1),
        ];
        let named = TlsDemand::mutual(&["A".into()]);
        for (demand, owner, admitted) in [
            (TlsDemand::None, 1, "yyyyyy"),
            (TlsDemand::Tls, 1, "-yyyyy"),
            (TlsDemand::mutual(&[]), 0, "--y---"),
            (TlsDemand::mutual(&[]), 1, "---y-y"),
            (named.clone(), 0, "--y---"),
            (named, 1, "--yy--"),
        ] {
            let mark = |it| {
                if demand.admits(it, TenantId(owner)) {
                    'y'
                } else {
                    '-'
                }
            };
            let marks = String::from_iter(hosts.iter().map(mark));
            assert_eq!(marks, admitted, "{demand:?} of tenant {owner}");
        }
    }
}
