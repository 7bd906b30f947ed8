//! The check for a feature level above 24, which the gate of a node does not guarantee.

use hedgerow_protocol::RootRefusal;

use super::{ClusterClient, GROUP_TIMEOUT};
use crate::control::Pending;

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
}
