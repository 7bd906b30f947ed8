//! Drops a bucket's grants, and completes a change of tenant that was to drop them.
//!
//! The root commits the tenant and the bucket's holder the grants, so no one commit changes both.
//! The bucket is marked before the root's commit, and whoever then finds the mark under the new
//! tenant drops the grants.
//!
//! Invariant: a marked bucket serves no request under its new tenant with its former grants.

use std::time::Duration;

use bytes::Bytes;
use hedgerow_protocol::{ObjectAction, ObjectError};

use crate::{Bucket, grants};

/// Gateways cache a bucket's owner for this long, and let the former owner set grants meanwhile.
pub const OWNER_CACHE_TIME: Duration = Duration::from_secs(1);

impl Bucket {
    /// Removes its grants and voids the ACLs of its objects.
    ///
    /// # Errors
    /// [`ObjectError`]: some grants may remain.
    pub async fn revoke_grants(&self) -> Result<(), ObjectError> {
        self.call(ObjectAction::VoidAcls, Bytes::new()).await?;
        // ACLs of the holder's present term are void too, so later ones need a new term.
        self.call(ObjectAction::Release, Bytes::new()).await?;
        // The mark goes last, so that a failure of any step is retried.
        let revoking = self.configure(|config| {
            grants::revoke(config);
            grants::mark_handover(config, None);
            Ok(())
        });
        revoking.await
    }

    /// A standby cannot be changed, so it waits for its promotion.
    pub(crate) fn is_handover_due(&self) -> bool {
        let disk = &self.entry().disk;
        grants::is_handover_due(self.config(), &disk.record) && disk.options.standby().is_none()
    }

    /// Drops the grants, unless another request does so first.
    pub(crate) async fn complete_handover(&self) -> Result<Self, ObjectError> {
        self.store().env().sleep(OWNER_CACHE_TIME).await;
        let _turn = self.store().handover_turn().await;
        let present = self.refreshed().await?;
        if !present.is_handover_due() {
            return Ok(present);
        }
        present.revoke_grants().await?;
        self.refreshed().await
    }
}
