//! [`NodeSigner`]: the node's [`Signer`], on `hedgerow-pki`.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use hedgerow_env::{CertificateSubject, Env, SuspendedCertificates, WallTime, event};
use hedgerow_node::{CertificateOrder, HostOrder, LocalAuthority, Signer, TrustedAuthority};
use hedgerow_pki::{Authority, Certificate, Order, PublicKey, read_pem};
use hedgerow_protocol::{
    AuthorityRecord, CredentialRecord, Extensions, JoinSecret, RevocationList, Role,
};

use super::site::Site;
use crate::tls::NodeTls;

pub(super) struct NodeSigner {
    tls: NodeTls,
    trusted: Certificate,
    local: Option<LocalAuthority>,
    address: String,
    lifetime: Duration,
    /// Only grows, also across restarts, so that no late or partial poll undoes a revocation.
    revoked: Mutex<BTreeSet<u128>>,
}

impl NodeSigner {
    pub(super) fn new(env: &Env, site: &Site, tls: NodeTls, trusted: Certificate) -> Self {
        let path = site.authority_key();
        if let Some(warning) = crate::secret_file::warning(&path) {
            event!(env, Warn, "pki", "{warning}");
        }
        if !site.uncertified_hosts.is_empty() {
            let left = site.uncertified_hosts.join(", ");
            event!(
                env,
                Warn,
                "pki",
                "this node's certificate has no room for {left}: shorten tls.hosts"
            );
        }
        let local = path
            .exists()
            .then(|| local_authority(site, &trusted))
            .transpose();
        let local = local.unwrap_or_else(|error| {
            event!(
                env,
                Warn,
                "pki",
                "the authority's key file is not used: {error:#}"
            );
            None
        });
        Self {
            revoked: Mutex::new(tls.revoked()),
            tls,
            trusted,
            local,
            address: site.node.advertise.clone(),
            lifetime: site.lifetime,
        }
    }
}

fn local_authority(site: &Site, trusted: &Certificate) -> anyhow::Result<LocalAuthority> {
    let path = site.authority_key();
    let text = read_pem(&path)?;
    let authority = Authority::from_pem(&text).with_context(|| path.display().to_string())?;
    ensure!(
        authority.certificate() == trusted,
        "{}: not the authority of this node's certificate",
        path.display()
    );
    Ok(LocalAuthority {
        authority: AuthorityRecord {
            certificate: trusted.to_pem(),
            key: authority.key().to_pem(),
            extensions: Extensions::default(),
        },
        first_credential: Certificate::all_from_pem(&text)?
            .iter()
            .find_map(first_credential),
    })
}

fn first_credential(certificate: &Certificate) -> Option<CredentialRecord> {
    let info = certificate.info().ok()?;
    let CertificateSubject::Client { name, .. } = info.subject else {
        return None;
    };
    Some(CredentialRecord {
        serial: format!("{:032x}", info.serial),
        name,
        role: Role::Admin,
        created: certificate.issued(),
        expires: info.expires,
        revoked: false,
        certificate: certificate.to_pem(),
        extensions: Extensions::default(),
    })
}

fn authority_of(record: &AuthorityRecord) -> Result<Authority, String> {
    let authority = Authority::from_pem(&format!("{}{}", record.key, record.certificate));
    authority.map_err(|error| format!("the stored authority: {error}"))
}

fn public_key(signing_request: &str) -> Result<PublicKey, String> {
    PublicKey::from_signing_request(signing_request)
        .map_err(|error| format!("signing request: {error}"))
}

impl Signer for NodeSigner {
    fn trusted(&self) -> TrustedAuthority {
        TrustedAuthority {
            certificate: self.trusted.to_pem(),
            fingerprint: self.trusted.fingerprint(),
            expires: self.trusted.expires,
        }
    }

    fn trusts(&self, certificate: &str) -> bool {
        Certificate::from_pem(certificate).is_ok_and(|one| one.is_signed_by(&self.trusted))
    }

    fn local(&self) -> Option<&LocalAuthority> {
        self.local.as_ref()
    }

    fn address(&self) -> String {
        self.address.clone()
    }

    fn node_lifetime(&self) -> Duration {
        self.lifetime
    }

    fn key_digest(&self, signing_request: &str) -> Result<[u8; 32], String> {
        Ok(public_key(signing_request)?.digest())
    }

    fn hash(&self, authority: &AuthorityRecord, secret: &JoinSecret) -> Result<[u8; 32], String> {
        Ok(authority_of(authority)?.keyed_hash(&secret.0))
    }

    fn sign(
        &self,
        authority: &AuthorityRecord,
        order: &CertificateOrder<'_>,
    ) -> Result<(String, WallTime), String> {
        let signed = Order {
            subject: order.subject.clone(),
            name: order.name,
            key: &public_key(order.signing_request)?,
            hosts: order.hosts,
            serial: order.serial,
            lifetime: order.lifetime,
        };
        let certificate = authority_of(authority)?
            .issue(&signed, order.now)
            .map_err(|error| error.to_string())?;
        Ok((certificate.to_pem(), certificate.expires))
    }

    fn sign_host(
        &self,
        authority: &AuthorityRecord,
        order: &HostOrder<'_>,
    ) -> Result<String, String> {
        let (key, period) = (
            public_key(order.signing_request)?,
            (order.now, order.lifetime),
        );
        let issued = authority_of(authority)?.issue_to_host(order.host, &key, order.serial, period);
        Ok(issued.map_err(|error| error.to_string())?.to_pem())
    }

    fn refuse(&self, revoked: &RevocationList) {
        let mut known = self.revoked.lock().expect("no panic under this lock");
        known.extend(revoked.certificates.iter().map(|(serial, _)| *serial));
        self.tls.set_revoked(known.clone());
    }

    fn knows_revoked(&self, serial: u128) -> bool {
        let known = self.revoked.lock().expect("no panic under this lock");
        known.contains(&serial)
    }

    fn suspend(&self, suspended: &SuspendedCertificates) {
        self.tls.suspend(suspended);
    }
}
