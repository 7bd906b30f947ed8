//! The RPC service that other clusters call.
//!
//! Invariants: each call is authenticated against the root, so a removal holds at once on every
//! connection; only an authenticated call gets a response, and any other a refusal.

use std::sync::Arc;

use bytes::Bytes;
use hedgerow_env::{BoxFuture, Instant};
use hedgerow_net::{Caller, Message, Origin, Refusal, RefusalCode, Service};
use hedgerow_protocol::{PeerAction, PeerAnswer, PeerCall, PeerRecord, decode, encode};
use tokio::sync::oneshot;

use super::AdminService;
use super::endpoint::AdminState;
use crate::admin::cluster::shortened;
use crate::admin::peers::{PeerDialer, rules};
use crate::control::{AdminError, Pending, match_boxed};

type PeerResponse = BoxFuture<'static, Result<Message, Refusal>>;

/// Serves [`PeerCall`].
pub(crate) struct PeerEndpoint(pub(crate) Arc<AdminState>, pub(crate) Arc<dyn PeerDialer>);

impl Service for PeerEndpoint {
    fn call(&self, _: Caller, request: Message, _: Instant) -> PeerResponse {
        self.serve(String::new(), request)
    }

    fn call_from(&self, origin: &Origin, _: Caller, request: Message, _: Instant) -> PeerResponse {
        self.serve(origin.address.clone(), request)
    }

    fn open_to_clients(&self) -> bool {
        true
    }

    fn open_to_blank(&self) -> bool {
        true
    }

    fn authenticates_callers(&self) -> bool {
        true
    }
}

impl PeerEndpoint {
    fn serve(&self, source: String, request: Message) -> PeerResponse {
        let (admin, authority) = (self.0.service(), self.1.authority());
        Box::pin(async move {
            let call = decode::<PeerCall>(&request.head)
                .map_err(|error| Refusal::new(RefusalCode::Malformed, error.to_string()))?;
            // The caller is not known yet, so it gets no details.
            let busy = || Refusal::new(RefusalCode::Overloaded, "it is starting, or has no quorum");
            let admin = admin.ok_or_else(busy)?;
            let records = admin.lookup.peer_records().await.map_err(|_| busy())?;
            let now = admin.env.cluster_time().estimate;
            let peer = rules::authenticate(records, authority, &call, now)
                .map_err(|text| Refusal::new(RefusalCode::NotMember, text))?;
            let answer = match admin.answer_peer_call(peer, call, source).await {
                Ok(answer) => answer,
                Err(AdminError::Refused(kind, text)) => {
                    PeerAnswer::Refused(kind.general(), shortened(text))
                }
                Err(error) => PeerAnswer::TryAgain(shortened(error.text().into())),
            };
            Ok(Message::new(encode(&answer), Bytes::new()))
        })
    }
}

impl AdminService {
    async fn answer_peer_call(
        self: &Arc<Self>,
        mut peer: PeerRecord,
        call: PeerCall,
        source: String,
    ) -> Result<PeerAnswer, AdminError> {
        let (secret, action) = (call.secret, call.action);
        if let Some(advert) = call.advert
            && !matches!(action, PeerAction::Pair(_) | PeerAction::Confirm(_))
        {
            self.peers.store_advert(&mut peer, advert).await?;
        }
        let answering: Pending<'_, PeerAnswer> = match_boxed!(action {
            PeerAction::Pair(ticket) => {
                let (admin, (answer, answered)) = (Arc::clone(self), oneshot::channel());
                // In a task of its own, so that a caller who leaves cannot skip the audit entry.
                self.env.spawn("pairing", async move {
                    answer.send(admin.peers.answer_pair(&peer, &ticket, source).await).ok();
                });
                let stopping = |_| Err(AdminError::Unknown("the node is stopping".into()));
                answered.await.unwrap_or_else(stopping)
            },
            PeerAction::Confirm(_) =>
                self.peers.answer_confirm(&peer, secret).await.map(|()| PeerAnswer::Done),
            PeerAction::Ping => Ok(PeerAnswer::Done),
            PeerAction::PingBack => Ok(match self.peers.ask_peer(&peer, PeerAction::Ping).await {
                Ok(_) => PeerAnswer::Done,
                Err(error) => PeerAnswer::CallBackFailed(error.text().into()),
            }),
            PeerAction::Pull(pull) =>
                self.mirror_driver.answer_pull(&peer.name, pull).await.map(PeerAnswer::Pulled),
        });
        answering.await
    }
}
