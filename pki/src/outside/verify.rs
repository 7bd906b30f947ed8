//! Verifies a host's certificate against the outside authorities.
//!
//! webpki builds the paths. It checks neither the expiry of a root, nor a common name against name
//! constraints, so each path gets those checks here, with that of its revocation lists.
//! Invariant: a host is admitted if any one path passes, so a renewed authority cuts nobody off.

use std::cell::Cell;
use std::sync::Arc;

use hedgerow_env::WallTime;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{CertificateError, OtherError};
use webpki::{Cert, EndEntityCert, KeyUsage, VerifiedPath};
use x509_parser::extensions::GeneralSubtree;
use x509_parser::prelude::{GeneralName, X509Certificate};

use super::HostAuthorities;
use crate::identity::{not_after, parse};
use crate::{PkiError, outside_host_name};

impl HostAuthorities {
    /// The host that `certificate`, which came with `chain`, names at `time`. Unless `is_strict`, an
    /// expired root and a common name outside the name constraints pass, as in release 1.0.0.
    ///
    /// # Errors
    /// Why the certificate is refused.
    pub fn verify(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        time: UnixTime,
        is_strict: bool,
    ) -> Result<String, CertificateError> {
        let host = EndEntityCert::try_from(certificate).map_err(translate)?;
        let name = outside_host_name(certificate).map_err(|_| CertificateError::InvalidPurpose);
        // It says more than webpki's error, which may be about another authority of the same name.
        let objection = Cell::new(None);
        let check = |path: &VerifiedPath<'_>| {
            let checked = (name.clone()).and_then(|it| self.check(path, &it, time, is_strict));
            checked.map_err(|error| {
                objection.set(Some(error));
                webpki::Error::UnknownIssuer
            })
        };
        #[expect(deprecated, reason = "that is about key exchange, not signatures")]
        let algorithms = rustls::crypto::ring::default_provider().signature_verification_algorithms;
        let intermediates = [chain, &self.intermediates].concat();
        let verified = host.verify_for_usage(
            algorithms.all,
            &self.anchors,
            &intermediates,
            time,
            KeyUsage::client_auth(),
            None,
            Some(&check),
        );
        match (verified.map(drop), objection.take()) {
            (Ok(()), _) => name,
            (Err(_), Some(objection)) => Err(objection),
            (Err(webpki::Error::CertExpired { not_after, .. }), None)
                if crate::expiry(certificate).is_ok_and(|own| own != wall(not_after)) =>
            {
                Err(expired("its intermediate authority", wall(not_after)))
            }
            (Err(error), None) => Err(translate(error)),
        }
    }

    /// Checks a path whose signatures webpki has verified, for the host `name`.
    fn check(
        &self,
        path: &VerifiedPath<'_>,
        name: &str,
        time: UnixTime,
        is_strict: bool,
    ) -> Result<(), CertificateError> {
        let root = (self.anchors.iter()).position(|it| std::ptr::eq(it, path.anchor()));
        let root = &self.roots[root.expect("a path ends at one of the anchors")];
        let mut issuers = Vec::from_iter(path.intermediate_certificates().map(Cert::der));
        issuers.push(root.clone());
        let host: &Cert<'_> = path.end_entity();
        let issued = std::iter::once(host).chain(path.intermediate_certificates());
        for (certificate, issuer) in issued.zip(&issuers) {
            let issuer = parse(issuer).map_err(|_| CertificateError::BadEncoding)?;
            self.lists.check(certificate, &issuer)?;
            let (authority, expires) = (issuer.subject(), not_after(&issuer));
            if is_strict && expires < wall(time) {
                return Err(expired(&format!("its authority {authority}"), expires));
            }
            if is_strict && !permits(&issuer, name) {
                return Err(refusal(format!(
                    "the name constraints of its authority {authority} do not permit {name:?}: \
                     issue a certificate with a permitted DNS name"
                )));
            }
        }
        Ok(())
    }
}

/// Whether the DNS name constraints of `authority` permit `name` (RFC 5280 4.2.1.10).
fn permits(authority: &X509Certificate<'_>, name: &str) -> bool {
    let constraints = match authority.name_constraints() {
        Ok(Some(extension)) => extension.value,
        Ok(None) => return true,
        Err(_) => return false,
    };
    let matches = |subtrees: Option<&[GeneralSubtree<'_>]>| {
        let all = subtrees.unwrap_or_default().iter();
        Vec::from_iter(all.filter_map(|subtree| match subtree.base {
            GeneralName::DNSName(domain) => Some(is_within(name, domain)),
            _ => None,
        }))
    };
    let permitted = matches(constraints.permitted_subtrees.as_deref());
    (permitted.is_empty() || permitted.contains(&true))
        && !matches(constraints.excluded_subtrees.as_deref()).contains(&true)
}

/// A `domain` that begins with a dot has only the names below it, and an empty one has all.
fn is_within(name: &str, domain: &str) -> bool {
    let name = name.trim_end_matches('.').to_ascii_lowercase();
    (name.strip_suffix(&domain.to_ascii_lowercase())).is_some_and(|rest| {
        domain.is_empty() || domain.starts_with('.') || rest.is_empty() || rest.ends_with('.')
    })
}

fn wall(time: UnixTime) -> WallTime {
    WallTime(time.as_secs().saturating_mul(1000))
}

fn expired(authority: &str, time: WallTime) -> CertificateError {
    refusal(format!(
        "{authority} expired at {time}: put a renewed certificate into tls.host_authorities"
    ))
}

pub(super) fn refusal(reason: String) -> CertificateError {
    CertificateError::Other(OtherError(Arc::new(PkiError::Invalid(reason))))
}

/// The variant decides which alert the host gets.
fn translate(error: webpki::Error) -> CertificateError {
    use webpki::Error as E;
    match error {
        E::CertExpired { .. } => CertificateError::Expired,
        E::CertNotValidYet { .. } => CertificateError::NotValidYet,
        E::UnknownIssuer => CertificateError::UnknownIssuer,
        E::InvalidSignatureForPublicKey => CertificateError::BadSignature,
        E::RequiredEkuNotFoundContext(_) => CertificateError::InvalidPurpose,
        other @ E::UnsupportedCertVersion => CertificateError::Other(OtherError(Arc::new(other))),
        other => refusal(format!("{other:?}")),
    }
}
