//! Reservations of one logical unit: persistent (SPC-4 5.13) and the old RESERVE/RELEASE (SPC-2).
//!
//! Both belong to an I_T nexus. Registrations outlive a session; RESERVE ends with it. This is all
//! that the portals of a disk share, so it also carries their unit attentions.
//!
//! Invariants: a holder is always registered; an initiator port is registered for all target ports
//! or for single ones, never both.

use std::collections::BTreeMap;

use super::table::Access;
use crate::target::InitiatorPort;

/// Most registrations of one unit: a cluster's nodes times a few paths.
pub(crate) const REGISTRATIONS_MAX: usize = 256;

/// The target port of a registration that was made with ALL_TG_PT. No real port has this number.
pub(crate) const ALL_PORTS: u16 = 0;

/// An I_T nexus, or all those of one initiator port.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Nexus {
    pub(crate) initiator: InitiatorPort,
    /// The relative target port identifier, or [`ALL_PORTS`].
    pub(crate) target_port: u16,
}

impl Nexus {
    pub(crate) fn covers(&self, other: &Self) -> bool {
        [ALL_PORTS, other.target_port].contains(&self.target_port)
            && self.initiator == other.initiator
    }
}

/// Reservation types (SPC-4 table 65).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    WriteExclusive,
    ExclusiveAccess,
    WriteExclusiveRegistrants,
    ExclusiveAccessRegistrants,
    WriteExclusiveAll,
    ExclusiveAccessAll,
}

impl Kind {
    pub(crate) fn from_code(code: u8) -> Option<Self> {
        Some(match code {
            1 => Self::WriteExclusive,
            3 => Self::ExclusiveAccess,
            5 => Self::WriteExclusiveRegistrants,
            6 => Self::ExclusiveAccessRegistrants,
            7 => Self::WriteExclusiveAll,
            8 => Self::ExclusiveAccessAll,
            _ => return None,
        })
    }

    pub(crate) fn code(self) -> u8 {
        match self {
            Self::WriteExclusive => 1,
            Self::ExclusiveAccess => 3,
            Self::WriteExclusiveRegistrants => 5,
            Self::ExclusiveAccessRegistrants => 6,
            Self::WriteExclusiveAll => 7,
            Self::ExclusiveAccessAll => 8,
        }
    }

    /// Every registrant is a holder.
    pub(crate) fn is_all_registrants(self) -> bool {
        matches!(self, Self::WriteExclusiveAll | Self::ExclusiveAccessAll)
    }

    /// Registrants may do what the holder may.
    fn admits_registrants(self) -> bool {
        !matches!(self, Self::WriteExclusive | Self::ExclusiveAccess)
    }

    /// Others may not even read.
    pub(super) fn excludes_reads(self) -> bool {
        matches!(
            self,
            Self::ExclusiveAccess | Self::ExclusiveAccessRegistrants | Self::ExclusiveAccessAll
        )
    }
}

/// The persistent reservation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Held {
    pub(crate) kind: Kind,
    /// Who made it; with an all-registrants kind everybody registered holds it.
    pub(crate) holder: Nexus,
}

/// Why a service action was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// RESERVATION CONFLICT status.
    Conflict,
    /// Scope and type of a release do not match.
    InvalidRelease,
    /// No room for another registration.
    Full,
    /// A service action key that must not be zero is.
    ZeroKey,
}

/// Whom a service action concerned, for unit attentions and aborts.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Concerned {
    /// Lost their registration.
    pub(crate) preempted: Vec<Nexus>,
    /// Still registered, and the reservation they shared is gone or changed.
    pub(crate) released: Vec<Nexus>,
}

/// A unit attention for a registrant, which each portal raises when it sees this version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Notice {
    pub(crate) audience: Nexus,
    pub(crate) code: u16,
    pub(crate) version: u64,
}

/// All reservation state of a logical unit. Methods that take a `port` want the result of
/// [`Reservations::registrant`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Reservations {
    pub(crate) generation: u32,
    pub(crate) registrations: BTreeMap<Nexus, u64>,
    pub(crate) held: Option<Held>,
    /// APTPL, as last registered.
    pub(crate) persists: bool,
    /// RESERVE (6) and (10).
    pub(crate) classic: Option<Nexus>,
    /// The version that the last logical unit reset made.
    pub(crate) reset_version: u64,
    /// Oldest first.
    pub(crate) notices: Vec<Notice>,
    /// The stored record has an unknown format.
    pub(crate) is_unreadable: bool,
}

impl Reservations {
    /// Whether a command of this kind must be refused with RESERVATION CONFLICT.
    pub(crate) fn conflicts(&self, access: Access, nexus: &Nexus) -> bool {
        match access {
            Access::Always | Access::Reservation => return false,
            _ if self.blocks(nexus) => return true,
            Access::Status => return false,
            Access::Read | Access::Write => {}
        }
        let Some(held) = &self.held else { return false };
        let admitted = held.holder.covers(nexus)
            || (held.kind.admits_registrants()
                && self.registrations.keys().any(|it| it.covers(nexus)));
        !admitted && (access == Access::Write || held.kind.excludes_reads())
    }

    /// The name under which `nexus` is registered, or would be.
    pub(crate) fn registrant(&self, nexus: &Nexus) -> Nexus {
        let found = self.registrations.keys().find(|it| it.covers(nexus));
        found.unwrap_or(nexus).clone()
    }

    /// Records a unit attention for `audience` in the coming `version`.
    pub(crate) fn notify(&mut self, audience: &[Nexus], code: u16, version: u64) {
        self.notices
            .retain(|old| old.code != code || !audience.contains(&old.audience));
        self.notices.extend(audience.iter().map(|nexus| Notice {
            audience: nexus.clone(),
            code,
            version,
        }));
        let excess = self.notices.len().saturating_sub(REGISTRATIONS_MAX);
        self.notices.drain(..excess);
    }

    /// The unit attentions for `nexus` of the versions after `version`.
    pub(crate) fn notices_since(&self, version: u64, nexus: &Nexus) -> impl Iterator<Item = u16> {
        let new = self.notices.iter().filter(move |it| it.version > version);
        new.filter(|it| it.audience.covers(nexus)).map(|it| it.code)
    }

    /// Prepares what a portal has kept in memory for being stored. Until then all portals were one
    /// port; now this one is `target_port`.
    pub(crate) fn migrate(&mut self, target_port: u16) {
        for nexus in self.registrations.clone().keys() {
            self.widen(nexus);
        }
        if let Some(owner) = &mut self.classic {
            owner.target_port = target_port;
        }
        self.notices.clear();
    }

    /// ALL_TG_PT: merges the registrations of the initiator port of `port` into one for all target
    /// ports, which is returned.
    pub(crate) fn widen(&mut self, port: &Nexus) -> Nexus {
        let wide = Nexus {
            target_port: ALL_PORTS,
            ..port.clone()
        };
        let own = self.registrations.extract_if(.., |it, _| wide.covers(it));
        if let Some((_, key)) = own.last() {
            self.registrations.insert(wide.clone(), key);
        }
        if let Some(held) = self.held.as_mut().filter(|held| wide.covers(&held.holder)) {
            held.holder = wide.clone();
        }
        wide
    }

    pub(crate) fn is_holder(&self, port: &Nexus) -> bool {
        self.held.as_ref().is_some_and(|held| {
            held.holder == *port
                || (held.kind.is_all_registrants() && self.registrations.contains_key(port))
        })
    }

    /// RESERVE (6) or (10). Refused while anybody is registered (SPC-3 5.6.3).
    pub(crate) fn reserve_classic(&mut self, nexus: &Nexus) -> Result<(), Refusal> {
        if !self.registrations.is_empty() || self.blocks(nexus) {
            return Err(Refusal::Conflict);
        }
        self.classic = Some(nexus.clone());
        Ok(())
    }

    /// RELEASE (6) or (10): of somebody else's reservation it does nothing, successfully.
    pub(crate) fn release_classic(&mut self, nexus: &Nexus) -> Result<(), Refusal> {
        if !self.registrations.is_empty() {
            return Err(Refusal::Conflict);
        }
        self.classic.take_if(|owner| owner == nexus);
        Ok(())
    }

    /// Whether even PERSISTENT RESERVE commands conflict, as under another's RESERVE.
    pub(crate) fn blocks(&self, nexus: &Nexus) -> bool {
        self.is_unreadable || self.classic.as_ref().is_some_and(|owner| owner != nexus)
    }

    /// REGISTER AND MOVE (SPC-4 5.13.8): registers `to` and hands it the reservation.
    pub(crate) fn hand_over(
        &mut self,
        (port, key): (&Nexus, u64),
        (to, new_key): (&Nexus, u64),
        unregisters: bool,
    ) -> Result<(), Refusal> {
        self.check_key(port, key)?;
        let held = self.held.as_ref().filter(|held| held.holder == *port);
        let kind = held
            .map(|held| held.kind)
            .filter(|kind| !kind.is_all_registrants());
        let kind = kind.ok_or(Refusal::Conflict)?;
        if new_key == 0 {
            return Err(Refusal::ZeroKey);
        }
        // A nexus that is registered already keeps its key.
        let new_key = self.registrations.get(to).copied().unwrap_or(new_key);
        self.register(to, 0, new_key, true)?;
        self.held = Some(Held {
            kind,
            holder: to.clone(),
        });
        if unregisters {
            self.registrations.remove(port);
        }
        Ok(())
    }

    /// REGISTER, and with `ignore` REGISTER AND IGNORE EXISTING KEY. A key of zero unregisters.
    pub(crate) fn register(
        &mut self,
        port: &Nexus,
        key: u64,
        new_key: u64,
        ignore: bool,
    ) -> Result<Concerned, Refusal> {
        let registered = self.registrations.get(port).copied();
        if !ignore && registered.unwrap_or(0) != key {
            return Err(Refusal::Conflict);
        }
        let mut concerned = Concerned::default();
        if new_key == 0 {
            if registered.is_some() {
                concerned = self.unregister(port);
            }
        } else {
            if registered.is_none() && self.registrations.len() >= REGISTRATIONS_MAX {
                return Err(Refusal::Full);
            }
            self.registrations.insert(port.clone(), new_key);
        }
        self.generation = self.generation.wrapping_add(1);
        Ok(concerned)
    }

    fn unregister(&mut self, port: &Nexus) -> Concerned {
        let was_holder = self.held.as_ref().is_some_and(|held| held.holder == *port);
        self.registrations.remove(port);
        let mut concerned = Concerned::default();
        let Some(held) = &mut self.held else {
            return concerned;
        };
        if held.kind.is_all_registrants() {
            match self.registrations.keys().next() {
                Some(next) => held.holder = next.clone(),
                None => self.held = None,
            }
        } else if was_holder {
            // Registrants-only reservations end for everybody who shared them (SPC-4 5.13.11.2).
            if held.kind.admits_registrants() {
                concerned.released = self.registrations.keys().cloned().collect();
            }
            self.held = None;
        }
        concerned
    }

    fn check_key(&self, port: &Nexus, key: u64) -> Result<(), Refusal> {
        if self.registrations.get(port) == Some(&key) {
            Ok(())
        } else {
            Err(Refusal::Conflict)
        }
    }

    /// RESERVE.
    pub(crate) fn reserve(&mut self, port: &Nexus, key: u64, kind: Kind) -> Result<(), Refusal> {
        self.check_key(port, key)?;
        match &self.held {
            None => {
                self.held = Some(Held {
                    kind,
                    holder: port.clone(),
                })
            }
            Some(held) if self.is_holder(port) && held.kind == kind => {}
            Some(_) => return Err(Refusal::Conflict),
        }
        Ok(())
    }

    /// RELEASE.
    pub(crate) fn release(
        &mut self,
        port: &Nexus,
        key: u64,
        kind: Option<Kind>,
    ) -> Result<Concerned, Refusal> {
        self.check_key(port, key)?;
        let Some(held) = &self.held else {
            return Ok(Concerned::default());
        };
        if !self.is_holder(port) {
            return Ok(Concerned::default());
        }
        if kind != Some(held.kind) {
            return Err(Refusal::InvalidRelease);
        }
        let shared = held.kind.admits_registrants();
        self.held = None;
        let others = |other: &&Nexus| shared && *other != port;
        let released = self.registrations.keys().filter(others).cloned().collect();
        Ok(Concerned {
            released,
            ..Concerned::default()
        })
    }

    /// CLEAR.
    pub(crate) fn clear(&mut self, port: &Nexus, key: u64) -> Result<Concerned, Refusal> {
        self.check_key(port, key)?;
        self.held = None;
        self.generation = self.generation.wrapping_add(1);
        let all = std::mem::take(&mut self.registrations);
        let preempted = all.into_keys().filter(|other| other != port).collect();
        Ok(Concerned {
            preempted,
            ..Concerned::default()
        })
    }

    /// PREEMPT (SPC-4 5.13.11.4).
    pub(crate) fn preempt(
        &mut self,
        port: &Nexus,
        key: u64,
        victim_key: u64,
        kind: Kind,
    ) -> Result<Concerned, Refusal> {
        self.check_key(port, key)?;
        let holder_key = self
            .held
            .as_ref()
            .and_then(|held| self.registrations.get(&held.holder))
            .copied();
        let all_registrants = self
            .held
            .as_ref()
            .is_some_and(|held| held.kind.is_all_registrants());
        let takes_over = match (all_registrants, victim_key) {
            (true, 0) => true,
            (false, 0) => return Err(Refusal::ZeroKey),
            (true, _) => false,
            (false, _) => holder_key == Some(victim_key),
        };
        let is_victim = |other: &Nexus, other_key: u64| {
            other != port && (other_key == victim_key || (takes_over && victim_key == 0))
        };
        let preempted: Vec<Nexus> = self
            .registrations
            .iter()
            .filter(|(other, other_key)| is_victim(other, **other_key))
            .map(|(other, _)| other.clone())
            .collect();
        let own_key_named = victim_key == key;
        if preempted.is_empty() && !takes_over && !own_key_named {
            return Err(Refusal::Conflict);
        }
        let mut concerned = Concerned::default();
        if takes_over {
            let before = self.held.replace(Held {
                kind,
                holder: port.clone(),
            });
            let changed = before.is_some_and(|held| held.kind != kind);
            for victim in &preempted {
                self.registrations.remove(victim);
            }
            if changed {
                let others = self.registrations.keys().filter(|other| *other != port);
                concerned.released = others.cloned().collect();
            }
        } else {
            for victim in &preempted {
                let _ = self.unregister(victim);
            }
        }
        concerned.preempted = preempted;
        self.generation = self.generation.wrapping_add(1);
        Ok(concerned)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn port(name: &str) -> Nexus {
        let (name, isid) = (name.to_owned(), [0; 6]);
        Nexus {
            initiator: InitiatorPort { name, isid },
            target_port: 1,
        }
    }

    #[test]
    fn an_exclusive_reservation_shuts_others_out_until_released() {
        let (a, b) = (port("a"), port("b"));
        let mut state = Reservations::default();
        assert_eq!(
            state.reserve(&a, 1, Kind::ExclusiveAccess),
            Err(Refusal::Conflict)
        );
        state.register(&a, 0, 1, false).unwrap();
        state.reserve(&a, 1, Kind::ExclusiveAccess).unwrap();
        assert!(!state.conflicts(Access::Write, &a));
        assert!(state.conflicts(Access::Read, &b));
        state.register(&b, 0, 2, false).unwrap();
        assert!(
            state.conflicts(Access::Read, &b),
            "registered is not enough"
        );
        assert_eq!(
            state.release(&a, 1, Some(Kind::WriteExclusive)),
            Err(Refusal::InvalidRelease)
        );
        state.release(&a, 1, Some(Kind::ExclusiveAccess)).unwrap();
        assert!(!state.conflicts(Access::Write, &b));
    }

    #[test]
    fn preempting_the_holder_takes_the_reservation_over() {
        let (a, b) = (port("a"), port("b"));
        let mut state = Reservations::default();
        state.register(&a, 0, 1, false).unwrap();
        state.register(&b, 0, 2, false).unwrap();
        state.reserve(&a, 1, Kind::WriteExclusive).unwrap();
        let concerned = state.preempt(&b, 2, 1, Kind::WriteExclusive).unwrap();
        assert_eq!(concerned.preempted, vec![a.clone()]);
        assert!(state.is_holder(&b) && !state.registrations.contains_key(&a));
        assert!(state.conflicts(Access::Write, &a));
        assert!(!state.conflicts(Access::Read, &a));
        assert_eq!(
            state.preempt(&b, 2, 9, Kind::WriteExclusive),
            Err(Refusal::Conflict)
        );
    }

    #[test]
    fn the_last_registrant_takes_an_all_registrants_reservation_with_it() {
        let (a, b) = (port("a"), port("b"));
        let mut state = Reservations::default();
        state.register(&a, 0, 1, false).unwrap();
        state.register(&b, 0, 2, false).unwrap();
        state.reserve(&a, 1, Kind::ExclusiveAccessAll).unwrap();
        assert!(state.is_holder(&b));
        state.register(&a, 1, 0, false).unwrap();
        assert!(state.is_holder(&b));
        state.register(&b, 2, 0, false).unwrap();
        assert_eq!(state.held, None);
    }

    #[test]
    fn the_old_reservation_is_released_only_by_its_owner() {
        let (a, b) = (port("a"), port("b"));
        let mut state = Reservations::default();
        state.reserve_classic(&a).unwrap();
        assert_eq!(state.reserve_classic(&b), Err(Refusal::Conflict));
        assert!(state.conflicts(Access::Read, &b) && !state.conflicts(Access::Read, &a));
        state.release_classic(&b).unwrap();
        assert!(state.conflicts(Access::Read, &b), "not B's to release");
        state.release_classic(&a).unwrap();
        assert!(!state.conflicts(Access::Write, &b));
    }

    #[test]
    fn no_key_is_accepted_but_the_registered_one_and_the_table_is_bounded() {
        let mut state = Reservations::default();
        let a = port("a");
        assert_eq!(state.register(&a, 7, 1, false), Err(Refusal::Conflict));
        state.register(&a, 7, 1, true).unwrap();
        assert_eq!(state.clear(&a, 2), Err(Refusal::Conflict));
        for index in 1..REGISTRATIONS_MAX {
            state
                .register(&port(&index.to_string()), 0, 5, false)
                .unwrap();
        }
        assert_eq!(
            state.register(&port("more"), 0, 5, false),
            Err(Refusal::Full)
        );
        assert_eq!(
            state.clear(&a, 1).unwrap().preempted.len(),
            REGISTRATIONS_MAX - 1
        );
    }
}
