//! [`OutsideFiles`]: the files with which a node's gateways use another authority than the cluster's.

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Context as _;
use hedgerow_env::WallTime;
use hedgerow_net::tls::{OutsidePki, OutsideVerifier};
use hedgerow_pki::{HostAuthorities, read_authorities, read_pem};
use hedgerow_protocol::SecurityReport;
use rustls::CertificateError;
use rustls::pki_types::{CertificateDer, UnixTime};

/// The files that `[tls]` names.
#[derive(Debug, Clone, Default)]
pub(crate) struct OutsideFiles {
    /// `tls.host_authorities`.
    pub(crate) authorities: Option<PathBuf>,
    /// `tls.gateway_certificate` and `tls.gateway_key`.
    pub(crate) server: Option<(PathBuf, PathBuf)>,
}

/// What [`OutsideFiles`] hold.
#[derive(Default, PartialEq)]
pub(super) struct Outside {
    authorities: Option<Arc<Authorities>>,
    server: Option<(String, String)>,
}

#[derive(PartialEq)]
struct Authorities(HostAuthorities);

impl OutsideFiles {
    pub(super) fn read(&self) -> anyhow::Result<Outside> {
        let mut outside = Outside::default();
        if let Some(path) = &self.authorities {
            let authorities = read_authorities(path).context("tls.host_authorities")?;
            outside.authorities = Some(Arc::new(Authorities(authorities)));
        }
        if let Some((certificate, key)) = &self.server {
            let certificate = read_pem(certificate).context("tls.gateway_certificate")?;
            outside.server = Some((certificate, read_pem(key).context("tls.gateway_key")?));
        }
        Ok(outside)
    }
}

impl Outside {
    pub(super) fn pki(&self) -> OutsidePki {
        let mut pki = OutsidePki::default();
        pki.authorities = (self.authorities.clone()).map(|it| it as Arc<dyn OutsideVerifier>);
        pki.server.clone_from(&self.server);
        pki
    }

    /// Puts the expiries into `report`, with the `problem` that keeps changed files from being used.
    pub(super) fn publish(&self, report: &mut SecurityReport, problem: Option<&str>) {
        let server = self.server.as_ref();
        let expires = server.and_then(|(chain, _)| hedgerow_pki::pem_expiry(chain).ok());
        report.set_gateways(expires, problem);
        let all = (self.authorities.as_ref()).map_or(&[][..], |it| it.0.expiries());
        publish_authorities(report, all);
    }
}

/// `all` ascend. Of several keys with one name the earliest counts, since a name labels a metric.
fn publish_authorities(report: &mut SecurityReport, all: &[(WallTime, String)]) {
    let first = all.first().map(|(expires, name)| (*expires, name.as_str()));
    report.set_host_authority(first);
    let further = all.iter().filter(|(_, name)| *name != all[0].1);
    report.set_expiries("host_authority", further.cloned().collect());
}

impl OutsideVerifier for Authorities {
    fn verify(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        time: UnixTime,
        is_strict: bool,
    ) -> Result<String, CertificateError> {
        self.0.verify(certificate, chain, time, is_strict)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_authority_with_two_keys_is_reported_once() {
        let all = [(1, "CN=root"), (2, "CN=issuing"), (3, "CN=root")];
        let all = all.map(|(time, name)| (WallTime(time), name.to_owned()));
        let mut report = SecurityReport::default();
        publish_authorities(&mut report, &all);
        let reported = report.expiries().into_iter();
        let reported = Vec::from_iter(reported.map(|one| (one.expires, one.name)));
        assert_eq!(reported, all[..2]);
    }
}
