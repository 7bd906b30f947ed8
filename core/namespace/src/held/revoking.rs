//! Logs changes of object ACLs, and hides the ACLs that a revert or a clone has brought back.
//!
//! Invariants: a change is logged before it is made and, if a snapshot came between, again before it
//! is answered; the log is brought into line with the rows before anything is served.

use hedgerow_protocol::ObjectError;

use super::Holder;
use super::edit::Edited;
use super::objects::KeyLock;
use crate::format::keys::{FIRST_PARTITION, Table};
use crate::format::records::{Version, read};
use crate::format::revocations::{Revocations, Voided, read_position};

impl Holder {
    /// Whether it is a clone that has yet to be given its access configuration.
    pub(super) async fn awaits_access(&self) -> Result<bool, ObjectError> {
        let Some(clone) = self.geometry.guarded_clone else {
            return Ok(false);
        };
        let log = self.record::<Revocations>(FIRST_PARTITION, Table::Revocations.prefix());
        Ok(log.await?.is_none_or(|log| log.given_to != clone.0))
    }

    pub(super) async fn load_revocations(&self, is_empty: bool) -> Result<(), ObjectError> {
        let rows = [Table::Revocations, Table::RevocationsSeen].map(Table::prefix);
        let [log, position] = self.values(FIRST_PARTITION, rows).await?;
        let (mut log, mut is_changed) = match log.as_deref().map(read::<Revocations>).transpose()? {
            Some(mut log) => {
                let voided = log.rewind(read_position(position.as_deref())?, self.term());
                (log, voided != Voided::Nothing)
            }
            None if is_empty => (Revocations::default(), true),
            // An earlier release may have changed any ACL since any snapshot.
            None => (Revocations::starting_after(self.term()), true),
        };
        is_changed |= log.take_over(self.term());
        if is_changed && !self.geometry.is_read_only {
            let stored = self.change_rows(FIRST_PARTITION, log.rows()).await;
            stored.map_err(without_effect)?;
        }
        self.revocations.with(|cached| *cached = log);
        Ok(())
    }

    /// A version of `key` as clients see it.
    pub(super) fn without_void_acl(&self, key: &str, mut version: Version) -> Version {
        self.revocations.with(|log| log.apply(key, &mut version));
        version
    }

    /// Serves [`hedgerow_protocol::ObjectAction::VoidAcls`].
    pub(super) async fn void_acls(&self) -> Result<(), ObjectError> {
        let _entered = self.enter().await?;
        let _turn = self.configuring.lock().await;
        let mut log = self.revocations.with(|log| log.clone());
        log.void_through(self.term());
        self.change_rows(FIRST_PARTITION, log.rows()).await?;
        self.revocations.with(|cached| *cached = log);
        Ok(())
    }

    /// As [`Holder::commit`], for an edit that may replace an ACL by another.
    pub(super) async fn commit_revoking(
        &self,
        lock: &KeyLock<'_>,
        edited: Edited,
        replaces_acl: bool,
    ) -> Result<(), ObjectError> {
        if !replaces_acl {
            return self.commit(lock, edited).await;
        }
        let logged = Box::pin(self.log_revocation(lock.key())).await;
        logged.map_err(without_effect)?;
        self.commit(lock, edited).await?;
        let logged = Box::pin(self.log_revocation(lock.key())).await;
        logged.map_err(|error| {
            self.disk.lose("a change of an ACL could not be logged");
            ObjectError::Unknown(error.to_string())
        })
    }

    async fn log_revocation(&self, key: &str) -> Result<(), ObjectError> {
        let _turn = self.configuring.lock().await;
        let term = self.term();
        if let Some(log) = self.revocations.with(|log| log.with_change(key, term)) {
            self.change_rows(FIRST_PARTITION, log.rows()).await?;
            self.revocations.with(|cached| *cached = log);
        }
        Ok(())
    }
}

/// Whatever became of the log, no object has changed.
pub(super) fn without_effect(error: ObjectError) -> ObjectError {
    match error {
        ObjectError::Unknown(why) => ObjectError::Unavailable(why),
        other => other,
    }
}
