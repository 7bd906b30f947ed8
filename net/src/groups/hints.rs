//! Tells a store that a shard has new entries in its feed.
//!
//! Does not: retry, or carry the entries. The store pulls them.

use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::{GroupId, StoreId};
use hedgerow_protocol::{HBlockReply, HBlockRequest, SERVICE_HBLOCK, decode, encode};

use super::GroupClient;
use crate::{Message, ServiceId};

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
}
