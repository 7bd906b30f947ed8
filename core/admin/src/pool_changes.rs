//! Adding, draining and removing the pools of a node that serves.

use std::time::Duration;

use hedgerow_protocol::{AdminReply, AdminRequest, PoolChange};

use crate::{AdminClient, AdminError, ClusterStatus, ErrorCode, Pool, PoolState};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A wait for a drain outlasts an election, or the restart of a node.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// For a node to stop, and to open its pools again.
const TAKEOVER_TIMEOUT: Duration = Duration::from_mins(5);
const TAKEOVER_POLL: Duration = Duration::from_millis(500);

impl AdminClient {
    /// Makes `change` to the pool in `directory` of a node, given by its name or id.
    ///
    /// # Errors
    /// [`ErrorCode::NotFound`]; [`ErrorCode::Invalid`] if the node is down, the pool cannot be opened,
    /// or one that is to be removed is not drained; or no answer.
    pub async fn change_pool(
        &self,
        node: &str,
        directory: &str,
        change: PoolChange,
    ) -> Result<(), AdminError> {
        let request = AdminRequest::ChangePool {
            node: node.to_owned(),
            directory: directory.to_owned(),
            change,
        };
        match self.call(request).await? {
            AdminReply::Done => Ok(()),
            other => Err(AdminError::unexpected(&other)),
        }
    }

    /// The pools of a node, given by its name or id.
    ///
    /// # Errors
    /// As [`AdminClient::node`].
    pub async fn pools_of(&self, node: &str) -> Result<Vec<Pool>, AdminError> {
        Ok(self.status_with_pools_of(node).await?.pools)
    }

    async fn status_with_pools_of(&self, node: &str) -> Result<ClusterStatus, AdminError> {
        let name = self.node(node).await?.name;
        let mut status = self.status().await?;
        status.pools.retain(|pool| pool.node == name);
        Ok(status)
    }

    /// The pool in `directory` of a node.
    ///
    /// # Errors
    /// [`ErrorCode::NotFound`], or no answer, also from that node.
    pub async fn pool(&self, node: &str, directory: &str) -> Result<Pool, AdminError> {
        Ok(self.pool_and_obstacle(node, directory).await?.0)
    }

    /// With why some copies cannot move, if there are such.
    async fn pool_and_obstacle(
        &self,
        node: &str,
        directory: &str,
    ) -> Result<(Pool, Option<String>), AdminError> {
        let status = self.status_with_pools_of(node).await?;
        let mut disks = status.disk_health.into_iter().flatten();
        let obstacle = disks.find_map(|disk| disk.copies.blocked_reason);
        let pools = status.pools;
        if pools.iter().any(|pool| pool.state == PoolState::Unknown) {
            let text = format!("{node} does not report its pools");
            return Err(AdminError::new(ErrorCode::Unavailable, text));
        }
        let pool = pools.into_iter().find(|pool| pool.label() == directory);
        let text = format!("{node} has no pool {directory:?}");
        let pool = pool.ok_or_else(|| AdminError::new(ErrorCode::NotFound, text))?;
        Ok((pool, obstacle))
    }

    /// Waits until the node whose first pool was `former` serves with another one, and its name is
    /// no longer shared with its former id.
    ///
    /// # Errors
    /// [`ErrorCode::Unavailable`] if that takes more than five minutes.
    pub async fn wait_for_takeover(&self, former: &Pool) -> Result<(), AdminError> {
        let is_successor = |pool: &Pool| pool.system && pool.id != former.id;
        let waiting = async {
            while !(self.pools_of(&former.node).await).is_ok_and(|it| it.iter().any(is_successor)) {
                self.env.sleep(TAKEOVER_POLL).await;
            }
        };
        let waited = self.env.timeout(TAKEOVER_TIMEOUT, waiting).await;
        waited.map_err(|_| {
            let text = format!(
                "{} has not moved its metadata yet: see its log",
                former.node
            );
            AdminError::new(ErrorCode::Unavailable, text)
        })
    }

    /// Waits until a pool that is draining is empty, and calls `on_progress` whenever that changes: with
    /// the containers that are left, and why some copies cannot move.
    ///
    /// # Errors
    /// The drain was undone, or nobody answered for a minute. The drain goes on in that case.
    pub async fn wait_until_pool_drained(
        &self,
        node: &str,
        directory: &str,
        mut on_progress: impl FnMut(u64, Option<&str>),
    ) -> Result<Pool, AdminError> {
        let is_transient = |code| matches!(code, ErrorCode::Unavailable | ErrorCode::Unreachable);
        let (mut heard, mut shown) = (self.env.now(), None);
        loop {
            match self.pool_and_obstacle(node, directory).await {
                Ok((pool, _)) if pool.state == PoolState::Failed || !pool.draining => {
                    let why = match &pool.reason {
                        Some(reason) => format!("has failed, and is rebuilt instead: {reason}"),
                        None => "is no longer draining".into(),
                    };
                    let text = format!("pool {directory} of {node} {why}");
                    return Err(AdminError::new(ErrorCode::Refused, text));
                }
                Ok((pool, _)) if pool.containers == Some(0) => return Ok(pool),
                Ok((pool, obstacle)) => {
                    heard = self.env.now();
                    let now = pool.containers.map(|left| (left, obstacle));
                    if let Some((left, obstacle)) = now.as_ref().filter(|_| now != shown) {
                        on_progress(*left, obstacle.as_deref());
                    }
                    shown = now;
                }
                Err(error) => {
                    if !is_transient(error.code) || self.env.now().since(heard) >= SILENCE_MAX {
                        return Err(error);
                    }
                }
            }
            self.env.sleep(POLL_INTERVAL).await;
        }
    }
}
