//! STUB
use std::sync::Arc;

use hedgerow_protocol::{PkiReply, PkiRequest, Principal};

use super::{AdminError, AdminService};

impl AdminService {
    pub(super) async fn answer_pki(
        self: &Arc<Self>,
        _principal: &Principal,
        _request: PkiRequest,
    ) -> Result<PkiReply, AdminError> {
        Err(AdminError::invalid("STUB"))
    }
}
