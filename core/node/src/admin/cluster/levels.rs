//! Checks of the cluster's feature level.

use hedgerow_protocol::{
    ClusterView, Erasure, Extensions, LEVEL_ERASURE, LEVEL_GUARDS, LEVEL_HEALING, Policy,
    RootRefusal,
};

use super::{ClusterClient, GROUP_TIMEOUT};
use crate::control::{AdminError, Pending};

impl ClusterClient {
    /// A level is never lowered, so only a cached one that is too low needs the root.
    #[inline(never)]
    pub(in crate::admin) fn check_level(&self, needed: u16) -> Pending<'_, ()> {
        Box::pin(async move {
            if self.groups.directory().view().state.feature_level >= needed {
                return Ok(());
            }
            match self.groups.feature_level(GROUP_TIMEOUT).await? {
                committed if committed >= needed => Ok(()),
                committed => Err(RootRefusal::FeatureLevel { needed, committed }.into()),
            }
        })
    }

    /// The present view, if the cluster is at feature level 3 or higher.
    pub(in crate::admin) async fn healing_view(&self) -> Result<ClusterView, AdminError> {
        let view = self.groups.cluster_view(GROUP_TIMEOUT).await?;
        if view.state.can_heal() {
            return Ok(view);
        }
        let needed = LEVEL_HEALING;
        let committed = self.groups.feature_level(GROUP_TIMEOUT).await?;
        Err(RootRefusal::FeatureLevel { needed, committed }.into())
    }

    /// Whether every gateway binds the names in a grant to ids.
    pub(in crate::admin) async fn binds_grants(&self) -> Result<bool, AdminError> {
        let known = self.groups.directory().view().state.feature_level;
        Ok(
            known >= LEVEL_GUARDS
                || self.groups.feature_level(GROUP_TIMEOUT).await? >= LEVEL_GUARDS,
        )
    }

    /// Refuses a policy that the cluster's feature level does not allow, or older nodes cannot read.
    pub(in crate::admin) async fn check_policy_level(
        &self,
        policy: &Policy,
    ) -> Result<(), AdminError> {
        match policy.level() {
            1 => Ok(()),
            needed => self.check_level(needed).await,
        }
    }

    /// Refuses the option fields of `record` if the cluster's feature level does not allow them.
    pub(in crate::admin) async fn check_options_level(
        &self,
        record: &Extensions,
    ) -> Result<(), AdminError> {
        match record.options_level() {
            Some(needed) => self.check_level(needed).await,
            None => Ok(()),
        }
    }

    pub(in crate::admin) async fn check_erasure_level(
        &self,
        erasure: Option<Erasure>,
    ) -> Result<(), AdminError> {
        match erasure {
            Some(_) => self.check_level(LEVEL_ERASURE).await,
            None => Ok(()),
        }
    }
}
