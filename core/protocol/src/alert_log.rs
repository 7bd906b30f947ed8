//! The log of alerts, and their silences, as the root stores them. Feature level 23.
//!
//! Does not: decide what is an alert (`hedgerow-admin` does). Ids are text, so that a build can
//! read the alerts of a later one.

use hedgerow_env::WallTime;
use serde::{Deserialize, Serialize};

use crate::Extensions;
use crate::codec::envelope;

/// The log holds at most this many firing alerts, and as many ended ones.
pub const LOGGED_ALERTS_MAX: usize = 1000;
/// A longer message is cut, so that the whole log fits in one reply.
const MESSAGE_BYTES_MAX: usize = 1024;

/// One alert, from its start to its end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct AlertRecord {
    /// `kind` or `kind:subject`.
    pub id: String,
    /// Whether it was critical at any time.
    pub is_critical: bool,
    /// Its message when it started, or when it became critical.
    pub message: String,
    /// When it was first seen.
    pub started: WallTime,
    /// When it was found to have ended.
    pub ended: Option<WallTime>,
    /// Later fields; none is defined.
    pub extensions: Extensions,
}

impl AlertRecord {
    /// An alert that is firing.
    #[must_use]
    pub fn new(id: &str, is_critical: bool, message: &str, started: WallTime) -> Self {
        Self {
            id: id.into(),
            is_critical,
            message: message[..message.floor_char_boundary(MESSAGE_BYTES_MAX)].into(),
            started,
            ended: None,
            extensions: Extensions::default(),
        }
    }
}

/// Keeps matching alerts from the webhook and from mail until it expires.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SilenceRecord {
    /// An alert's id or kind, or the start of an id followed by `*`.
    pub pattern: String,
    /// Whether it also covers critical alerts.
    pub covers_critical: bool,
    /// Why it was set.
    pub comment: String,
    /// The principal that set it.
    pub author: String,
    /// When it ends.
    pub expires: WallTime,
    /// Later fields; none is defined.
    pub extensions: Extensions,
}

impl SilenceRecord {
    /// Whether it applies to the alert `id`.
    #[must_use]
    pub fn covers(&self, id: &str, is_critical: bool) -> bool {
        let kind = id.split_once(':').map_or(id, |(kind, _)| kind);
        let matches = match self.pattern.strip_suffix('*') {
            Some(prefix) => id.starts_with(prefix),
            None => self.pattern == id || self.pattern == kind,
        };
        matches && (self.covers_critical || !is_critical)
    }
}

/// A request about the log or the silences. Each is idempotent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AlertLogRequest {
    /// The silences, and the alerts that the log has as firing.
    Read {
        /// Also the alerts that have ended.
        with_ended: bool,
    },
    /// From the root's leader: these alerts are firing, and all others have ended.
    RecordFiring(Vec<AlertRecord>),
    /// From a node: an alert that could not be recorded while it lasted.
    RecordEnded(AlertRecord),
    /// Sets or replaces the silence of a pattern.
    Silence {
        /// As [`SilenceRecord::pattern`].
        pattern: String,
        /// How long it lasts from now.
        duration_seconds: u64,
        /// Whether it also covers critical alerts.
        covers_critical: bool,
        /// Why it is set.
        comment: String,
    },
    /// Ends the silence of this pattern.
    Unsilence(String),
}

impl AlertLogRequest {
    /// Whether it certainly changes nothing.
    #[must_use]
    pub const fn is_read_only(&self) -> bool {
        matches!(self, Self::Read { .. })
    }
}

/// The answer to an [`AlertLogRequest`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct AlertLogReply {
    /// To `Read`: the alerts, the latest start first.
    pub alerts: Vec<AlertRecord>,
    /// To `Read`: the silences that have not expired. To `Silence`: the new one.
    pub silences: Vec<SilenceRecord>,
}

envelope! { AlertRecord = 430 v 1, SilenceRecord = 431 v 1 }
