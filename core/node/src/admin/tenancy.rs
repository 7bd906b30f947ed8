//! STUB
use std::sync::Arc;

use hedgerow_protocol::{Principal, TenancyReply, TenancyRequest};

use super::{AdminError, AdminService};

impl AdminService {
    pub(super) async fn answer_tenancy(
        self: &Arc<Self>,
        _principal: &Principal,
        _request: TenancyRequest,
    ) -> Result<TenancyReply, AdminError> {
        Err(AdminError::invalid("STUB"))
    }
}
