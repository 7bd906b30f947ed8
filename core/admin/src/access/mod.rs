//! Bearer tokens, the audit log, tasks and idempotency keys.
//!
//! Does not: decide who may do what. The node does, for every request.

mod audit;
mod idempotency;
mod tasks;
mod tokens;

use hedgerow_protocol::{AccessReply, AccessRequest, AdminReply, AdminRequest};

pub use audit::{AuditEntry, AuditFilter, AuditOutcome, AuditPage};
pub use idempotency::{IdempotencyClaim, IdempotencyState};
pub use tasks::{Task, TaskKind, TaskProgress, TaskState};
pub use tokens::{
    CreatedToken, Identity, NewToken, RoleName, TOKEN_LIFETIME_SECONDS_DEFAULT, Token,
    new_token_secret,
};

use crate::{AdminClient, AdminError};

impl AdminClient {
    pub(crate) async fn call_access(
        &self,
        request: AccessRequest,
    ) -> Result<AccessReply, AdminError> {
        match self.call(AdminRequest::Access(request)).await? {
            AdminReply::Access(reply) => Ok(*reply),
            other => Err(AdminError::unexpected(&other)),
        }
    }
}

fn unexpected(reply: AccessReply) -> AdminError {
    AdminError::unexpected(&AdminReply::Access(Box::new(reply)))
}
