//! STUB
use std::sync::Arc;

use hedgerow_protocol::{AdminReply, AdminRequest, Principal};

use super::{AdminError, AdminService};

impl AdminService {
    /// STUB: confines a tenant to its own disks.
    pub(super) async fn answer_confined(
        self: &Arc<Self>,
        principal: &Principal,
        request: AdminRequest,
    ) -> Result<AdminReply, AdminError> {
        self.dispatch(principal, request).await
    }
}
