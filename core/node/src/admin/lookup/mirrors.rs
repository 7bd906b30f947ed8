//! Lists mirrors and peers.

use hedgerow_protocol::{MirrorId, MirrorRecord, PeerRecord, RecordTable, RootAnswer, RootQuery};

use super::Lookup;
use crate::admin::cluster::GROUP_TIMEOUT;
use crate::control::{AdminError, Pending, unexpected_answer};

impl Lookup {
    /// All mirrors, by id.
    pub(crate) async fn mirrors(&self) -> Result<Vec<MirrorRecord>, AdminError> {
        self.ask_mirrors(None).await
    }

    pub(in crate::admin) async fn mirror(
        &self,
        id: MirrorId,
    ) -> Result<Option<MirrorRecord>, AdminError> {
        Ok(self.ask_mirrors(Some(id)).await?.pop())
    }

    pub(in crate::admin) async fn ask_mirrors(
        &self,
        id: Option<MirrorId>,
    ) -> Result<Vec<MirrorRecord>, AdminError> {
        let query = RootQuery::Mirrors(id);
        match self.groups.root_query(query, GROUP_TIMEOUT).await? {
            RootAnswer::Mirrors(mirrors) => Ok(mirrors),
            _ => Err(unexpected_answer()),
        }
    }

    /// The clusters that are paired with this one, by name.
    pub(crate) async fn peers(&self) -> Result<Vec<PeerRecord>, AdminError> {
        let mut records = self.peer_records().await?;
        records.retain(|record| record.link.is_some());
        Ok(records)
    }

    #[inline(never)]
    pub(in crate::admin) fn peer_records(&self) -> Pending<'_, Vec<PeerRecord>> {
        Box::pin(async move {
            let rows = self
                .cluster
                .records::<PeerRecord>(RecordTable::PEERS, &[])
                .await?;
            Ok(rows.into_iter().map(|(_, record)| record).collect())
        })
    }
}
