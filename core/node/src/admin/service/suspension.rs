//! Lists and confirms what a recovery has suspended: the root's records, and the containers' keys.

use hedgerow_protocol::{Issued, IssuedKind};

use super::AdminService;
use crate::control::{AdminError, Pending};

impl AdminService {
    #[inline(never)]
    pub(super) fn list_suspended(&self) -> Pending<'_, Vec<Issued>> {
        Box::pin(async move {
            let mut all = self.access.list_suspended().await?;
            all.extend(self.suspended_container_keys().await?);
            Ok(all)
        })
    }

    /// Lifts the suspension of the `named` one, or of all. Returns what was suspended.
    #[inline(never)]
    pub(super) fn confirm_suspended(
        &self,
        named: Option<(IssuedKind, String)>,
    ) -> Pending<'_, Vec<Issued>> {
        Box::pin(async move {
            let Some((kind, name)) = &named else {
                let keys = self.suspended_container_keys().await?;
                return Ok([self.access.confirm(None).await?, keys].concat());
            };
            if *kind == IssuedKind::TempUrlKey {
                let mut keys = self.guards.container_keys().await?;
                keys.retain(|key| key.issued.name == *name);
                if let Some(key) = keys.pop() {
                    self.guards.confirm_container_key(&key).await?;
                    return Ok(Vec::from_iter(
                        key.issued.is_suspended.then_some(key.issued),
                    ));
                }
            }
            self.access.confirm(named).await
        })
    }

    async fn suspended_container_keys(&self) -> Result<Vec<Issued>, AdminError> {
        let keys = self.guards.container_keys().await?.into_iter();
        let issued = keys.map(|key| key.issued);
        Ok(issued.filter(|one| one.is_suspended).collect())
    }
}
