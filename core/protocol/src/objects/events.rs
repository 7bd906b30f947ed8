//! Event notifications: a bucket's rules, and what a gateway tells the holder about a change.
//! Feature level 22; docs/protocol/events.md.

use hedgerow_env::WallTime;
use serde::{Deserialize, Serialize};

use crate::{CompleteUpload, DeleteObject, ObjectAction, PutObject};

/// Most events that wait in one bucket, unless its owner sets fewer. They take about 200 MiB of
/// metadata, and cover an outage of a quarter of an hour at 1,000 changes a second.
pub const EVENT_QUEUE_MAX: u32 = 1_000_000;
/// Most notification rules of a bucket, as in S3.
pub const NOTIFICATION_RULES_MAX: usize = 100;
/// Most destinations that one bucket's rules name. A change stores a row for each.
pub const BUCKET_DESTINATIONS_MAX: usize = 8;

/// Sends the events of some objects to one destination.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct NotificationRule {
    /// Unique in the bucket; events carry it as `configurationId`. One is drawn if it is empty.
    pub id: String,
    /// The name of the destination.
    pub destination: String,
    /// S3's names, such as `s3:ObjectCreated:*`.
    pub events: Vec<String>,
    /// Only keys that begin with this.
    pub prefix: String,
    /// Only keys that end with this.
    pub suffix: String,
    /// How an S3 client named the destination. It is only reported.
    pub arn: Option<String>,
    /// An S3 client sent it as a `QueueConfiguration`. That is only reported.
    pub is_queue: bool,
}

/// The kind of request that stored a whole object.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum UploadMethod {
    /// A PUT.
    #[default]
    Put,
    /// A browser's form.
    Post,
    /// A copy.
    Copy,
}

/// What an event says about the request that caused it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct EventOrigin {
    /// Matters only if the request stores an object.
    pub method: UploadMethod,
    /// The id of the access key, or another name of the caller; empty if it is anonymous.
    pub principal: String,
    /// The client's IP address.
    pub address: String,
    /// The id that the response has.
    pub request_id: String,
}

/// A change that can cause an event.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ObjectChange {
    /// As [`ObjectAction::Put`].
    Put(Box<PutObject>),
    /// As [`ObjectAction::Complete`].
    Complete(Box<CompleteUpload>),
    /// As [`ObjectAction::Delete`].
    Delete(Box<DeleteObject>),
}

impl From<ObjectChange> for ObjectAction {
    fn from(change: ObjectChange) -> Self {
        match change {
            ObjectChange::Put(put) => Self::Put(put),
            ObjectChange::Complete(complete) => Self::Complete(complete),
            ObjectChange::Delete(delete) => Self::Delete(delete),
        }
    }
}

/// The events of a bucket that have not been delivered.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct EventQueueStatus {
    /// How many there are.
    pub queued: u64,
    /// At this many, changes that would cause an event are refused.
    pub limit: u32,
    /// The time of the oldest one that the holder has tried to deliver and still has.
    pub oldest: Option<WallTime>,
    /// Each destination whose last attempt failed, with the reason.
    pub failures: Vec<(String, String)>,
}
