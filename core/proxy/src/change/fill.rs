//! Fills: the writes of an import or a restore, which may be delayed past its end.
//!
//! Invariants: a fill begins only if the attachment's newest grant takes fills, and that is checked
//! under the fill's range lock, which keeps the grant from changing; a fill is never redone under
//! another attachment.

use std::sync::Arc;

use crate::attachment::disk::{IoError, VirtualDisk};
use crate::attachment::inflight::{Operation, OperationTag};
use crate::change::range_locks::Sharing;
use crate::change::{ChangeError, WriteRequest};
use crate::metrics::Trace;

/// How a fill with a known outcome ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Filled {
    Written,
    /// The disk takes no more fills. Nothing was written.
    TooLate,
}

impl VirtualDisk {
    /// Does `change` under this attachment alone, if the disk still takes fills.
    pub(crate) async fn fill(
        &self,
        change: WriteRequest,
        tag: OperationTag,
    ) -> Result<Filled, ChangeError> {
        let claim = (change.blocks(self)?, Sharing::Exclusive);
        let attachment = Arc::clone(&self.0);
        let work = |operation: Arc<Operation>| async move {
            if !attachment.state.with_term(|term| term.takes_fills) {
                return Ok(Filled::TooLate);
            }
            match attachment.attempt(&change, &operation).await {
                Ok(()) => Ok(Filled::Written),
                Err(IoError::Fenced) => Err(ChangeError::OutcomeUnknown),
                Err(error) => Err(error.into()),
            }
        };
        let done = (self.0.inflight).run(&self.0.env, tag, claim, Trace::default(), work);
        done.await.unwrap_or(Err(ChangeError::OutcomeUnknown))
    }
}
