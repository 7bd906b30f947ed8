//! The credentials of the command line, and their revocation.
//!
//! Invariants: a credential is returned only after the root has recorded it, so it can be revoked;
//! its serial number follows from its key, so a retry finds it and a revoked key stays revoked.

use hedgerow_env::{CertificateSubject, WallTime};
use hedgerow_protocol::{
    CREDENTIAL_SECONDS_MAX, CREDENTIALS_MAX, CredentialRecord, Extensions, PkiReply, RecordTable,
    RefusalKind, RevocationList, Role,
};

use super::signer::{CertificateOrder, Signer};
use super::{Pki, rules};
use crate::control::AdminError;

const TABLE: RecordTable = RecordTable::PKI;
const PREFIX: &str = "credential/";
const REVOKED_KEY: &[u8] = b"revoked";

fn key_of(credential: &CredentialRecord) -> Vec<u8> {
    format!("{PREFIX}{}", credential.serial).into_bytes()
}

/// The credential's entry in a [`RevocationList`].
fn entry_of(credential: &CredentialRecord) -> Option<(u128, WallTime)> {
    let serial = u128::from_str_radix(&credential.serial, 16).ok()?;
    Some((serial, credential.expires))
}

impl Pki {
    pub(super) async fn create_credential(
        &self,
        signer: &dyn Signer,
        name: &str,
        role: Role,
        lifetime_seconds: u64,
        signing_request: &str,
    ) -> Result<PkiReply, AdminError> {
        let subject = CertificateSubject::Client {
            name: name.to_owned(),
            role: rules::client_role(name, role)?,
        };
        let lifetime = rules::lifetime(lifetime_seconds, CREDENTIAL_SECONDS_MAX)?;
        rules::check_signing_request(signing_request)?;
        let serial = rules::serial(
            &signer
                .key_digest(signing_request)
                .map_err(AdminError::invalid)?,
        );
        let (authority, now) = (
            self.signing_authority(signer).await?,
            self.env.cluster_time().estimate,
        );
        let order = CertificateOrder {
            subject,
            name,
            hosts: &[],
            signing_request,
            serial,
            now,
            lifetime,
        };
        let (certificate, expires) = signer
            .sign(&authority, &order)
            .map_err(AdminError::invalid)?;
        let new = CredentialRecord {
            serial: format!("{serial:032x}"),
            name: name.to_owned(),
            role,
            created: now,
            expires,
            revoked: false,
            certificate,
            extensions: Extensions::default(),
        };
        let revoked = self.revocations().await?.certificates;
        let is_revoked = revoked.iter().any(|(one, _)| *one == serial);
        self.make_room_for_credential(signer).await?;
        let create = |present: Option<CredentialRecord>| {
            let record = present.unwrap_or_else(|| new.clone());
            let is_retry = rules::is_retry((record.created, record.expires), lifetime, now);
            if is_revoked || !is_retry || record.name != name || record.role != role {
                let text = "this key has had a credential already: make a new key";
                return Err(AdminError::Refused(RefusalKind::EXISTS, text.into()));
            }
            Ok(Some(record))
        };
        let stored = self
            .cluster
            .update_record(TABLE, &key_of(&new), create)
            .await?;
        Ok(PkiReply::CredentialCreated {
            record: stored.unwrap_or(new),
            authority: authority.certificate,
        })
    }

    async fn make_room_for_credential(&self, signer: &dyn Signer) -> Result<(), AdminError> {
        let now = self.env.cluster_time().earliest;
        let all = self.credentials(signer).await?.into_iter();
        let (obsolete, kept): (Vec<_>, Vec<_>) =
            all.partition(|one| rules::is_obsolete(one.expires, now));
        if kept.len() >= CREDENTIALS_MAX {
            let text = format!(
                "a cluster has at most {CREDENTIALS_MAX} credentials, and each counts until a day \
                 after it expires"
            );
            return Err(AdminError::Refused(RefusalKind::QUOTA_EXCEEDED, text));
        }
        self.purge::<CredentialRecord>(TABLE, obsolete.iter().map(key_of).collect())
            .await
    }

    /// The credential that was issued with the authority, while it is worth listing.
    fn first_credential<'a>(&self, signer: &'a dyn Signer) -> Option<&'a CredentialRecord> {
        let first = signer.local()?.first_credential.as_ref()?;
        (!rules::is_obsolete(first.expires, self.env.cluster_time().earliest)).then_some(first)
    }

    pub(super) async fn record_first_credential(
        &self,
        signer: &dyn Signer,
    ) -> Result<(), AdminError> {
        if let Some(first) = self.first_credential(signer) {
            self.cluster
                .update_record(TABLE, &key_of(first), |_| Ok(Some(first.clone())))
                .await?;
        }
        Ok(())
    }

    pub(super) async fn credentials(
        &self,
        signer: &dyn Signer,
    ) -> Result<Vec<CredentialRecord>, AdminError> {
        let stored = self
            .cluster
            .records::<CredentialRecord>(TABLE, PREFIX.as_bytes())
            .await?;
        let mut all: Vec<_> = stored
            .into_iter()
            .map(|(_, credential)| credential)
            .collect();
        // The root has the first one only a moment after the node's start.
        all.extend(self.first_credential(signer).cloned());
        all.sort_by(|left, right| left.serial.cmp(&right.serial));
        all.dedup_by(|left, right| left.serial == right.serial);
        let revoked = self.revocations().await?.certificates;
        for credential in &mut all {
            // Replacing the authority ends every credential of the old one.
            credential.revoked = entry_of(credential).is_some_and(|entry| revoked.contains(&entry))
                || !signer.trusts(&credential.certificate);
        }
        Ok(all)
    }

    pub(crate) async fn revocations(&self) -> Result<RevocationList, AdminError> {
        Ok(self
            .cluster
            .record(TABLE, REVOKED_KEY)
            .await?
            .0
            .unwrap_or_default())
    }

    pub(super) async fn revoke_credential(
        &self,
        signer: &dyn Signer,
        named: &str,
    ) -> Result<PkiReply, AdminError> {
        let mut found = self.credentials(signer).await?;
        found.retain(|one| one.name == named || one.serial.eq_ignore_ascii_case(named));
        if found.is_empty() {
            let text = "no credential has this name or serial number (CLI: `hedgerow cluster \
                 credential list` shows them)";
            return Err(AdminError::Refused(RefusalKind::NOT_FOUND, text.into()));
        }
        let entries: Vec<_> = found.iter().filter_map(entry_of).collect();
        self.revoke_certificates(signer, &entries).await?;
        found.iter_mut().for_each(|one| one.revoked = true);
        Ok(PkiReply::Credentials(found))
    }

    /// Adds serial numbers to the revocation list, each with the end of its validity.
    pub(super) async fn revoke_certificates(
        &self,
        signer: &dyn Signer,
        entries: &[(u128, WallTime)],
    ) -> Result<(), AdminError> {
        let now = self.env.cluster_time().earliest;
        let revoke = |present: Option<RevocationList>| {
            let mut list = present.unwrap_or_default();
            list.certificates.extend(entries);
            list.certificates
                .retain(|(_, expires)| !rules::is_obsolete(*expires, now));
            list.certificates.sort_unstable();
            list.certificates.dedup();
            Ok(Some(list))
        };
        let list = self
            .cluster
            .update_record(TABLE, REVOKED_KEY, revoke)
            .await?;
        signer.refuse(&list.unwrap_or_default());
        Ok(())
    }
}
