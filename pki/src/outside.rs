//! A file of outside authorities: its roots, their intermediates, and their revocation lists.
//!
//! Invariants: a certificate that another in the file has signed is no root, so it can be revoked; a
//! revocation list is used or refused, never skipped.
//! Does not: verify a host's certificate.

use std::path::Path;

use x509_parser::parse_x509_crl;
use x509_parser::prelude::X509Certificate;

use crate::identity::parse;
use crate::{PkiError, file, pem};

/// One root, and what a verifier needs beside it. Everything is DER.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Hierarchy {
    /// The certificate that is trusted.
    pub root: Vec<u8>,
    /// The file's certificates below it.
    pub intermediates: Vec<Vec<u8>>,
    /// Their lists, and those of authorities that the file lacks; newest first.
    pub revocation_lists: Vec<Vec<u8>>,
}

/// The hierarchies in the PEM file at `path`; at least one.
///
/// # Errors
/// It cannot be read, has no root, or has a part that cannot be used.
pub fn read_authorities(path: &Path) -> Result<Vec<Hierarchy>, PkiError> {
    hierarchies(&file::read_limited(path)?).map_err(|problem| file::failure(path, problem))
}

fn hierarchies(bytes: &[u8]) -> Result<Vec<Hierarchy>, String> {
    // DER always has such tags, and text never does.
    if bytes.iter().any(|byte| (1..=8).contains(byte)) {
        return Err(
            "it has binary data: convert it to PEM, as with `openssl crl -inform DER`".into(),
        );
    }
    let blocks = pem::blocks(bytes).map_err(|error| error.to_string())?;
    let labelled = |label| {
        let found = blocks.iter().filter(move |block| block.label == label);
        found.map(|block| &block.der)
    };
    let stored = Vec::from_iter(labelled("CERTIFICATE"));
    let certificates = stored.iter().map(|der| parse(der));
    let certificates = certificates.collect::<Result<Vec<_>, _>>()?;
    let roots = (0..stored.len()).map(|index| root_of(&certificates, index));
    let roots = roots.collect::<Result<Vec<_>, _>>()?;
    let lists = labelled("X509 CRL").rev().map(|der| {
        let (issued, signer) = check_list(der, &certificates)?;
        Ok((issued, signer.map(|index| roots[index]), der))
    });
    let mut lists = lists.collect::<Result<Vec<_>, String>>()?;
    lists.sort_by_key(|(issued, ..)| std::cmp::Reverse(*issued));
    let hierarchy = |root: usize| {
        let below = (0..stored.len()).filter(|index| *index != root && roots[*index] == root);
        let own = (lists.iter()).filter(|(_, owner, _)| owner.is_none_or(|owner| owner == root));
        Hierarchy {
            root: stored[root].clone(),
            intermediates: below.map(|index| stored[index].clone()).collect(),
            revocation_lists: own.map(|(.., der)| (*der).clone()).collect(),
        }
    };
    let all = (0..stored.len()).filter(|index| roots[*index] == *index);
    let all = Vec::from_iter(all.map(hierarchy));
    match all.is_empty() {
        true => Err("it has no certificate of an authority".into()),
        false => Ok(all),
    }
}

/// The index of the topmost certificate above the one at `index`. Of equal roots that is the first.
fn root_of(certificates: &[X509Certificate<'_>], mut index: usize) -> Result<usize, String> {
    for _ in 0..=certificates.len() {
        let own = &certificates[index];
        let issuer = certificates.iter().position(|other| {
            other.subject() == own.issuer()
                && own.verify_signature(Some(other.public_key())).is_ok()
        });
        match issuer {
            Some(issuer) if issuer != index => index = issuer,
            _ => return Ok(index),
        }
    }
    Err("its authorities sign each other: keep only their roots".into())
}

/// When the list was issued, and which of `certificates` has signed it.
fn check_list(
    der: &[u8],
    certificates: &[X509Certificate<'_>],
) -> Result<(i64, Option<usize>), String> {
    let (_, list) = parse_x509_crl(der).map_err(|_| "a revocation list is unreadable")?;
    let issuer = list.issuer();
    if list.version().is_none() {
        return Err(format!(
            "the revocation list of {issuer} has version 1: give `openssl ca` a crlnumber file"
        ));
    }
    let is_named = |one: &X509Certificate<'_>| one.subject() == issuer;
    let has_signed = |one| is_named(one) && list.verify_signature(one.public_key()).is_ok();
    match certificates.iter().position(has_signed) {
        None if certificates.iter().any(is_named) => Err(format!(
            "the revocation list of {issuer} is signed by a key that no certificate here has"
        )),
        signer => Ok((list.last_update().timestamp(), signer)),
    }
}
