//! The identity in a host's certificate.
//!
//! The cluster's authority writes it as the URI `hedgerow://host/TENANT/NAME`, with the tenant's id in
//! decimal. [`identify`](crate::identify) refuses that URI, so such a certificate has no role in RPC.
//! Does not: verify a signature or a period of validity.

use hedgerow_env::{HOST_NAME_BYTES_MAX, HostCertificate, TenantId};
use x509_parser::prelude::GeneralName;

use crate::identity::{SCHEME, parse, path_in};

pub(crate) fn host_uri(host: &HostCertificate) -> String {
    format!("{SCHEME}host/{}/{}", host.tenant.0, host.name)
}

/// The host and the serial number in the certificate `der` of the cluster's authority.
///
/// # Errors
/// It is unreadable, or does not name exactly one host.
pub fn identify_host(der: &[u8]) -> Result<(HostCertificate, u128), String> {
    let certificate = parse(der)?;
    let host = path_in(&certificate).and_then(|path| {
        let (tenant, name) = path.strip_prefix("host/")?.split_once('/')?;
        Some(HostCertificate::new(name, TenantId(tenant.parse().ok()?)))
    });
    let serial = u128::try_from(&certificate.serial).ok();
    (host.zip(serial)).ok_or_else(|| "it is not a host's certificate".to_owned())
}

/// The name in a certificate of another authority: its first DNS name, or else its common name.
///
/// # Errors
/// It is unreadable, has neither, or is a node's or a client's.
pub fn outside_host_name(der: &[u8]) -> Result<String, String> {
    let certificate = parse(der)?;
    let names = certificate.subject_alternative_name().ok().flatten();
    let mut names = names.iter().flat_map(|names| &names.value.general_names);
    let dns_name = names.find_map(|name| match name {
        GeneralName::DNSName(name) => Some(*name),
        _ => None,
    });
    let common_name = || {
        certificate
            .subject()
            .iter_common_name()
            .next()?
            .as_str()
            .ok()
    };
    let name = (dns_name.or_else(common_name))
        .filter(|name| (1..=HOST_NAME_BYTES_MAX).contains(&name.len()))
        .filter(|_| path_in(&certificate).is_none());
    Ok(name.ok_or("it names no host")?.to_owned())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use hedgerow_env::WallTime;
    use rcgen::{CertificateParams, DnType, KeyPair};

    use super::*;
    use crate::{Authority, PrivateKey, identify};

    #[test]
    fn a_hosts_certificate_names_its_tenant_and_is_no_credential() {
        let (now, host) = (
            WallTime(1 << 40),
            HostCertificate::new("kvm-1", TenantId(7)),
        );
        let (authority, key) = (
            Authority::generate(now).unwrap(),
            PrivateKey::generate().unwrap(),
        );
        let issued =
            authority.issue_to_host(&host, &key.public_key(), 5, (now, Duration::from_secs(9)));
        let der = issued.unwrap().der;
        assert_eq!(identify_host(&der), Ok((host, 5)));
        assert!(identify(&der).is_err() && outside_host_name(&der).is_err());
    }

    #[test]
    fn an_outside_certificate_is_named_by_its_first_dns_name_or_else_its_common_name() {
        for (names, wanted) in [
            (vec!["a.example".to_owned(), "b".into()], "a.example"),
            (vec![], "c"),
        ] {
            let mut parameters = CertificateParams::new(names).unwrap();
            parameters.distinguished_name.push(DnType::CommonName, "c");
            let signed = parameters
                .self_signed(&KeyPair::generate().unwrap())
                .unwrap();
            assert_eq!(outside_host_name(signed.der()).unwrap(), wanted);
            assert!(identify_host(signed.der()).is_err());
        }
    }
}
