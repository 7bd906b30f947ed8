//! Tells a store that a shard has new entries in its feed.
//!
//! Does not: retry, or carry the entries. The store pulls them.

use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::{GroupId, StoreId};
use hedgerow_protocol::{HBlockReply, HBlockRequest, PoolFill, SERVICE_HBLOCK, decode, encode};

use super::GroupClient;
use crate::{CallError, CallOptions, Message, ServiceId};

impl GroupClient {
    /// Asks `store` to pull its feed of `group`. Returns whether the store is running, and answered in time.
    pub async fn hint(&self, group: GroupId, store: StoreId, timeout: Duration) -> bool {
        let Some(peer) = self.directory.peer_of_store(store) else {
            return false;
        };
        let message = Message::new(encode(&HBlockRequest::Hint { group, store }), Bytes::new());
        let service = ServiceId(SERVICE_HBLOCK);
        let answer = self.rpc.call(&peer, service, message, timeout).await;
        answer.is_ok_and(|reply| matches!(decode(&reply.head), Ok(HBlockReply::Done)))
    }

    /// Claims `bytes` of the room of `store` for `group`. Returns how full the store is without them,
    /// or `None` if it does not say so in time.
    pub async fn claim(
        &self,
        group: GroupId,
        store: StoreId,
        bytes: u64,
        timeout: Duration,
    ) -> Option<PoolFill> {
        let peer = self.directory.peer_of_store(store)?;
        let request = HBlockRequest::Claim {
            group,
            store,
            bytes,
        };
        let options = CallOptions {
            least_version: request.since_version(),
            ..CallOptions::urgent(timeout)
        };
        let message = Message::new(encode(&request), Bytes::new());
        let service = ServiceId(SERVICE_HBLOCK);
        match self.rpc.call_with(&peer, service, message, options).await {
            Ok(reply) => match decode(&reply.head) {
                Ok(HBlockReply::Fill(fill)) => Some(fill),
                _ => None,
            },
            // A rebuild must not wait for the end of a rolling upgrade.
            Err(CallError::Older { .. }) => Some(PoolFill {
                size_bytes: u64::MAX,
                taken_bytes: 0,
            }),
            Err(_) => None,
        }
    }
}
