//! The suspension that a recovery from a stale root has stored, and its confirmations.
//!
//! Invariant: a confirmation counts only for the suspension under which it was made.

use std::collections::BTreeSet;

use hedgerow_env::{SuspendedCertificates, WallTime};
use hedgerow_protocol::{AccountRecord, Issued, IssuedKind, PeerRecord, RecordTable, Suspension};

use super::ClusterClient;
use crate::control::AdminError;

const TABLE: RecordTable = RecordTable::SUSPENSION;
/// The id under which the keys of all containers are confirmed. The root has no list of them.
const CONTAINERS: &str = "containers";

/// What is suspended. The default suspends nothing.
#[derive(Default)]
pub(in crate::admin) struct Suspended {
    before: WallTime,
    confirmations: BTreeSet<Vec<u8>>,
}

impl Suspended {
    /// Whether that holds for `id`, which was issued at `created`.
    pub(in crate::admin) fn contains(&self, kind: IssuedKind, id: &str, created: WallTime) -> bool {
        created < self.before && !self.confirmations.contains(&kind.confirmation_key(id))
    }

    /// The same by serial numbers, as TLS checks it.
    pub(in crate::admin) fn certificates(&self) -> SuspendedCertificates {
        let serials = |kind: IssuedKind| {
            let prefix = kind.confirmation_key("");
            self.confirmations.iter().filter_map(move |key| {
                let id = str::from_utf8(key.strip_prefix(prefix.as_slice())?).ok()?;
                u128::from_str_radix(id, 16).ok()
            })
        };
        let kinds = [IssuedKind::Credential, IssuedKind::HostCertificate];
        SuspendedCertificates {
            before: self.before,
            confirmed: kinds.into_iter().flat_map(serials).collect(),
        }
    }
}

impl ClusterClient {
    async fn suspension_row(&self, key: &[u8]) -> Result<Option<Suspension>, AdminError> {
        Ok(self.record(TABLE, key).await?.0)
    }

    /// What is suspended of these kinds. It is one read of the root unless there is a suspension.
    pub(in crate::admin) async fn suspended(
        &self,
        kinds: &[IssuedKind],
    ) -> Result<Suspended, AdminError> {
        let Some(suspension) = self.suspension_row(Suspension::ROW).await? else {
            return Ok(Suspended::default());
        };
        let mut confirmations = BTreeSet::new();
        for kind in kinds {
            let prefix = kind.confirmation_key("");
            let rows = self.records::<Suspension>(TABLE, &prefix).await?;
            let rows = rows.into_iter().filter(|(_, row)| *row == suspension);
            confirmations.extend(rows.map(|(key, _)| key));
        }
        Ok(Suspended {
            before: suspension.before,
            confirmations,
        })
    }

    /// As [`Suspended::contains`], without reading the confirmations of others. Linearizable.
    pub(in crate::admin) async fn is_suspended(
        &self,
        kind: IssuedKind,
        id: &str,
        created: WallTime,
    ) -> Result<bool, AdminError> {
        let suspension = self.suspension_row(Suspension::ROW).await?;
        if suspension.as_ref().is_none_or(|it| it.before <= created) {
            return Ok(false);
        }
        Ok(self.suspension_row(&kind.confirmation_key(id)).await? != suspension)
    }

    /// Lifts the suspension of `issued`. Idempotent.
    pub(in crate::admin) async fn confirm(&self, issued: &Issued) -> Result<(), AdminError> {
        match issued.kind {
            IssuedKind::Peer => self.confirm_peer(&issued.name).await,
            IssuedKind::TempUrlKey => self.confirm_account_key(issued).await,
            kind => self.store_confirmation(kind, &issued.id).await,
        }
    }

    /// The time of the suspension, unless the containers' keys of temporary URLs are confirmed.
    pub(in crate::admin) async fn container_key_suspension(
        &self,
    ) -> Result<Option<WallTime>, AdminError> {
        let Some(suspension) = self.suspension_row(Suspension::ROW).await? else {
            return Ok(None);
        };
        let key = IssuedKind::TempUrlKey.confirmation_key(CONTAINERS);
        let is_confirmed = self.suspension_row(&key).await?.as_ref() == Some(&suspension);
        Ok((!is_confirmed).then_some(suspension.before))
    }

    /// Lifts the suspension of all containers' keys of temporary URLs. Idempotent.
    pub(in crate::admin) async fn confirm_container_keys(&self) -> Result<(), AdminError> {
        let storing = self.store_confirmation(IssuedKind::TempUrlKey, CONTAINERS);
        storing.await
    }

    async fn store_confirmation(&self, kind: IssuedKind, id: &str) -> Result<(), AdminError> {
        let suspension = self.suspension_row(Suspension::ROW).await?;
        let key = kind.confirmation_key(id);
        let storing = self.update_record(TABLE, &key, |_| Ok(suspension.clone()));
        storing.await.map(drop)
    }

    async fn confirm_peer(&self, name: &str) -> Result<(), AdminError> {
        let lift = |mut peer: Option<PeerRecord>| {
            if let Some(peer) = &mut peer {
                peer.extensions.set_suspended(false);
            }
            Ok(peer)
        };
        let storing = self.update_record(RecordTable::PEERS, name.as_bytes(), lift);
        storing.await.map(drop)
    }

    async fn confirm_account_key(&self, key: &Issued) -> Result<(), AdminError> {
        let tenant = key
            .id
            .split('/')
            .next()
            .and_then(|it| it.parse::<u32>().ok());
        let row = tenant.expect("the id begins with a number").to_be_bytes();
        let lift = |mut account: Option<AccountRecord>| {
            if let Some(account) = &mut account {
                account.set_suspended(&key.name, false);
            }
            Ok(account)
        };
        let storing = self.update_record(RecordTable::ACCOUNTS, &row, lift);
        storing.await.map(drop)
    }
}
