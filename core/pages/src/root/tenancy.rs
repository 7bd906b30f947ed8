//! STUB
use hedgerow_protocol::{RootOutcome, TenancyAnswer, TenancyCommand, TenancyQuery};

use super::tables::Stop;
use crate::{StateError, Update, View};

pub(super) fn apply(
    _state: &mut dyn Update,
    _index: u64,
    _command: &TenancyCommand,
) -> Result<RootOutcome, Stop> {
    Err(super::tables::invalid("STUB").into())
}

pub(super) fn answer(_view: &dyn View, _query: &TenancyQuery) -> Result<TenancyAnswer, StateError> {
    Err(StateError::Damaged("STUB".into()))
}
