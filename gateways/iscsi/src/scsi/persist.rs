//! PERSISTENT RESERVE IN and OUT: their parameter data (SPC-4 6.15, 6.16).

use super::reservation::{ALL_PORTS, Concerned, Kind, Nexus, Refusal, Reservations};
use super::sense::{Sense, attention};
use crate::port::NAME_BYTES_MAX;
use crate::target::{InitiatorPort, View};

/// Length of the PERSISTENT RESERVE OUT parameter list (SPC-4 6.16.3).
const LIST_BYTES: usize = 24;

/// Service actions of PERSISTENT RESERVE OUT.
const REGISTER: u8 = 0;
const RESERVE: u8 = 1;
const RELEASE: u8 = 2;
const CLEAR: u8 = 3;
const PREEMPT: u8 = 4;
pub(super) const PREEMPT_AND_ABORT: u8 = 5;
const REGISTER_IGNORING_KEY: u8 = 6;
const REGISTER_AND_MOVE: u8 = 7;

/// The first byte of the TransportID of an iSCSI initiator port.
const TRANSPORT_FORMAT: u8 = 0x45;

/// PERSISTENT RESERVE IN. `is_stored`: the reservations outlive this process.
pub(crate) fn answer(action: u8, state: &Reservations, is_stored: bool) -> Result<Vec<u8>, Sense> {
    Ok(match action {
        0 => {
            let keys: Vec<u8> = state
                .registrations
                .values()
                .flat_map(|key| key.to_be_bytes())
                .collect();
            with_generation(state, &keys)
        }
        1 => match &state.held {
            None => with_generation(state, &[]),
            Some(held) => {
                // An all-registrants reservation has no single holder: the key is zero.
                let key = if held.kind.is_all_registrants() {
                    0
                } else {
                    state.registrations.get(&held.holder).copied().unwrap_or(0)
                };
                let mut body = key.to_be_bytes().to_vec();
                body.extend_from_slice(&[0, 0, 0, 0, 0, held.kind.code(), 0, 0]);
                with_generation(state, &body)
            }
        },
        2 => {
            // ATP_C and PTPL_C, but no SIP_C or CRH; TMV and PTPL_A; all six types.
            let (can, does) = (0x04 | u8::from(is_stored), 0x80 | u8::from(state.persists));
            vec![0, 8, can, does, 0xea, 0x01, 0, 0]
        }
        3 => full_status(state),
        _ => return Err(Sense::invalid_cdb_field(1, Some(4))),
    })
}

fn with_generation(state: &Reservations, body: &[u8]) -> Vec<u8> {
    let length = u32::try_from(body.len()).expect("registrations are limited");
    let mut data = state.generation.to_be_bytes().to_vec();
    data.extend_from_slice(&length.to_be_bytes());
    data.extend_from_slice(body);
    data
}

fn full_status(state: &Reservations) -> Vec<u8> {
    let mut body = Vec::new();
    for (port, key) in &state.registrations {
        let holder = state.is_holder(port);
        let kind = state
            .held
            .as_ref()
            .filter(|_| holder)
            .map_or(0, |held| held.kind.code());
        let transport = transport_id(&port.initiator);
        let length = u32::try_from(transport.len()).expect("a name is limited");
        body.extend_from_slice(&key.to_be_bytes());
        let flags = u8::from(port.target_port == ALL_PORTS) << 1 | u8::from(holder);
        body.extend_from_slice(&[0, 0, 0, 0, flags, kind, 0, 0, 0, 0]);
        body.extend_from_slice(&port.target_port.to_be_bytes());
        body.extend_from_slice(&length.to_be_bytes());
        body.extend_from_slice(&transport);
    }
    with_generation(state, &body)
}

/// The TransportID of an iSCSI initiator port (SPC-4 7.6.4.6, format 01b).
fn transport_id(port: &InitiatorPort) -> Vec<u8> {
    let mut name = port.to_string().into_bytes();
    name.resize((name.len() + 1).next_multiple_of(4).max(20), 0);
    let length = u16::try_from(name.len()).expect("a name is limited");
    let [high, low] = length.to_be_bytes();
    let mut bytes = vec![TRANSPORT_FORMAT, 0, high, low];
    bytes.extend_from_slice(&name);
    bytes
}

/// The inverse of [`transport_id`].
fn initiator_port(bytes: &[u8]) -> Option<InitiatorPort> {
    let (&[TRANSPORT_FORMAT, _, high, low], rest) = bytes.split_first_chunk()? else {
        return None;
    };
    let padded = rest.get(..usize::from(u16::from_be_bytes([high, low])))?;
    let text = str::from_utf8(padded.split(|byte| *byte == 0).next()?).ok()?;
    let (name, digits) = text.rsplit_once(",i,0x")?;
    let [_, _, isid @ ..] = u64::from_str_radix(digits, 16).ok()?.to_be_bytes();
    let is_valid = (1..=NAME_BYTES_MAX).contains(&name.len()) && digits.len() == 12;
    let name = name.to_ascii_lowercase();
    is_valid.then_some(InitiatorPort { name, isid })
}

/// How PERSISTENT RESERVE OUT ends when it is not done.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    /// RESERVATION CONFLICT.
    Conflict,
    /// CHECK CONDITION.
    Sense(Sense),
}

impl From<Sense> for Failure {
    fn from(sense: Sense) -> Self {
        Self::Sense(sense)
    }
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::Conflict => Self::Conflict,
            Refusal::InvalidRelease => Self::Sense(Sense::INVALID_RELEASE),
            Refusal::Full => Self::Sense(Sense::REGISTRATIONS_FULL),
            Refusal::ZeroKey => Self::Sense(Sense::invalid_parameter(8, None)),
        }
    }
}

/// One PERSISTENT RESERVE OUT command.
pub(super) struct PersistOut<'a> {
    pub(super) nexus: &'a Nexus,
    pub(super) action: u8,
    pub(super) scope_and_kind: u8,
    pub(super) list: &'a [u8],
    pub(super) view: &'a View,
    /// The version of the reservations that it makes.
    pub(super) version: u64,
}

impl PersistOut<'_> {
    /// Changes `state`, which must be discarded after an error. Returns who was preempted.
    pub(super) fn perform(&self, state: &mut Reservations) -> Result<Vec<Nexus>, Failure> {
        if state.blocks(self.nexus) {
            return Err(Failure::Conflict);
        }
        let is_move = self.action == REGISTER_AND_MOVE;
        if self.list.len() < LIST_BYTES || (self.list.len() > LIST_BYTES && !is_move) {
            return Err(Sense::PARAMETER_LENGTH.into());
        }
        if !is_move && self.list[20] & 0x08 != 0 {
            return Err(Sense::invalid_parameter(20, Some(3)).into()); // SPEC_I_PT
        }
        let (port, [key, action_key]) = (&state.registrant(self.nexus), self.keys());
        let invalid_kind = Sense::invalid_cdb_field(2, Some(3));
        let concerned = match self.action {
            REGISTER | REGISTER_IGNORING_KEY => self.register(state, port)?,
            RESERVE => {
                state.reserve(port, key, self.kind()?.ok_or(invalid_kind)?)?;
                Concerned::default()
            }
            RELEASE => state.release(port, key, self.kind()?)?,
            CLEAR => state.clear(port, key)?,
            PREEMPT | PREEMPT_AND_ABORT => {
                state.preempt(port, key, action_key, self.kind()?.ok_or(invalid_kind)?)?
            }
            _ => self.hand_over(state, port)?,
        };
        let preempted = match self.action {
            CLEAR => attention::RESERVATIONS_PREEMPTED,
            _ => attention::REGISTRATIONS_PREEMPTED,
        };
        state.notify(&concerned.preempted, preempted, self.version);
        state.notify(
            &concerned.released,
            attention::RESERVATIONS_RELEASED,
            self.version,
        );
        Ok(concerned.preempted)
    }

    fn keys(&self) -> [u64; 2] {
        let words = self.list.as_chunks().0;
        [words[0], words[1]].map(u64::from_be_bytes)
    }

    /// The type. The scope of every reservation is the logical unit.
    fn kind(&self) -> Result<Option<Kind>, Sense> {
        if self.scope_and_kind >> 4 != 0 {
            return Err(Sense::invalid_cdb_field(2, Some(7)));
        }
        Ok(Kind::from_code(self.scope_and_kind))
    }

    /// APTPL, which is bit 0 of `byte`. Only a device that stores reservations offers it.
    fn persists(&self, byte: u8) -> Result<bool, Sense> {
        let persists = self.list[usize::from(byte)] & 0x01 != 0;
        if persists && self.view.record.is_none() {
            return Err(Sense::invalid_parameter(byte.into(), Some(0)));
        }
        Ok(persists)
    }

    fn register(&self, state: &mut Reservations, port: &Nexus) -> Result<Concerned, Failure> {
        let ([key, new_key], ignores) = (self.keys(), self.action == REGISTER_IGNORING_KEY);
        let persists = self.persists(20)?;
        let port = if self.list[20] & 0x04 == 0 {
            port.clone()
        } else {
            // ALL_TG_PT acts as the same command through each port, so all keys must match.
            let mut all = state.registrations.iter();
            if !ignores && all.any(|(it, own)| it.initiator == port.initiator && *own != key) {
                return Err(Failure::Conflict);
            }
            state.widen(port)
        };
        if new_key != 0 || state.registrations.contains_key(&port) {
            state.persists = persists;
        }
        Ok(state.register(&port, key, new_key, ignores)?)
    }

    /// REGISTER AND MOVE (SPC-4 6.16.4).
    fn hand_over(&self, state: &mut Reservations, port: &Nexus) -> Result<Concerned, Failure> {
        let (header, transport) = self.list.split_at(LIST_BYTES);
        if header[20..] != (transport.len() as u64).to_be_bytes()[4..] {
            return Err(Sense::invalid_parameter(20, None).into());
        }
        let invalid_initiator = Sense::invalid_parameter(24, None);
        let mut to = self
            .view
            .nexus(&initiator_port(transport).ok_or(invalid_initiator)?);
        let wanted = u16::from_be_bytes([header[18], header[19]]);
        let mut others = self.view.paths.iter().flat_map(|paths| &paths.others);
        if wanted != to.target_port && !others.any(|other| other.id == wanted) {
            return Err(Sense::invalid_parameter(18, None).into());
        }
        to.target_port = wanted;
        let to = state.registrant(&to);
        if to == *port {
            return Err(invalid_initiator.into());
        }
        let ([key, new_key], unregisters) = (self.keys(), header[17] & 0x02 != 0);
        state.persists = self.persists(17)?;
        state.hand_over((port, key), (&to, new_key), unregisters)?;
        Ok(Concerned::default())
    }
}
