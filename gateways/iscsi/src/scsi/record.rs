//! The stored form of [`Reservations`] (`docs/format/reservations.md`), and its summary for people.
//!
//! Invariant: a record that cannot be read admits nobody, since it may be fencing a host.

use bytes::{Buf as _, BufMut as _, Bytes};
use hedgerow_ports::{Exclusion, SessionReservation};

use super::reservation::{ALL_PORTS, Held, Kind, Nexus, Notice, Reservations};
use crate::target::InitiatorPort;

const FORMAT: u8 = 1;
const PERSISTS: u8 = 0x01;
const HAS_CLASSIC: u8 = 0x02;

/// A disk's persistent reservations.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReservationSummary {
    /// PRgeneration: it counts changes of the registrations.
    pub generation: u32,
    /// The reservation's type (SPC-4 table 65), if there is one.
    pub kind: Option<u8>,
    /// Whether the last registration had APTPL set.
    pub aptpl: bool,
    /// By initiator.
    pub registrations: Vec<RegistrationSummary>,
    /// The initiator port that holds a RESERVE (6) or (10).
    pub reserved_by: Option<String>,
}

/// One registered key.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct RegistrationSummary {
    /// The reservation key.
    pub key: u64,
    /// The initiator port: `NAME,i,0xISID`.
    pub initiator: String,
    /// The relative target port; `None` for all of them (ALL_TG_PT).
    pub target_port: Option<u16>,
    /// Whether it holds the reservation.
    pub is_holder: bool,
}

/// Decodes the bytes of a reservation record; `None` if they have an unknown format.
#[must_use]
pub fn describe_reservations(bytes: &[u8]) -> Option<ReservationSummary> {
    let state = read(bytes)?;
    let registration = |(nexus, key): (&Nexus, &u64)| RegistrationSummary {
        key: *key,
        initiator: nexus.initiator.to_string(),
        target_port: Some(nexus.target_port).filter(|port| *port != ALL_PORTS),
        is_holder: state.is_holder(nexus),
    };
    Some(ReservationSummary {
        generation: state.generation,
        kind: state.held.as_ref().map(|held| held.kind.code()),
        aptpl: state.persists,
        registrations: state.registrations.iter().map(registration).collect(),
        reserved_by: (state.classic.as_ref()).map(|nexus| nexus.initiator.to_string()),
    })
}

/// What the bytes of a reservation record keep a host from that is not registered, and cannot be.
#[must_use]
pub fn exclusion_of(bytes: &[u8]) -> Exclusion {
    let mut state = decode(bytes);
    let session = state.classic.take().map(|owner| SessionReservation {
        initiator: owner.initiator.name,
        port: owner.target_port,
        released: encode(&state),
    });
    let excludes_all = state.is_unreadable || session.is_some();
    let kind = state.held.map(|held| held.kind);
    Exclusion {
        reads: excludes_all || kind.is_some_and(Kind::excludes_reads),
        writes: excludes_all || kind.is_some(),
        session,
    }
}

pub(crate) fn decode(bytes: &[u8]) -> Reservations {
    read(bytes).unwrap_or_else(|| Reservations {
        is_unreadable: true,
        ..Reservations::default()
    })
}

pub(crate) fn encode(state: &Reservations) -> Bytes {
    assert!(!state.is_unreadable, "an unknown format is never replaced");
    let count = |count: usize| u16::try_from(count).expect("the tables are limited");
    let flags = if state.persists { PERSISTS } else { 0 };
    let flags = flags | state.classic.as_ref().map_or(0, |_| HAS_CLASSIC);
    let kind = state.held.as_ref().map_or(0, |held| held.kind.code());
    let mut bytes = vec![FORMAT, flags, kind];
    bytes.put_u32(state.generation);
    bytes.put_u64(state.reset_version);
    if let Some(held) = &state.held {
        put_nexus(&mut bytes, &held.holder);
    }
    if let Some(nexus) = &state.classic {
        put_nexus(&mut bytes, nexus);
    }
    bytes.put_u16(count(state.registrations.len()));
    for (nexus, key) in &state.registrations {
        put_nexus(&mut bytes, nexus);
        bytes.put_u64(*key);
    }
    bytes.put_u16(count(state.notices.len()));
    for notice in &state.notices {
        put_nexus(&mut bytes, &notice.audience);
        bytes.put_u16(notice.code);
        bytes.put_u64(notice.version);
    }
    bytes.into()
}

fn put_nexus(bytes: &mut Vec<u8>, nexus: &Nexus) {
    let InitiatorPort { name, isid } = &nexus.initiator;
    bytes.put_u8(u8::try_from(name.len()).expect("iSCSI names have at most 223 bytes"));
    bytes.put_slice(name.as_bytes());
    bytes.put_slice(isid);
    bytes.put_u16(nexus.target_port);
}

fn read(mut bytes: &[u8]) -> Option<Reservations> {
    let mut state = Reservations::default();
    if bytes.is_empty() {
        return Some(state);
    }
    let bytes = &mut bytes;
    let &[FORMAT, flags, kind] = bytes.split_off(..3)? else {
        return None;
    };
    state.persists = flags & PERSISTS != 0;
    state.generation = bytes.try_get_u32().ok()?;
    state.reset_version = bytes.try_get_u64().ok()?;
    if kind != 0 {
        state.held = Some(Held {
            kind: Kind::from_code(kind)?,
            holder: nexus(bytes)?,
        });
    }
    if flags & HAS_CLASSIC != 0 {
        state.classic = Some(nexus(bytes)?);
    }
    for _ in 0..bytes.try_get_u16().ok()? {
        (state.registrations).insert(nexus(bytes)?, bytes.try_get_u64().ok()?);
    }
    for _ in 0..bytes.try_get_u16().ok()? {
        state.notices.push(Notice {
            audience: nexus(bytes)?,
            code: bytes.try_get_u16().ok()?,
            version: bytes.try_get_u64().ok()?,
        });
    }
    bytes.is_empty().then_some(state)
}

fn nexus(bytes: &mut &[u8]) -> Option<Nexus> {
    let length = usize::from(bytes.try_get_u8().ok()?);
    let name = str::from_utf8(bytes.split_off(..length)?).ok()?.to_owned();
    let isid = bytes.split_off(..6)?.try_into().ok()?;
    Some(Nexus {
        initiator: InitiatorPort { name, isid },
        target_port: bytes.try_get_u16().ok()?,
    })
}

#[cfg(test)]
mod tests {
    use super::super::reservation::REGISTRATIONS_MAX;
    use super::super::table::Access;
    use super::*;
    use crate::port::NAME_BYTES_MAX;

    fn nexus(name: &str, target_port: u16) -> Nexus {
        let (name, isid) = (name.to_owned(), [0x80, 0, 0, 0, 0, 1]);
        Nexus {
            initiator: InitiatorPort { name, isid },
            target_port,
        }
    }

    const GOLDEN: &[u8] = b"\x01\x03\x05\0\0\0\x01\0\0\0\0\0\0\0\x02\
        \x01a\x80\0\0\0\0\x01\0\0\
        \x01c\x80\0\0\0\0\x01\0\x03\
        \0\x01\x01a\x80\0\0\0\0\x01\0\0\0\0\0\0\0\0\0\x07\
        \0\x01\x01b\x80\0\0\0\0\x01\0\x02\x2a\x05\0\0\0\0\0\0\0\x09";

    #[test]
    fn the_format_is_frozen() {
        let (mut state, holder) = (Reservations::default(), nexus("a", ALL_PORTS));
        state.register(&holder, 0, 7, false).unwrap();
        let kind = Kind::WriteExclusiveRegistrants;
        state.reserve(&holder, 7, kind).unwrap();
        state.notify(&[nexus("b", 2)], 0x2a05, 9);
        (state.persists, state.reset_version) = (true, 2);
        state.classic = Some(nexus("c", 3));
        assert_eq!(encode(&state), GOLDEN);
        assert_eq!(decode(GOLDEN), state);
        let summary = describe_reservations(GOLDEN).unwrap();
        let registration = RegistrationSummary {
            key: 7,
            initiator: "a,i,0x800000000001".to_owned(),
            target_port: None,
            is_holder: true,
        };
        assert_eq!(summary.kind, Some(5));
        assert_eq!(summary.registrations, [registration]);
    }

    #[test]
    fn a_record_that_cannot_be_read_admits_nobody() {
        let cut = (1..GOLDEN.len()).map(|length| GOLDEN[..length].to_vec());
        for bytes in cut.chain([[&[2], &GOLDEN[1..]].concat(), [GOLDEN, &[0]].concat()]) {
            assert_eq!(describe_reservations(&bytes), None);
            assert!(decode(&bytes).conflicts(Access::Read, &nexus("a", 1)));
        }
        assert_eq!(decode(&[]), Reservations::default());
    }

    #[test]
    fn another_protocols_host_is_excluded_like_an_unregistered_initiator() {
        let (holder, stranger) = (nexus("a", 2), nexus("b", 2));
        let check = |state: &Reservations| {
            let exclusion = exclusion_of(&encode(state));
            assert_eq!(exclusion.reads, state.conflicts(Access::Read, &stranger));
            assert_eq!(exclusion.writes, state.conflicts(Access::Write, &stranger));
            exclusion
        };
        for kind in (1..=8).filter_map(Kind::from_code) {
            let mut state = Reservations::default();
            state.register(&holder, 0, 7, false).unwrap();
            assert_eq!(check(&state), Exclusion::default());
            state.reserve(&holder, 7, kind).unwrap();
            assert!(check(&state).writes);
        }
        let mut state = Reservations::default();
        state.reserve_classic(&holder).unwrap();
        let held = check(&state).session.unwrap();
        assert_eq!((held.initiator.as_str(), held.port), ("a", 2));
        assert_eq!(exclusion_of(&held.released), Exclusion::default());
        let unreadable = exclusion_of(&[2]);
        assert!(unreadable.reads && unreadable.writes);
    }

    #[test]
    fn the_largest_record_fits_the_port() {
        let mut state = Reservations::default();
        let long = |number: usize| nexus(&format!("{number:0NAME_BYTES_MAX$}"), 1);
        for number in 0..REGISTRATIONS_MAX {
            state.register(&long(number), 0, 1, false).unwrap();
            for code in 0..3 {
                state.notify(&[long(number)], code, 1);
            }
        }
        state.reserve(&long(0), 1, Kind::WriteExclusive).unwrap();
        state.classic = Some(long(0));
        assert!(encode(&state).len() <= hedgerow_ports::RESERVATION_BYTES_MAX);
    }
}
