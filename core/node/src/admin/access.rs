//! STUB
use std::sync::Arc;

use hedgerow_protocol::{AccessReply, AccessRequest, Principal};

use super::{AdminError, AdminService};

impl AdminService {
    pub(super) async fn answer_access(
        self: &Arc<Self>,
        _principal: &Principal,
        _request: AccessRequest,
    ) -> Result<AccessReply, AdminError> {
        Err(AdminError::invalid("STUB"))
    }

    /// STUB: checks the role, and audits a change.
    pub(super) async fn answer_authorized(
        self: &Arc<Self>,
        principal: &Principal,
        request: hedgerow_protocol::AdminRequest,
    ) -> Result<hedgerow_protocol::AdminReply, AdminError> {
        self.answer_confined(principal, request).await
    }
}
