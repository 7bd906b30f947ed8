//! STUB
use std::sync::Arc;

use hedgerow_protocol::{MetricsReply, MetricsRequest, Principal};

use super::{AdminError, AdminService};

impl AdminService {
    pub(super) async fn answer_metrics(
        self: &Arc<Self>,
        _principal: &Principal,
        _request: MetricsRequest,
    ) -> Result<MetricsReply, AdminError> {
        Err(AdminError::invalid("STUB"))
    }
}
