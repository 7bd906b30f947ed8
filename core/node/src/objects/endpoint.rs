//! The RPC service through which other nodes of the cluster reach the buckets that are held here.
//!
//! Invariants: a request is answered here or redirected, never passed on; a copy of a change is
//! answered as unknown, since the original may have been executed. The RPC layer drops a request at
//! its deadline, so none begins later.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use hedgerow_env::{Account, BoxFuture, Instant};
use hedgerow_net::{Caller, Directory, Message, Refusal, RefusalCode, Service};
use hedgerow_protocol::{
    LEVEL_SAFE_DEFAULTS, ObjectError, ObjectRequest, ObjectResponse, decode, encode,
};

use super::holder::Holder;
use super::{Outcome, Target};
use crate::forwarding::Nonces;

pub(super) struct ObjectEndpoint {
    holder: Arc<Holder>,
    directory: Arc<Directory>,
    /// Pays for the data of replies until they have been sent.
    account: Account,
    nonces: Mutex<Nonces>,
}

impl ObjectEndpoint {
    pub(super) fn new(holder: Arc<Holder>, directory: Arc<Directory>, account: Account) -> Self {
        let nonces = Mutex::default();
        Self {
            holder,
            directory,
            account,
            nonces,
        }
    }

    fn is_duplicate(&self, caller: &Caller, request: &ObjectRequest) -> bool {
        request.action.is_change() && {
            let mut nonces = self.nonces.lock().expect("no panic under this lock");
            !nonces.admit(caller.node, request.nonce)
        }
    }
}

fn parse(head: &[u8]) -> Result<ObjectRequest, Refusal> {
    decode(head).map_err(|error| Refusal::new(RefusalCode::Malformed, error.to_string()))
}

impl Service for ObjectEndpoint {
    fn call(
        &self,
        caller: Caller,
        message: Message,
        _deadline: Instant,
    ) -> BoxFuture<'static, Result<Message, Refusal>> {
        let request = parse(&message.head);
        let is_duplicate = (request.as_ref()).is_ok_and(|one| self.is_duplicate(&caller, one));
        let (holder, account) = (Arc::clone(&self.holder), self.account.clone());
        let is_timed = self.directory.view().state.feature_level >= LEVEL_SAFE_DEFAULTS;
        Box::pin(async move {
            let ObjectRequest {
                disk, name, action, ..
            } = request?;
            let (outcome, stages) = if is_duplicate {
                let error = ObjectError::Unknown("the request reached its holder twice".into());
                (Outcome::from(error), Vec::new())
            } else {
                let target = Target { disk, name };
                holder
                    .serve(&target, action, message.payload, Some(&account))
                    .await
            };
            let served = |reply| match is_timed {
                true => ObjectResponse::Timed(reply, stages),
                false => ObjectResponse::Served(reply),
            };
            let (response, data) = match outcome {
                Outcome::Served(Ok((reply, data))) => (served(Ok(reply)), data),
                Outcome::Served(Err(error)) => (served(Err(error)), Bytes::new()),
                Outcome::HeldBy(node) => (ObjectResponse::HeldBy(node), Bytes::new()),
            };
            Ok(Message::new(encode(&response), data))
        })
    }
}
