//! [`RequestTrace`]: travels with an S3 or Swift request through its gateway, and times its waits.
//!
//! The HTTP server, the object store and the node each report the waits that they see. The node
//! adds them up, behind [`RequestTimer`].
//! Does not: decide anything, or leave the node.

use std::sync::Arc;

use hedgerow_env::{NodeId, VirtualDiskId};

use crate::{IoStage, StageTime};

/// The clock of one request. The request ends when this is dropped.
pub trait RequestTimer: Send + Sync {
    /// Counts the request for `bucket`, unless it is counted for another.
    fn count_for(&self, bucket: VirtualDiskId);
    /// Begins a wait, and returns its number.
    fn open(&self, stage: IoStage, node: Option<NodeId>) -> u64;
    /// Ends a wait. If there are `parts`, they share its time in proportion to their durations.
    fn close(&self, wait: u64, parts: &[StageTime]);
    /// Counts the request as done, with the bytes of its two bodies.
    fn succeed(&self, bytes: u64);
}

/// A handle of a request's [`RequestTimer`]. The default records nothing.
#[derive(Clone, Default)]
pub struct RequestTrace(Option<Arc<dyn RequestTimer>>);

/// A wait, until it is dropped.
#[must_use = "dropping it ends the wait"]
pub struct RequestWait {
    open: Option<(Arc<dyn RequestTimer>, u64)>,
    parts: Vec<StageTime>,
}

impl RequestTrace {
    /// A handle of `timer`.
    #[must_use]
    pub fn new(timer: Arc<dyn RequestTimer>) -> Self {
        Self(Some(timer))
    }

    /// See [`RequestTimer::count_for`].
    pub fn count_for(&self, bucket: VirtualDiskId) {
        if let Some(timer) = &self.0 {
            timer.count_for(bucket);
        }
    }

    /// Begins a wait in `stage`, for `node`.
    pub fn wait(&self, stage: IoStage, node: Option<NodeId>) -> RequestWait {
        let open = |timer: &Arc<dyn RequestTimer>| (Arc::clone(timer), timer.open(stage, node));
        RequestWait {
            open: self.0.as_ref().map(open),
            parts: Vec::new(),
        }
    }

    /// See [`RequestTimer::succeed`].
    pub fn succeed(&self, bytes: u64) {
        if let Some(timer) = &self.0 {
            timer.succeed(bytes);
        }
    }
}

impl RequestWait {
    /// Ends the wait, whose answer has said where the time went.
    pub fn end_as(mut self, parts: Vec<StageTime>) {
        self.parts = parts;
    }
}

impl Drop for RequestWait {
    fn drop(&mut self) {
        if let Some((timer, wait)) = &self.open {
            timer.close(*wait, &self.parts);
        }
    }
}
