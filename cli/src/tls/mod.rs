//! TLS for this process's RPC: reads credential files, and wraps an `Env`'s network with them.
//!
//! Does not: issue or renew certificates.

mod client;
mod deny_file;
mod dialer;
mod kmip;
mod node;
mod outside;

use std::io::Read as _;
use std::path::Path;

use anyhow::{Context as _, bail};
use hedgerow_env::{CertificateInfo, CertificateSubject, WallTime};
use hedgerow_net::tls::Credential;

pub(crate) use self::client::{credential_env, pinned_env, session_env};
pub(crate) use self::kmip::report_kmip;
pub(crate) use self::node::{NODE_CREDENTIAL, NodeTls, TlsConfig, check_choice, report};
pub(crate) use self::outside::OutsideFiles;

/// A key and a few certificates take a few KiB.
const CREDENTIAL_BYTES_MAX: u64 = 64 << 10;

/// The content of the credential file at `path`.
#[expect(clippy::disallowed_methods, reason = "it lies outside any pool")]
fn read(path: &Path) -> anyhow::Result<Vec<u8>> {
    let mut pem = Vec::new();
    std::fs::File::open(path)
        .and_then(|file| file.take(CREDENTIAL_BYTES_MAX + 1).read_to_end(&mut pem))
        .context("cannot be read")?;
    if pem.len() as u64 > CREDENTIAL_BYTES_MAX {
        bail!("not a credential: it is larger than {CREDENTIAL_BYTES_MAX} bytes");
    }
    Ok(pem)
}

/// The credential in `pem`, and what its certificate states, unless it has expired by `now`.
fn parse(pem: &[u8], now: WallTime) -> anyhow::Result<(Credential, CertificateInfo)> {
    let credential = Credential::from_pem(hedgerow_pki::normalize_pem(pem)?.as_bytes())?;
    let certificate = hedgerow_pki::identify(credential.certificate())
        .map_err(|problem| anyhow::anyhow!("its certificate: {problem}"))?;
    if certificate.expires < now {
        let commands = match certificate.subject {
            CertificateSubject::Node(_) => "`hedgerow cluster join` or `hedgerow cluster reissue`",
            CertificateSubject::Client { .. } => "`hedgerow cluster credential create`",
        };
        let expires = certificate.expires;
        bail!(
            "its certificate expired at {expires}, and this machine's clock says {now}: correct \
             the clock if it is wrong, or else get a new certificate with {commands}"
        );
    }
    Ok((credential, certificate))
}
