//! The identity in a certificate: one URI among its subject alternative names.
//!
//! `hedgerow://node/ID` names a node by 16 hexadecimal digits, `hedgerow://client/ROLE/NAME` a client.
//! Does not: verify a signature or a period of validity.

use hedgerow_env::{CertificateInfo, CertificateSubject, ClientRole, NodeId, WallTime};
use x509_parser::prelude::{GeneralName, X509Certificate, parse_x509_certificate};

pub(crate) const SCHEME: &str = "hedgerow://";
/// Longest name of a client, in bytes.
const NAME_BYTES_MAX: usize = 64;

/// The URI that names `subject` in its certificate.
#[must_use]
pub fn subject_uri(subject: &CertificateSubject) -> String {
    match subject {
        CertificateSubject::Node(node) => format!("{SCHEME}node/{:016x}", node.0),
        CertificateSubject::Client { name, role } => {
            format!("{SCHEME}client/{}/{name}", role_name(*role))
        }
    }
}

/// What the certificate `der` states.
///
/// # Errors
/// It is unreadable, or does not name exactly one node or client.
pub fn identify(der: &[u8]) -> Result<CertificateInfo, String> {
    let certificate = parse(der)?;
    let subject = path_in(&certificate).and_then(subject);
    let serial = u128::try_from(&certificate.serial);
    Ok(CertificateInfo {
        subject: subject.ok_or("it does not name one node or client of a Hedgerow cluster")?,
        serial: serial.map_err(|_| "its serial number is longer than 16 bytes")?,
        issued: issued(&certificate),
        expires: not_after(&certificate),
    })
}

/// What follows the scheme, if exactly one of the certificate's URIs has it.
pub(crate) fn path_in<'a>(certificate: &'a X509Certificate<'_>) -> Option<&'a str> {
    let names = certificate.subject_alternative_name().ok().flatten()?;
    let mut paths = names
        .value
        .general_names
        .iter()
        .filter_map(|name| match name {
            GeneralName::URI(uri) => uri.strip_prefix(SCHEME),
            _ => None,
        });
    paths.next().filter(|_| paths.next().is_none())
}

/// When the certificate `der`, of any kind, expires.
///
/// # Errors
/// It is unreadable.
pub fn expiry(der: &[u8]) -> Result<WallTime, String> {
    Ok(not_after(&parse(der)?))
}

/// When the certificate `der` was issued, if a cluster's authority issued it, and when it expires.
///
/// # Errors
/// It is unreadable.
pub fn lifetime(der: &[u8]) -> Result<(WallTime, WallTime), String> {
    let certificate = parse(der)?;
    Ok((issued(&certificate), not_after(&certificate)))
}

fn issued(certificate: &X509Certificate<'_>) -> WallTime {
    let seconds = u64::try_from(certificate.validity().not_before.timestamp()).unwrap_or(0);
    WallTime((seconds + crate::authority::BACKDATE.as_secs()).saturating_mul(1000))
}

pub(crate) fn parse(der: &[u8]) -> Result<X509Certificate<'_>, String> {
    match parse_x509_certificate(der) {
        Ok((_, certificate)) => Ok(certificate),
        Err(error) => Err(format!("it is not an X.509 certificate: {error}")),
    }
}

pub(crate) fn not_after(certificate: &X509Certificate<'_>) -> WallTime {
    let seconds = u64::try_from(certificate.validity().not_after.timestamp()).unwrap_or(0);
    WallTime(seconds.saturating_mul(1000))
}

const fn role_name(role: ClientRole) -> &'static str {
    match role {
        ClientRole::Admin => "admin",
        ClientRole::Operator => "operator",
        ClientRole::Viewer => "viewer",
    }
}

fn subject(path: &str) -> Option<CertificateSubject> {
    if let Some(id) = path.strip_prefix("node/") {
        let is_id = id.len() == 16 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
        let id = u64::from_str_radix(id, 16).ok().filter(|_| is_id)?;
        return Some(CertificateSubject::Node(NodeId(id)));
    }
    let (role, name) = path.strip_prefix("client/")?.split_once('/')?;
    let roles = [ClientRole::Admin, ClientRole::Operator, ClientRole::Viewer];
    let role = roles.into_iter().find(|known| role_name(*known) == role)?;
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._@-".contains(&byte);
    let is_name = (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_allowed);
    let name = name.to_owned();
    is_name.then_some(CertificateSubject::Client { name, role })
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair, SanType, date_time_ymd};

    use super::*;

    fn with_uris(uris: &[&str]) -> Result<CertificateInfo, String> {
        let mut params = CertificateParams::new(["host".to_owned()]).unwrap();
        let uris = uris.iter().map(|uri| (*uri).try_into().unwrap());
        params.subject_alt_names.extend(uris.map(SanType::URI));
        params.serial_number = Some(u128::MAX.to_be_bytes().to_vec().into());
        params.not_after = date_time_ymd(2030, 1, 1);
        let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
        identify(certificate.der())
    }

    #[test]
    fn a_subject_is_read_back_with_its_serial_and_expiry() {
        let (name, role) = ("ana@example.org".into(), ClientRole::Operator);
        for subject in [
            CertificateSubject::Node(NodeId(0xab)),
            CertificateSubject::Client { name, role },
        ] {
            let found = with_uris(&[&subject_uri(&subject)]).unwrap();
            assert_eq!((found.subject, found.serial), (subject, u128::MAX));
            assert_eq!(found.expires, WallTime(1_893_456_000_000));
        }
    }

    #[test]
    fn a_missing_malformed_or_second_identity_is_refused() {
        let node = "hedgerow://node/00000000000000ab";
        for uris in [
            &[][..],
            &[node, "hedgerow://client/admin/a"],
            &["hedgerow://node/ab"],
            &["hedgerow://client/root/a"],
            &["hedgerow://client/admin/"],
            &["hedgerow://client/admin/a/b"],
        ] {
            assert!(with_uris(uris).is_err(), "{uris:?}");
        }
        assert!(identify(b"not a certificate").is_err());
    }
}
