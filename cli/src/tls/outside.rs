//! [`OutsideFiles`]: the files with which a node's gateways use another authority than the cluster's.

use std::path::PathBuf;

use anyhow::Context as _;
use hedgerow_net::tls::{OutsideAuthority, OutsidePki};
use hedgerow_pki::{read_authorities, read_pem};

/// The files that `[tls]` names.
#[derive(Debug, Clone, Default)]
pub(crate) struct OutsideFiles {
    /// `tls.host_authorities`.
    pub(crate) authorities: Option<PathBuf>,
    /// `tls.gateway_certificate` and `tls.gateway_key`.
    pub(crate) server: Option<(PathBuf, PathBuf)>,
}

impl OutsideFiles {
    pub(super) fn read(&self) -> anyhow::Result<OutsidePki> {
        let mut pki = OutsidePki::default();
        if let Some(path) = &self.authorities {
            for found in read_authorities(path).context("tls.host_authorities")? {
                let mut authority = OutsideAuthority::default();
                (authority.root, authority.intermediates) = (found.root, found.intermediates);
                authority.revocation_lists = found.revocation_lists;
                pki.authorities.push(authority);
            }
        }
        if let Some((certificate, key)) = &self.server {
            let certificate = read_pem(certificate).context("tls.gateway_certificate")?;
            pki.server = Some((certificate, read_pem(key).context("tls.gateway_key")?));
        }
        Ok(pki)
    }
}
