//! STUB
use hedgerow_protocol::{AuditAnswer, AuditCommand, AuditQuery, RootOutcome};

use super::tables::Stop;
use crate::{StateError, Update, View};

pub(super) fn apply(
    _state: &mut dyn Update,
    _index: u64,
    _command: &AuditCommand,
) -> Result<RootOutcome, Stop> {
    Err(super::tables::invalid("STUB").into())
}

pub(super) fn answer(_view: &dyn View, _query: &AuditQuery) -> Result<AuditAnswer, StateError> {
    Err(StateError::Damaged("STUB".into()))
}
