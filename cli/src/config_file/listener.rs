//! The keys that `[api]`, `[s3]` and `[swift]` share: where to listen, and with which certificate.

use std::path::Path;

use hedgerow_node::check_address;
use toml::Spanned;

use super::Places;
use crate::api::{CertificateFiles, Https};

/// The full names of those keys in one section.
pub(super) struct Keys {
    pub(super) listen: &'static str,
    pub(super) certificate: &'static str,
    pub(super) key: &'static str,
    pub(super) https: &'static str,
}

/// Their values. Each section lists them itself, since a flattened table loses its line numbers.
pub(super) struct Listener {
    pub(super) listen: Spanned<String>,
    pub(super) certificate: Option<Spanned<String>>,
    pub(super) key: Option<Spanned<String>>,
    pub(super) https: Option<Spanned<bool>>,
}

impl Listener {
    /// Checks the address and the files, whose paths are relative to `directory`.
    pub(super) fn resolve(
        self,
        places: &mut Places<'_>,
        keys: &Keys,
        directory: &Path,
    ) -> anyhow::Result<(String, Https)> {
        let listen = places.take(keys.listen, 0, self.listen);
        check_address(&listen, true).map_err(|problem| places.wrong(keys.listen, 0, &problem))?;
        let wanted = self.https.map(|https| places.take(keys.https, 0, https));
        let certificate = places.path(keys.certificate, self.certificate, directory);
        let key = places.path(keys.key, self.key, directory);
        let https = match (certificate, key, wanted) {
            (None, Some(_), _) => {
                return Err(places.wrong(keys.key, 0, "`certificate` belongs to it"));
            }
            (Some(_), _, Some(false)) => {
                return Err(places.wrong(keys.https, 0, "it is false, but a certificate is set"));
            }
            (Some(certificate), key, _) => {
                let key = key.unwrap_or_else(|| certificate.clone());
                let files = CertificateFiles { certificate, key };
                let wrong = |error| places.wrong(keys.certificate, 0, &format!("{error:#}"));
                files.load().map_err(wrong)?;
                Https::Own(files)
            }
            (None, None, Some(true)) => Https::Required,
            (None, None, Some(false)) => Https::Off,
            (None, None, None) => Https::IfSecured,
        };
        Ok((listen, https))
    }
}
