//! The credentials and hosts' certificates that a recovery has suspended: in lists, and at this
//! node's TLS.

use hedgerow_protocol::{CredentialRecord, HostCertificateRecord, IssuedKind};

use super::Pki;
use crate::control::AdminError;

impl Pki {
    /// The credentials, of which the suspended ones are marked.
    pub(in crate::admin) async fn list_credentials(
        &self,
    ) -> Result<Vec<CredentialRecord>, AdminError> {
        const KIND: IssuedKind = IssuedKind::Credential;
        let Some(signer) = self.signer.get() else {
            return Ok(Vec::new());
        };
        let mut all = self.credentials(signer.as_ref()).await?;
        let suspended = self.cluster.suspended(&[KIND]).await?;
        for one in &mut all {
            let is_suspended = suspended.contains(KIND, &one.serial, one.created);
            one.extensions.set_suspended(is_suspended);
        }
        Ok(all)
    }

    /// The hosts' certificates, of which the suspended ones are marked.
    pub(in crate::admin) async fn list_hosts(
        &self,
    ) -> Result<Vec<HostCertificateRecord>, AdminError> {
        const KIND: IssuedKind = IssuedKind::HostCertificate;
        let Some(signer) = self.signer.get() else {
            return Ok(Vec::new());
        };
        let mut all = self.host_certificates(signer.as_ref()).await?;
        let suspended = self.cluster.suspended(&[KIND]).await?;
        for one in &mut all {
            let serial = format!("{:032x}", one.serial);
            let is_suspended = suspended.contains(KIND, &serial, one.created);
            one.extensions.set_suspended(is_suspended);
        }
        Ok(all)
    }

    /// Passes the root's suspension to the signer, if this node has one.
    pub(crate) async fn load_suspension(&self) -> Result<(), AdminError> {
        if let Some(signer) = self.signer.get() {
            let kinds = [IssuedKind::Credential, IssuedKind::HostCertificate];
            signer.suspend(&self.cluster.suspended(&kinds).await?.certificates());
        }
        Ok(())
    }
}
