//! [`Transfers`]: the stages and readers of a bucket, bounded in number and in idle time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use hedgerow_env::Instant;
use hedgerow_protocol::{ObjectError, TransferId};

use super::Holder;
use super::io::holder_gone;
use super::reading::Reader;
use super::writing::Stage;

/// Stages and readers of one bucket. Each is one client's connection.
pub(super) const TRANSFERS_MAX: usize = 2048;
/// A client may stall for a minute at a time, and a piece takes minutes on a slow link.
pub(super) const IDLE_MAX: Duration = Duration::from_secs(600);
/// A reader that was read to its end stays this long, for a read that is repeated.
const FINISHED_IDLE_MAX: Duration = Duration::from_secs(30);
/// How often idle transfers are looked for, while there are any transfers.
const CHECK_PERIOD: Duration = Duration::from_secs(10);

/// Its ranges are held until the last clone is dropped.
#[derive(Clone)]
pub(super) enum Transfer {
    Stage(Arc<Stage>),
    Reader(Arc<Reader>),
}

impl Transfer {
    /// Whether it has been idle for too long. One that a request is using is not idle.
    fn is_abandoned(&self, unused: Duration) -> bool {
        let (owners, limit) = match self {
            Self::Stage(stage) => (Arc::strong_count(stage), IDLE_MAX),
            Self::Reader(one) if one.is_finished() => (Arc::strong_count(one), FINISHED_IDLE_MAX),
            Self::Reader(reader) => (Arc::strong_count(reader), IDLE_MAX),
        };
        owners == 1 && unused >= limit
    }
}

/// Each with the time of its last use.
pub(super) type Transfers = BTreeMap<TransferId, (Transfer, Instant)>;

impl Holder {
    pub(super) fn begin_transfer(&self, transfer: Transfer) -> Result<TransferId, ObjectError> {
        if !self.is_serving() {
            return Err(holder_gone());
        }
        let (id, now) = (TransferId(self.stamp()), self.env.now());
        let mut has_room = false;
        self.transfers.signal(|transfers| {
            has_room = transfers.len() < TRANSFERS_MAX;
            if has_room {
                transfers.insert(id, (transfer.clone(), now));
            }
            transfers.len() == 1
        });
        has_room.then_some(id).ok_or(ObjectError::Busy)
    }

    pub(super) fn use_transfer(&self, id: TransferId) -> Result<Transfer, ObjectError> {
        let now = self.env.now();
        self.transfers.with(|transfers| {
            let (transfer, used) = transfers.get_mut(&id).ok_or(ObjectError::Interrupted)?;
            *used = now;
            Ok(transfer.clone())
        })
    }

    pub(super) fn end_transfer(&self, id: TransferId) -> Option<Transfer> {
        let ended = self.transfers.with(|transfers| transfers.remove(&id));
        ended.map(|(transfer, _)| transfer)
    }

    pub(super) fn end_transfers(&self) {
        drop(self.transfers.with(std::mem::take));
    }

    pub(super) fn has_transfers(&self) -> bool {
        self.transfers.with(|transfers| !transfers.is_empty())
    }

    pub(super) async fn end_idle_transfers(&self) {
        while self.is_serving() {
            self.wait_until(|| self.has_transfers() || !self.is_serving())
                .await;
            self.pause(CHECK_PERIOD).await;
            let now = self.env.now();
            let abandoned: Vec<_> = self.transfers.with(|transfers| {
                let abandoned =
                    transfers.extract_if(.., |_, (one, used)| one.is_abandoned(now.since(*used)));
                abandoned.collect()
            });
            drop(abandoned);
        }
    }
}
