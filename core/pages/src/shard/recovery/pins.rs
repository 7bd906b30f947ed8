//! Makes pins and references agree, when their shards have survived from different times.
//!
//! Invariants: a reference keeps its data only where a pin covers it; every pin is asked about again,
//! so the usual sweep removes those whose references are gone.

use std::collections::BTreeMap;

use hedgerow_env::ContainerId;
use hedgerow_protocol::{GrainSet, Pin, PinBlobs};

use super::edit;
use super::holders::mark_all;
use crate::fields::Put;
use crate::shard::dedup::pins;
use crate::shard::dedup::references::{Owner, ReferenceRow};
use crate::shard::dedup::rows::{key_at_blob, pin_of_key};
use crate::shard::grains::decode_set;
use crate::shard::loss::Missing;
use crate::shard::tables::PAGE_ROWS;
use crate::shard::{keys, work};
use crate::state::{StateError, Update, View};

/// A pin that is in use, with the grains that are; `None` if they are not counted.
pub(crate) type Reference = (Pin, Option<GrainSet>);

/// One page of a shard's references. The cursor is empty at first, and after the last.
pub(crate) fn references(
    view: &dyn View,
    cursor: &mut Vec<u8>,
) -> Result<Vec<Reference>, StateError> {
    let rows = work::page(view, keys::REFERENCE, cursor, PAGE_ROWS)?.into_iter();
    rows.map(|(key, value)| {
        let grains = ReferenceRow::decode(&value)?.grains;
        Ok((pin_of_key(&key)?, grains.map(|grains| grains.live())))
    })
    .collect()
}

/// Pins what `references` use, in the shard of their blobs. Returns what cannot be pinned.
pub(crate) fn pin_again(
    state: &mut dyn Update,
    index: u64,
    references: &[Reference],
) -> Result<Vec<(Pin, Missing)>, StateError> {
    edit(state, index, |apply| {
        let mut broken = Vec::new();
        for (pin, used) in references {
            let row = apply.container(pin.blob.container)?;
            if let Some(domain) = row.and_then(|row| row.sharing.domain) {
                let wanted = PinBlobs {
                    by: pin.by,
                    domain,
                    copies: 0,
                    blobs: vec![pin.blob],
                };
                pins::pin(apply, &wanted, used.as_ref().map(std::slice::from_ref))?;
            }
            let lacks = match (apply.view().get(&key_at_blob(keys::PIN, *pin))?, used) {
                (None, _) => Some(Missing::All),
                (Some(pinned), Some(used)) if !pinned.is_empty() => {
                    let lacks = used.without(&decode_set(&pinned)?);
                    (!lacks.is_empty()).then_some(Missing::Grains(lacks))
                }
                (Some(_), _) => None,
            };
            broken.extend(lacks.map(|lacks| (*pin, lacks)));
        }
        Ok(broken)
    })
}

/// Makes one page of pins unconfirmed. The cursor is as for [`references`].
pub(crate) fn unconfirm(
    state: &mut dyn Update,
    index: u64,
    cursor: &mut Vec<u8>,
) -> Result<(), StateError> {
    let position = Put::value().u64(index).done();
    for (key, _) in work::page(state, keys::PIN, cursor, PAGE_ROWS)? {
        let key = key_at_blob(keys::UNCONFIRMED_PIN, pin_of_key(&key)?);
        state.put(&key, &position)?;
    }
    Ok(())
}

/// Marks as lost what the writes of `container` refer to through `broken`.
pub(crate) fn lose_references(
    state: &mut dyn Update,
    index: u64,
    container: ContainerId,
    broken: Vec<(Pin, Missing)>,
) -> Result<(), StateError> {
    let mut missing = BTreeMap::new();
    for (pin, lacks) in broken {
        let both = match (missing.remove(&Owner::Pin(pin)), lacks) {
            (None, lacks) => lacks,
            (Some(Missing::Grains(mut one)), Missing::Grains(other)) => {
                one.add_all(&other);
                Missing::Grains(one)
            }
            _ => Missing::All,
        };
        missing.insert(Owner::Pin(pin), both);
    }
    edit(state, index, |apply| {
        Ok(mark_all(apply, container, &missing)?)
    })
}
