//! [`UnitState`]: a portal's view of one logical unit: reservations, mode pages, tasks, and the
//! unit attentions of each session.
//!
//! The reservations are a copy of the device's record, or all there is if it stores none. Either
//! way they change by whole versions, and each version raises the unit attentions that it carries.
//! Does not: call the device. What that says comes in as a [`View`].

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use hedgerow_ports::{AccessState, Paths, ReservationRecord};

use super::{InitiatorPort, SessionId, TaskEntry, TaskId};
use crate::port::{BlockDevice, Geometry};
use crate::scsi::copy::CopyProgress;
use crate::scsi::inquiry::ONLY_PORT;
use crate::scsi::mode::ModeParameters;
use crate::scsi::record;
use crate::scsi::reservation::{Nexus, Reservations};
use crate::scsi::sense::attention;

/// Most unit attentions that wait for one session; the oldest gives way (SAM-5 5.14 allows that).
const ATTENTIONS_MAX: usize = 8;

/// What a device says of itself at one moment, without I/O.
pub(crate) struct View {
    pub(crate) geometry: Geometry,
    pub(crate) record: Option<ReservationRecord>,
    pub(crate) paths: Option<Arc<Paths>>,
    pub(crate) optimized_port: Option<u16>,
    is_threshold_reached: bool,
}

impl View {
    pub(crate) fn of(device: &dyn BlockDevice) -> Self {
        Self {
            geometry: device.geometry(),
            record: device.reservations(),
            paths: device.paths(),
            optimized_port: device.optimized_port(),
            is_threshold_reached: (device.space_threshold()).is_some_and(|it| it.is_reached()),
        }
    }

    pub(crate) fn access_state(&self) -> AccessState {
        (self.paths.as_ref()).map_or(AccessState::Active, |paths| paths.own.state)
    }

    /// False if hosts should prefer another port to this one.
    fn is_optimized(&self) -> bool {
        let own = self.paths.as_ref().map(|paths| paths.own.id);
        self.optimized_port.is_none() || self.optimized_port == own
    }

    /// This portal's number in reservations. Those in its memory concern no other port.
    fn target_port(&self) -> u16 {
        let paths = self.paths.as_ref().filter(|_| self.record.is_some());
        paths.map_or(ONLY_PORT, |paths| paths.own.id)
    }

    /// The I_T nexus of `initiator` and this portal.
    pub(crate) fn nexus(&self, initiator: &InitiatorPort) -> Nexus {
        Nexus {
            initiator: initiator.clone(),
            target_port: self.target_port(),
        }
    }
}

/// One session as a logical unit knows it.
#[derive(Debug)]
pub(crate) struct Member {
    port: InitiatorPort,
    attentions: VecDeque<u16>,
    /// What it was last told.
    block_count: u64,
    access_state: AccessState,
    is_optimized: bool,
    is_warned: bool,
    /// It has sent RESERVE (6) or (10).
    pub(crate) has_reserved: bool,
    /// Its EXTENDED COPY commands, by list identifier.
    pub(crate) copies: BTreeMap<u8, Arc<CopyProgress>>,
}

impl Member {
    fn attend(&mut self, code: u16) {
        if self.attentions.contains(&code) {
            return;
        }
        if self.attentions.len() == ATTENTIONS_MAX {
            self.attentions.pop_front();
        }
        self.attentions.push_back(code);
    }
}

/// The changing part of a logical unit.
#[derive(Debug, Default)]
pub(crate) struct UnitState {
    reservations: Reservations,
    /// The version of `reservations`.
    pub(crate) version: u64,
    /// The device stores them.
    pub(crate) is_stored: bool,
    /// A [`Repair`](super::Repair) is under way.
    pub(super) is_repairing: bool,
    pub(crate) mode: ModeParameters,
    pub(crate) members: BTreeMap<SessionId, Member>,
    pub(super) tasks: BTreeMap<TaskId, TaskEntry>,
}

impl UnitState {
    pub(super) fn enter(&mut self, session: SessionId, port: &InitiatorPort, view: &View) {
        self.observe(view);
        let member = Member {
            port: port.clone(),
            attentions: VecDeque::from([attention::POWER_ON]),
            block_count: view.geometry.block_count,
            access_state: view.access_state(),
            is_optimized: view.is_optimized(),
            is_warned: false,
            has_reserved: false,
            copies: BTreeMap::new(),
        };
        self.members.insert(session, member);
    }

    /// The next unit attention for a session, and removes it.
    pub(crate) fn take_attention(&mut self, session: SessionId) -> Option<u16> {
        self.members.get_mut(&session)?.attentions.pop_front()
    }

    /// Raises a unit attention for every session but one.
    pub(crate) fn attend_others(&mut self, session: SessionId, code: u16) {
        for (id, member) in &mut self.members {
            if *id != session {
                member.attend(code);
            }
        }
    }

    /// Raises the unit attentions for all that has changed since this session was last told.
    pub(crate) fn notice(&mut self, session: SessionId, view: &View) {
        self.observe(view);
        let Some(member) = self.members.get_mut(&session) else {
            return;
        };
        let (block_count, access_state) = (view.geometry.block_count, view.access_state());
        if std::mem::replace(&mut member.block_count, block_count) != block_count {
            member.attend(attention::CAPACITY_CHANGED);
        }
        let told = (member.access_state, member.is_optimized);
        (member.access_state, member.is_optimized) = (access_state, view.is_optimized());
        if told != (access_state, member.is_optimized) {
            member.attend(attention::ACCESS_STATE_CHANGED);
        }
        if view.is_threshold_reached && !member.is_warned {
            member.attend(attention::THRESHOLD_REACHED);
        }
        member.is_warned = view.is_threshold_reached;
    }

    /// This session has made the port active, and needs no unit attention for that.
    pub(crate) fn activated(&mut self, session: SessionId) {
        if let Some(member) = self.members.get_mut(&session) {
            member.access_state = AccessState::Active;
        }
    }

    /// Takes over the device's record if it is newer.
    pub(crate) fn observe(&mut self, view: &View) {
        let Some(stored) = &view.record else { return };
        if !self.is_stored {
            // The cluster was upgraded. What is in memory stays in force until it is stored.
            (self.is_stored, self.version) = (true, 0);
            self.reservations.migrate(view.target_port());
        }
        if stored.version <= self.version {
            return;
        }
        let mut next = record::decode(&stored.bytes);
        if stored.bytes.is_empty() {
            // An operator has cleared the record.
            let all: Vec<Nexus> = self.reservations.registrations.keys().cloned().collect();
            next.notify(&all, attention::RESERVATIONS_PREEMPTED, stored.version);
        }
        self.install(next, stored.version, view);
    }

    fn install(&mut self, next: Reservations, version: u64, view: &View) {
        if next.reset_version > self.version {
            self.reset();
        }
        for member in self.members.values_mut() {
            let nexus = view.nexus(&member.port);
            for code in next.notices_since(self.version, &nexus) {
                member.attend(code);
            }
        }
        (self.reservations, self.version) = (next, version);
    }

    /// This portal's part of a logical unit reset. Its requester gets the unit attention too
    /// (SAM-5 6.3.3).
    pub(super) fn reset(&mut self) {
        self.mode = ModeParameters::default();
        for member in self.members.values_mut() {
            member.attend(attention::RESET);
            member.has_reserved = false;
        }
    }

    /// The reservations in force: a RESERVE (6) ends with its session, whatever the record says.
    pub(crate) fn reservations(&self, view: &View) -> Cow<'_, Reservations> {
        let mut state = Cow::Borrowed(&self.reservations);
        if self.is_classic_abandoned(view) {
            state.to_mut().classic = None;
        }
        state
    }

    fn is_classic_abandoned(&self, view: &View) -> bool {
        let Some(owner) = &self.reservations.classic else {
            return false;
        };
        if owner.target_port == view.target_port() {
            let mut members = self.members.values();
            return !members.any(|member| member.has_reserved && member.port == owner.initiator);
        }
        view.paths.as_ref().is_some_and(|paths| {
            let port = (paths.others.iter()).find(|port| port.id == owner.target_port);
            port.is_none_or(|port| port.state == AccessState::Unavailable)
        })
    }

    fn is_unstored(&self) -> bool {
        self.is_stored && self.version == 0 && self.reservations != Reservations::default()
    }

    /// Whether the device's record differs from the reservations in force.
    pub(crate) fn needs_repair(&self, view: &View) -> bool {
        self.is_stored && (self.is_unstored() || self.is_classic_abandoned(view))
    }

    /// Makes `next` the next version. Returns the record to store first, if there is one.
    pub(crate) fn propose(&mut self, next: Reservations, view: &View) -> Option<Bytes> {
        if next == self.reservations && !self.is_unstored() {
            return None;
        }
        if self.is_stored {
            return Some(record::encode(&next));
        }
        self.install(next, self.version + 1, view);
        None
    }

    /// The sessions of these registrants.
    pub(super) fn sessions_of(&self, registrants: &[Nexus], view: &View) -> BTreeSet<SessionId> {
        let members = self.members.iter().filter(|(_, member)| {
            let nexus = view.nexus(&member.port);
            registrants.iter().any(|it| it.covers(&nexus))
        });
        members.map(|(id, _)| *id).collect()
    }

    /// The initiator ports of the host called `name` that have a session.
    pub(crate) fn ports_of(&self, name: &str) -> impl Iterator<Item = &InitiatorPort> {
        let ports = self.members.values().map(|member| &member.port);
        ports.filter(move |port| port.name == name)
    }
}
