//! Asymmetric logical unit access (SPC-4 5.15): REPORT and SET TARGET PORT GROUPS.
//!
//! Each portal is a target port group of one port, and both have the same number.

use bytes::BufMut as _;
use hedgerow_ports::{AccessState, Paths};

use super::inquiry::ONLY_PORT;
use super::sense::Sense;

const ACTIVE_OPTIMIZED: u8 = 0;
const ACTIVE_NON_OPTIMIZED: u8 = 1;
const STANDBY: u8 = 2;
const UNAVAILABLE: u8 = 3;
/// U_SUP, S_SUP, AN_SUP and AO_SUP.
const SUPPORTED_STATES: u8 = 0x0f;

/// Each group with its state, this portal's first.
fn groups(paths: Option<&Paths>) -> Vec<(u16, AccessState)> {
    let Some(paths) = paths else {
        return vec![(ONLY_PORT, AccessState::Active)];
    };
    let ports = std::iter::once(&paths.own).chain(&paths.others);
    ports.map(|port| (port.id, port.state)).collect()
}

/// REPORT TARGET PORT GROUPS (SPC-4 6.37).
pub(super) fn report(paths: Option<&Paths>, optimized: Option<u16>, is_extended: bool) -> Vec<u8> {
    let mut groups = groups(paths);
    groups.sort_by_key(|(id, _)| *id);
    // No IMPLICIT TRANSITION TIME: no port is ever reported as transitioning.
    let mut body = if is_extended {
        vec![0x10, 0, 0, 0]
    } else {
        Vec::new()
    };
    for (id, state) in groups {
        body.put_u8(match state {
            AccessState::Active if optimized.is_some_and(|port| port != id) => ACTIVE_NON_OPTIMIZED,
            AccessState::Active => ACTIVE_OPTIMIZED,
            AccessState::Standby => STANDBY,
            AccessState::Unavailable => UNAVAILABLE,
        });
        body.put_u8(SUPPORTED_STATES);
        body.put_u16(id);
        body.put_u32(1); // One port follows.
        body.put_u32(id.into());
    }
    let length = u32::try_from(body.len()).expect("port numbers have 16 bits");
    [&length.to_be_bytes()[..], &body].concat()
}

/// Whether the parameter list of SET TARGET PORT GROUPS (SPC-4 6.45) makes this port active.
///
/// A portal can only take a disk. Other groups may be named with the state that they have, or with
/// the one that results from this.
pub(super) fn activates(paths: Option<&Paths>, list: &[u8]) -> Result<bool, Sense> {
    if !list.len().is_multiple_of(4) {
        return Err(Sense::invalid_cdb_field(6, None));
    }
    let groups = groups(paths);
    let descriptors = list.as_chunks::<4>().0.iter().skip(1);
    let wanted = descriptors.map(|it| (u16::from_be_bytes([it[2], it[3]]), it[0] & 0x0f));
    let is_active = |state| matches!(state, ACTIVE_OPTIMIZED | ACTIVE_NON_OPTIMIZED);
    let own = groups[0].0;
    let activates = (wanted.clone()).any(|(id, state)| id == own && is_active(state));
    for (at, (id, state)) in (4..).step_by(4).zip(wanted) {
        let Some((_, now)) = groups.iter().find(|(known, _)| *known == id) else {
            return Err(Sense::invalid_parameter(at + 2, None));
        };
        let is_possible = match state {
            STANDBY => *now != AccessState::Active || (activates && id != own),
            _ => is_active(state) && (id == own || *now == AccessState::Active),
        };
        if !is_possible {
            return Err(Sense::invalid_parameter(at, Some(3)));
        }
    }
    Ok(activates)
}
