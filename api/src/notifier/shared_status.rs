//! [`SharedStatus`]: one query of the cluster's status serves the recorder and both notifiers.

use std::sync::Arc;

use hedgerow_admin::{AdminClient, AdminError, ClusterStatus};
use hedgerow_env::{Env, Instant};
use tokio::sync::Mutex;

use super::LOOK_PERIOD;

/// The newest status, and when it arrived. A query asks every node and every shard.
#[derive(Default)]
pub(super) struct SharedStatus(Mutex<Option<(Instant, Arc<ClusterStatus>)>>);

impl SharedStatus {
    /// A caller that pauses for [`LOOK_PERIOD`] never gets the same status twice.
    pub(super) async fn get(
        &self,
        env: &Env,
        client: &AdminClient,
    ) -> Result<Arc<ClusterStatus>, AdminError> {
        let mut newest = self.0.lock().await;
        if let Some((arrived, status)) = &*newest
            && env.now().since(*arrived) < LOOK_PERIOD
        {
            return Ok(Arc::clone(status));
        }
        let status = Arc::new(client.status().await?);
        *newest = Some((env.now(), Arc::clone(&status)));
        Ok(status)
    }
}
