//! Reads the rows of a bucket or a share from its shard, and unseals them.

use hedgerow_env::{ContainerId, ContainerIndex};
use hedgerow_net::GroupName;
use hedgerow_protocol::{
    DiskRecord, ReadSource, RefusalKind, RowAnswer, RowPage, RowQuery, RowRead, ShardReply,
    ShardRequest,
};
use hedgerow_proxy::AttachError;

use super::Holders;
use crate::admin::cluster::GROUP_TIMEOUT;
use crate::control::AdminError;

impl Holders {
    /// Reads rows as they are stored, without an attachment.
    pub(in crate::admin) async fn ask_partition(
        &self,
        source: &ReadSource,
        partition: u32,
        read: RowRead,
    ) -> Result<RowAnswer, AdminError> {
        let container = ContainerId {
            family: source.disk.family,
            disk: source.disk.disk,
            index: ContainerIndex(partition),
        };
        let request = ShardRequest::Rows(Box::new(RowQuery {
            container,
            chain: source.chain.clone(),
            generation: None,
            read,
        }));
        let group = self.groups.directory().shard_of(container);
        let group = group.ok_or_else(|| AdminError::TryAgain("no shard is known".into()))?;
        let cause = match self.groups.shard(group, request, GROUP_TIMEOUT).await? {
            ShardReply::Rows(answer) => return Ok(answer),
            ShardReply::Refused(refusal) => refusal.to_string(),
            _ => "unexpected answer".into(),
        };
        // The partition may have moved to another shard.
        self.cluster.newest_table().await?;
        Err(AdminError::TryAgain(format!(
            "{}: {cause}",
            GroupName(group)
        )))
    }

    /// A restored disk has other keys, so a backup gets the values of rows unsealed.
    pub(in crate::admin) async fn opened(
        &self,
        (disk, is_share): (&DiskRecord, bool),
        mut page: RowPage,
    ) -> Result<RowPage, AdminError> {
        let Some(proxy) = self.proxy_for_contents(disk)? else {
            return Ok(page);
        };
        let failed = |cause: String| format!("the rows of {} cannot be read: {cause}", disk.name);
        let cipher = proxy.row_cipher(disk).await.map_err(|error| match error {
            AttachError::Key(error) => error.into(),
            other => AdminError::TryAgain(failed(other.to_string())),
        })?;
        let open_row = match is_share {
            true => hedgerow_namespace::files::open_row,
            false => hedgerow_namespace::open_row,
        };
        for (key, value) in &mut page.rows {
            let opened = open_row(&cipher, key, std::mem::take(value));
            *value = opened.map_err(|error| {
                AdminError::Refused(RefusalKind::OTHER, failed(error.to_string()))
            })?;
        }
        Ok(page)
    }
}
