//! Fills: the writes of an import or a restore, which may be delayed past its end.
//!
//! Invariants: a fill begins only if the attachment's newest grant takes fills, and that is checked
//! under the fill's range lock, which keeps the grant from changing; a fill is never redone under
//! another attachment.

use std::sync::Arc;

use hedgerow_ports::OperationTag;

use super::DiskIo;
use super::request::WriteRequest;
use crate::error::{ChangeError, IoError};
use crate::metrics::Trace;
use crate::operation::{Operation, Sharing};

/// How a fill with a known outcome ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Filled {
    Written,
    /// The disk takes no more fills. Nothing was written.
    TooLate,
}

impl DiskIo {
    /// Does `change` under this attachment alone, if the disk still takes fills.
    pub(crate) async fn fill(
        self: &Arc<Self>,
        change: WriteRequest,
        tag: OperationTag,
    ) -> Result<Filled, ChangeError> {
        let lock = (change.blocks(&self.lease)?, Sharing::Exclusive);
        let shared = Arc::clone(self);
        let work = |operation: Arc<Operation>| async move {
            if !shared.lease.state().with_term(|term| term.takes_fills) {
                return Ok(Filled::TooLate);
            }
            match shared.attempt(&change, &operation).await {
                Ok(()) => Ok(Filled::Written),
                Err(IoError::Fenced) => Err(ChangeError::OutcomeUnknown),
                Err(error) => Err(error.into()),
            }
        };
        let done = self
            .inflight
            .run(&self.env, tag, lock, Trace::default(), work);
        done.await.unwrap_or(Err(ChangeError::OutcomeUnknown))
    }
}
