//! Idempotency keys, for the REST API's creations. A key belongs to the client's principal.
//!
//! The front end claims the key, makes the request, and then completes the key with the response,
//! or releases it after an error. A stored response must hold no secret: for a token it is
//! [`super::CreatedToken::without_secret`], so a replay has the first status and a null secret.

use hedgerow_protocol::{
    AccessReply, AccessRequest, IdempotencyAnswer, IdempotencyRequest, IdempotencyStep, Sha256Hash,
    StoredResponse,
};

use super::unexpected;
use crate::{AdminClient, AdminError};

/// The right to make the request of a key, for a minute.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IdempotencyClaim {
    /// The same for every attempt at this request with this key. Used as the nonce of a creation,
    /// it lets a retry after a crash find the object that the first attempt made.
    pub nonce: u64,
    request: IdempotencyRequest,
}

/// What a claim found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum IdempotencyState {
    /// The request has no response yet: make it, then complete or release the claim.
    New(IdempotencyClaim),
    /// Another attempt is making it (HTTP 409).
    InProgress,
    /// It was made: replay this.
    Done {
        /// The HTTP status.
        status: u16,
        /// The body.
        body: Vec<u8>,
    },
    /// The key was used for another request (HTTP 422).
    Reused,
}

impl AdminClient {
    async fn step_key(&self, request: IdempotencyRequest) -> Result<IdempotencyAnswer, AdminError> {
        let request = AccessRequest::Idempotency(request);
        match self.call_access(request).await? {
            AccessReply::Idempotency(answer) => Ok(answer),
            other => Err(unexpected(other)),
        }
    }

    /// Claims `key` for `request`: its method, path and body. Only a hash of that is sent.
    ///
    /// # Errors
    /// [`crate::ErrorCode::Invalid`] unless the key has 1 to 255 printable ASCII characters, or no
    /// answer.
    pub async fn claim_idempotency_key(
        &self,
        key: &str,
        request: &[u8],
    ) -> Result<IdempotencyState, AdminError> {
        let request = IdempotencyRequest {
            key: key.to_owned(),
            fingerprint: Sha256Hash::of(request),
            attempt: self.env.random("idempotency-attempt").bits(),
            step: IdempotencyStep::Claim,
        };
        Ok(match self.step_key(request.clone()).await? {
            IdempotencyAnswer::Claimed { nonce } => {
                IdempotencyState::New(IdempotencyClaim { nonce, request })
            }
            IdempotencyAnswer::InProgress => IdempotencyState::InProgress,
            IdempotencyAnswer::Completed(StoredResponse { status, body }) => {
                IdempotencyState::Done { status, body }
            }
            IdempotencyAnswer::Reused => IdempotencyState::Reused,
            other @ IdempotencyAnswer::Released => {
                return Err(unexpected(AccessReply::Idempotency(other)));
            }
        })
    }

    /// Stores the response of a claimed key for 24 hours.
    ///
    /// # Errors
    /// [`crate::ErrorCode::Invalid`] for a body over 15 KiB, or no answer. The response is still
    /// good: send it, and release the claim.
    pub async fn complete_idempotency_key(
        &self,
        claim: &IdempotencyClaim,
        status: u16,
        body: Vec<u8>,
    ) -> Result<(), AdminError> {
        let mut request = claim.request.clone();
        request.step = IdempotencyStep::Complete(StoredResponse { status, body });
        self.step_key(request).await.map(drop)
    }

    /// Gives a claim up after an error, also one with an unknown outcome. The same request may be
    /// tried again at once and gets the same nonce; the key may also be used for another request.
    ///
    /// # Errors
    /// No answer. The claim then lapses after a minute.
    pub async fn release_idempotency_key(
        &self,
        claim: &IdempotencyClaim,
    ) -> Result<(), AdminError> {
        let mut request = claim.request.clone();
        request.step = IdempotencyStep::Release;
        self.step_key(request).await.map(drop)
    }
}
