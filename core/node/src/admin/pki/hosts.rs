//! The certificates of hosts, and their revocation.
//!
//! Invariants: a certificate is returned only after the root has recorded it, so it can be revoked;
//! its serial number follows from its key, so a retry finds it and a revoked key stays revoked. A
//! connection outlives its certificate, so a record stays until it has been revoked.

use std::collections::BTreeMap;
use std::time::Duration;

use hedgerow_env::{HostCertificate, TenantId, WallTime};
use hedgerow_protocol::{
    CREDENTIAL_SECONDS_MAX, HOST_CERTIFICATES_MAX, HostCertificateRecord, PkiReply, RecordTable,
    RefusalKind, RevocationList, TAG_HOST_AUTHORITY, check_host_name,
};

use super::signer::{HostOrder, Signer};
use super::{PURGED_MAX, Pki, rules};
use crate::control::AdminError;

const TABLE: RecordTable = RecordTable::PKI;
const PREFIX: &str = "host/";
/// Each revocation is a [`RevocationList`] of its own, since one record could not hold them all. Its
/// time is the later of the certificate's expiry and its revocation.
const REVOKED_PREFIX: &str = "revoked-host/";

fn key_of(prefix: &str, serial: u128) -> Vec<u8> {
    format!("{prefix}{serial:032x}").into_bytes()
}

impl Pki {
    pub(super) async fn certify_host(
        &self,
        signer: &dyn Signer,
        (name, tenant): (&str, Option<String>),
        (lifetime_seconds, signing_request): (u64, &str),
    ) -> Result<PkiReply, AdminError> {
        check_host_name(name).map_err(AdminError::invalid)?;
        let lifetime = rules::lifetime(lifetime_seconds, CREDENTIAL_SECONDS_MAX)?;
        rules::check_signing_request(signing_request)?;
        let digest = signer
            .key_digest(signing_request)
            .map_err(AdminError::invalid)?;
        let owner = match &tenant {
            Some(name) => {
                let tenant = self.lookup.tenant_named(name).await;
                tenant
                    .map_err(crate::admin::lookup::as_invalid)?
                    .record
                    .tenant
            }
            None => TenantId::default(),
        };
        let host = HostCertificate::new(name, owner);
        let authority = self.signing_authority(signer).await?;
        let mut new = HostCertificateRecord::default();
        // Not that of a credential with the same key, whose revocation would end it too.
        new.serial = rules::serial(&digest[16..]);
        (new.name, new.tenant, new.tenant_name) = (host.name.clone(), owner, tenant);
        let now = self.env.cluster_time().estimate;
        (new.created, new.expires) = (now, WallTime((now.0 / 1000 + lifetime_seconds) * 1000));
        (new.extensions).set(TAG_HOST_AUTHORITY, signer.trusted().fingerprint.into());
        let mut order = HostOrder {
            host: &host,
            signing_request,
            serial: new.serial,
            now,
            lifetime,
        };
        // A key that cannot be certified must leave no record.
        signer
            .sign_host(&authority, &order)
            .map_err(AdminError::invalid)?;
        let record = self.record_host(new, lifetime).await?;
        let seconds = record.expires.0 / 1000 - record.created.0 / 1000;
        (order.now, order.lifetime) = (record.created, Duration::from_secs(seconds));
        Ok(PkiReply::HostCertificateCreated {
            certificate: signer
                .sign_host(&authority, &order)
                .map_err(AdminError::invalid)?,
            record,
            authority: authority.certificate,
        })
    }

    /// Returns the record of an earlier attempt, if there is one.
    async fn record_host(
        &self,
        new: HostCertificateRecord,
        lifetime: Duration,
    ) -> Result<HostCertificateRecord, AdminError> {
        let revoked = self.host_revocations().await?;
        self.make_room_for_host(&revoked).await?;
        let create = |present: Option<HostCertificateRecord>| {
            let record = present.unwrap_or_else(|| new.clone());
            let is_same = (&record.name, record.tenant) == (&new.name, new.tenant);
            let is_retry = rules::is_retry((record.created, record.expires), lifetime, new.created);
            if !is_same || !is_retry || revoked.contains_key(&new.serial) {
                let text = "this key has had a certificate already: make a new key";
                return Err(AdminError::Refused(RefusalKind::EXISTS, text.into()));
            }
            Ok(Some(record))
        };
        let key = key_of(PREFIX, new.serial);
        let stored = self.cluster.update_record(TABLE, &key, create).await?;
        Ok(stored.unwrap_or(new))
    }

    async fn make_room_for_host(
        &self,
        revoked: &BTreeMap<u128, WallTime>,
    ) -> Result<(), AdminError> {
        let now = self.env.cluster_time().earliest;
        let obsolete = (revoked.iter()).filter(|(_, until)| rules::is_obsolete(**until, now));
        let obsolete = Vec::from_iter(obsolete.map(|(serial, _)| *serial).take(PURGED_MAX));
        let keys = |prefix| {
            obsolete
                .iter()
                .map(|serial| key_of(prefix, *serial))
                .collect()
        };
        self.purge::<HostCertificateRecord>(TABLE, keys(PREFIX))
            .await?;
        self.purge::<RevocationList>(TABLE, keys(REVOKED_PREFIX))
            .await?;
        let all = (self.cluster).records::<HostCertificateRecord>(TABLE, PREFIX.as_bytes());
        if all.await?.len() >= HOST_CERTIFICATES_MAX {
            let text = format!(
                "a cluster has at most {HOST_CERTIFICATES_MAX} certificates of hosts, and each \
                 counts until a day after it is both revoked and expired"
            );
            return Err(AdminError::Refused(RefusalKind::QUOTA_EXCEEDED, text));
        }
        Ok(())
    }

    /// By serial number.
    pub(super) async fn host_certificates(
        &self,
        signer: &dyn Signer,
    ) -> Result<Vec<HostCertificateRecord>, AdminError> {
        let all = (self.cluster).records::<HostCertificateRecord>(TABLE, PREFIX.as_bytes());
        let mut all = Vec::from_iter(all.await?.into_iter().map(|(_, record)| record));
        let (revoked, authority) = (self.host_revocations().await?, signer.trusted().fingerprint);
        for record in &mut all {
            // Replacing the authority ends every certificate of the old one.
            record.revoked = revoked.contains_key(&record.serial)
                || record.extensions.get(TAG_HOST_AUTHORITY) != Some(&authority);
        }
        Ok(all)
    }

    /// The serial numbers of the revoked certificates, each with the time until which it matters.
    pub(crate) async fn host_revocations(&self) -> Result<BTreeMap<u128, WallTime>, AdminError> {
        let lists = (self.cluster).records::<RevocationList>(TABLE, REVOKED_PREFIX.as_bytes());
        Ok(lists
            .await?
            .into_iter()
            .flat_map(|(_, list)| list.certificates)
            .collect())
    }

    pub(super) async fn revoke_host(
        &self,
        signer: &dyn Signer,
        named: &str,
    ) -> Result<PkiReply, AdminError> {
        let (mut found, named) = (
            self.host_certificates(signer).await?,
            named.to_ascii_lowercase(),
        );
        // openssl prints a serial number with colons, and without leading zeros.
        let serial = format!("{:0>32}", named.replace(':', ""));
        found.retain(|one| one.name == named || format!("{:032x}", one.serial) == serial);
        if found.is_empty() {
            let text = "no host's certificate has this name or serial number; `hedgerow cluster \
                        host-certificate list` shows them";
            return Err(AdminError::Refused(RefusalKind::NOT_FOUND, text.into()));
        }
        for record in &mut found {
            let mut list = RevocationList::default();
            let until = record.expires.max(self.env.cluster_time().latest);
            list.certificates.push((record.serial, until));
            let revoke =
                |present: Option<RevocationList>| Ok(present.or_else(|| Some(list.clone())));
            let key = key_of(REVOKED_PREFIX, record.serial);
            self.cluster.update_record(TABLE, &key, revoke).await?;
            signer.refuse(&list);
            record.revoked = true;
        }
        Ok(PkiReply::HostCertificates(found))
    }
}
