//! The credentials and hosts' certificates that a recovery has suspended: in lists, and at this
//! node's TLS.

use std::sync::atomic::Ordering;

use hedgerow_protocol::{CredentialRecord, HostCertificateRecord, IssuedKind};

use super::Pki;
use super::signer::Signer;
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

    /// Passes the root's suspension to the signer, if this node has one. If there is a suspension,
    /// the first call also gives the root the revocations that it has lost.
    pub(crate) async fn load_suspension(&self) -> Result<(), AdminError> {
        let Some(signer) = self.signer.get() else {
            return Ok(());
        };
        let kinds = [IssuedKind::Credential, IssuedKind::HostCertificate];
        let suspended = self.cluster.suspended(&kinds).await?.certificates();
        signer.suspend(&suspended);
        // Once is enough, since a recovery restarts every node.
        if suspended.before.0 > 0 && !self.has_restored_revocations.load(Ordering::SeqCst) {
            Box::pin(self.restore_revocations(signer.as_ref())).await?;
            self.has_restored_revocations.store(true, Ordering::SeqCst);
        }
        Ok(())
    }

    /// Revokes in the root what only `signer` knows to be revoked. A certificate without a record
    /// needs no revocation, since it cannot be confirmed.
    async fn restore_revocations(&self, signer: &dyn Signer) -> Result<(), AdminError> {
        for one in self.credentials(signer).await? {
            let serial = u128::from_str_radix(&one.serial, 16);
            if !one.revoked && serial.is_ok_and(|serial| signer.knows_revoked(serial)) {
                self.revoke_credential(signer, &one.serial).await?;
            }
        }
        for one in self.host_certificates(signer).await? {
            if !one.revoked && signer.knows_revoked(one.serial) {
                let serial = format!("{:032x}", one.serial);
                self.revoke_host(signer, &serial).await?;
            }
        }
        Ok(())
    }
}
