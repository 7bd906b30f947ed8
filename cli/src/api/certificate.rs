//! The certificate that an HTTP server presents, read from files and again when they change.
//!
//! Invariant: files that are wrong, or half replaced, leave the previous certificate in use.

use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, RwLock};
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};
use hedgerow_api::crypto_provider;
use hedgerow_env::{Env, WallTime, event};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

/// A chain of certificates is a few KiB.
const FILE_BYTES_MAX: u64 = 256 << 10;
/// Between two readings of the files.
const RELOAD_PERIOD: Duration = Duration::from_secs(5);

/// PEM files: a certificate followed by its chain, and its key. They may be the same file.
#[derive(Debug, Clone)]
pub(crate) struct CertificateFiles {
    pub(crate) certificate: PathBuf,
    pub(crate) key: PathBuf,
}

/// A file's text in the form that the PEM parser takes: no byte order mark, no indentation.
#[expect(
    clippy::disallowed_methods,
    reason = "the file is outside the node's data directory"
)]
fn read(path: &Path) -> anyhow::Result<String> {
    let mut bytes = Vec::new();
    let file = std::fs::File::open(path);
    file.and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes))
        .with_context(|| path.display().to_string())?;
    ensure!(
        bytes.len() as u64 <= FILE_BYTES_MAX,
        "{} is larger than 256 KiB",
        path.display()
    );
    let text = hedgerow_env::text::ascii(&bytes);
    let lines = text.split(['\r', '\n']).map(str::trim);
    Ok(lines.flat_map(|line| [line, "\n"]).collect())
}

impl CertificateFiles {
    /// The certificate with its key, and when it or its chain expires.
    pub(crate) fn load(&self) -> anyhow::Result<(CertifiedKey, WallTime)> {
        let (certificate, key) = (self.certificate.display(), self.key.display());
        let chain: Result<Vec<_>, _> =
            CertificateDer::pem_slice_iter(read(&self.certificate)?.as_bytes()).collect();
        let chain = chain.unwrap_or_default();
        let Some(first) = chain.first() else {
            bail!("{certificate} holds no certificate in PEM form, or a damaged one");
        };
        let own = hedgerow_pki::expiry(first).map_err(|error| anyhow!("{certificate}: {error}"))?;
        let expiries = chain
            .iter()
            .filter_map(|one| hedgerow_pki::expiry(one).ok());
        let expires = expiries.fold(own, WallTime::min);
        // The parser's own errors may quote the key.
        let Ok(private) = PrivateKeyDer::from_pem_slice(read(&self.key)?.as_bytes()) else {
            bail!("{key} holds no private key in PEM form without a passphrase");
        };
        match CertifiedKey::from_der(chain, private, &crypto_provider()) {
            Ok(certified) => Ok((certified, expires)),
            Err(rustls::Error::InconsistentKeys(_)) => {
                bail!("the key in {key} is not that of the first certificate in {certificate}")
            }
            Err(error) => bail!("{key}: {error}"),
        }
    }
}

/// The certificate in use.
#[derive(Debug)]
pub(super) struct Current(RwLock<Arc<CertifiedKey>>);

impl ResolvesServerCert for Current {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(
            &self.0.read().expect("no panic under this lock"),
        ))
    }
}

/// A server's TLS configuration that follows `files`. `on_load` is told each certificate's expiry.
pub(super) fn follow(
    env: &Env,
    section: &'static str,
    files: CertificateFiles,
    on_load: impl Fn(WallTime) + Send + 'static,
) -> anyhow::Result<Arc<rustls::ServerConfig>> {
    let (certified, expires) = files.load()?;
    on_load(expires);
    let current = Arc::new(Current(RwLock::new(Arc::new(certified))));
    let mut config = rustls::ServerConfig::builder_with_provider(crypto_provider())
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_cert_resolver(current.clone());
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    let task_env = env.clone();
    env.spawn("api-certificate", async move {
        let (env, mut reported) = (task_env, None);
        loop {
            env.sleep(RELOAD_PERIOD).await;
            let files = files.clone();
            match env.blocking("api-certificate", move || files.load()).await {
                Ok((certified, expires)) => {
                    *current.0.write().expect("no panic under this lock") = Arc::new(certified);
                    on_load(expires);
                    reported = None;
                }
                Err(error) => {
                    let error = format!("{error:#}");
                    if reported.replace(error.clone()) != Some(error.clone()) {
                        event!(
                            env,
                            Warn,
                            section,
                            "keeping the previous certificate: {error}"
                        );
                    }
                }
            }
        }
    });
    Ok(Arc::new(config))
}
