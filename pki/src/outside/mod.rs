//! [`HostAuthorities`]: a file of outside authorities, with their intermediates and revocation lists.
//!
//! Invariants: a certificate that another key in the file has signed is no root, so it can be
//! revoked; a revocation list is used or refused, never skipped; the order of the file's
//! certificates does not matter.

mod lists;
#[cfg(test)]
mod tests;
mod verify;

use std::collections::BTreeMap;
use std::path::Path;

use hedgerow_env::WallTime;
use rustls::pki_types::{CertificateDer, TrustAnchor};
use x509_parser::prelude::X509Certificate;

use self::lists::RevocationLists;
use crate::identity::{not_after, parse};
use crate::{PkiError, file, pem};

/// The authorities other than the cluster's whose certificates name hosts.
#[derive(Debug)]
pub struct HostAuthorities {
    roots: Vec<CertificateDer<'static>>,
    /// One for each of `roots`.
    anchors: Vec<TrustAnchor<'static>>,
    /// Hosts need not send these.
    intermediates: Vec<CertificateDer<'static>>,
    lists: RevocationLists,
    expiries: Vec<(WallTime, String)>,
}

/// The authorities in the PEM file at `path`.
///
/// # Errors
/// It cannot be read, has no root, or has a part that cannot be used.
pub fn read_authorities(path: &Path) -> Result<HostAuthorities, PkiError> {
    let bytes = file::read_limited(path)?;
    HostAuthorities::parse(&bytes).map_err(|problem| file::failure(path, problem))
}

impl HostAuthorities {
    /// When each authority expires, and its name; the earliest first. Of several certificates with
    /// one name and key, the one that lasts longest counts.
    #[must_use]
    pub fn expiries(&self) -> &[(WallTime, String)] {
        &self.expiries
    }

    fn parse(bytes: &[u8]) -> Result<Self, String> {
        // DER always has such tags, and text never does.
        if bytes.iter().any(|byte| (1..=8).contains(byte)) {
            return Err(
                "it has binary data: convert it to PEM, as with `openssl crl -inform DER`".into(),
            );
        }
        let blocks = pem::blocks(bytes).map_err(|error| error.to_string())?;
        let labelled = |label| {
            let found = blocks.iter().filter(move |block| block.tag() == label);
            Vec::from_iter(found.map(::pem::Pem::contents))
        };
        let stored = labelled("CERTIFICATE");
        let certificates = stored.iter().map(|der| parse(der));
        let certificates = certificates.collect::<Result<Vec<_>, _>>()?;
        let is_root = find_roots(&certificates)?;
        let select = |wanted: bool| {
            let found = (stored.iter().zip(&is_root)).filter(|(_, is_root)| **is_root == wanted);
            Vec::from_iter(found.map(|(der, _)| CertificateDer::from(der.to_vec())))
        };
        let roots = select(true);
        let anchors = (roots.iter())
            .map(|root| webpki::anchor_from_trusted_cert(root).map(|anchor| anchor.to_owned()));
        let anchors = anchors.collect::<Result<_, _>>();
        Ok(Self {
            anchors: anchors.map_err(|_| "an authority's certificate is unreadable")?,
            roots,
            intermediates: select(false),
            lists: RevocationLists::parse(&labelled("X509 CRL"), &certificates)?,
            expiries: expiries(&certificates),
        })
    }
}

impl PartialEq for HostAuthorities {
    fn eq(&self, other: &Self) -> bool {
        (&self.roots, &self.intermediates, &self.lists)
            == (&other.roots, &other.intermediates, &other.lists)
    }
}

/// For each certificate, whether it is self-signed or the file lacks its issuer.
fn find_roots(certificates: &[X509Certificate<'_>]) -> Result<Vec<bool>, String> {
    if certificates.is_empty() {
        return Err("it has no certificate of an authority".into());
    }
    let all = 0..certificates.len();
    let issuers = Vec::from_iter(certificates.iter().map(|own| {
        let has_signed = |index: &usize| {
            let other = &certificates[*index];
            other.subject() == own.issuer()
                && own.verify_signature(Some(other.public_key())).is_ok()
        };
        Vec::from_iter(all.clone().filter(has_signed))
    }));
    let is_root = |index: usize| issuers[index].is_empty() || issuers[index].contains(&index);
    let roots = Vec::from_iter(all.clone().map(is_root));
    let mut has_root = roots.clone();
    while let Some(index) = (all.clone())
        .find(|index| !has_root[*index] && issuers[*index].iter().any(|it| has_root[*it]))
    {
        has_root[index] = true;
    }
    match has_root.contains(&false) {
        true => Err("its authorities sign each other: keep only their roots".into()),
        false => Ok(roots),
    }
}

fn expiries(certificates: &[X509Certificate<'_>]) -> Vec<(WallTime, String)> {
    let mut latest = BTreeMap::new();
    for one in certificates {
        let authority = (one.subject().to_string(), one.public_key().raw);
        let expires = latest.entry(authority).or_insert(WallTime(0));
        *expires = not_after(one).max(*expires);
    }
    let mut all = Vec::from_iter(latest.into_iter().map(|((name, _), time)| (time, name)));
    all.sort();
    all
}
