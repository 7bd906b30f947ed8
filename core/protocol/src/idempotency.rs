//! Idempotency keys: a repeated REST creation gets the first one's response. Feature level 4.
//!
//! Invariant: a key belongs to one principal. Another's key of the same text is another key.

use hedgerow_env::WallTime;
use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{Extensions, Sha256Hash};

/// Longest key, in bytes.
pub const IDEMPOTENCY_KEY_BYTES_MAX: usize = 255;
/// Longest stored body, in bytes: it must fit a record.
pub const IDEMPOTENCY_BODY_BYTES_MAX: usize = 15 << 10;
/// How long a key is kept after its first use.
pub const IDEMPOTENCY_KEPT_SECONDS: u64 = 24 * 3600;
/// How long a claim excludes others. After that its holder is taken to have stopped.
pub const IDEMPOTENCY_LEASE_SECONDS: u64 = 60;

/// The response that a key replays.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredResponse {
    /// The HTTP status.
    pub status: u16,
    /// The body. It must hold no secret.
    pub body: Vec<u8>,
}

/// What to do with a key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum IdempotencyStep {
    /// Take it, unless it is taken or has a response.
    Claim,
    /// Store the response, unless there is one.
    Complete(StoredResponse),
    /// Give it up without a response, if this attempt still holds it.
    Release,
}

/// A request on one key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdempotencyRequest {
    /// The key, as the client chose it.
    pub key: String,
    /// The hash of the request that it is used for.
    pub fingerprint: Sha256Hash,
    /// Drawn for each attempt at that request; makes a retry of a step idempotent.
    pub attempt: u64,
    /// What to do.
    pub step: IdempotencyStep,
}

/// The state of a key after an [`IdempotencyRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum IdempotencyAnswer {
    /// This attempt holds it.
    Claimed {
        /// The same for every attempt at this request with this key.
        nonce: u64,
    },
    /// Another attempt holds it.
    InProgress,
    /// The request has this response.
    Completed(StoredResponse),
    /// It was used for another request.
    Reused,
    /// No attempt holds it.
    Released,
}

/// A key as [`crate::RecordTable::IDEMPOTENCY`] stores it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdempotencyRecord {
    /// The hash of its request.
    pub fingerprint: Sha256Hash,
    /// The first attempt.
    pub nonce: u64,
    /// When that was.
    pub created: WallTime,
    /// The attempt that holds it, and since when.
    pub holder: Option<(u64, WallTime)>,
    /// The response, once there is one.
    pub response: Option<StoredResponse>,
    /// Later fields; none is defined.
    pub extensions: Extensions,
}

envelope! { IdempotencyRecord = 94 v 1 }
