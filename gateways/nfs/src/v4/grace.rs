//! [`Grace`]: who may reclaim what in one share, now and after a restart (RFC 8881 8.4.2, 8.4.3).
//!
//! A client's record has its *claims*: the files in which it may hold a lock or deny others. A grace
//! period holds back only what could conflict with those. After it an absent client's record is
//! *dormant*: it holds nothing back, and loses a claim when another client locks that file.
//! docs/protocol/nfs4.md has the format.
//! Invariant: a client's record has a claim before the client gets that state, and loses it before
//! another client gets state that the first could still believe to hold.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::Instant;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_namespace::files::FileHandle;

use super::lease::Lease;
use super::records::Records;
use super::wire::{ClientId, ClientOwner};

/// A lease for an idle client to notice the restart, and half of one to reclaim.
pub(super) const GRACE_PERIOD: Duration = Duration::from_secs(90);
/// A claim outlasts its state by this, so that not every lock writes a record.
pub(super) const CLAIM_LINGER: Duration = Duration::from_secs(2);
/// A record with more files claims the whole share.
pub(super) const CLAIMED_FILES_MAX: usize = 200;
/// Of one share. Each open and each lock looks at all of them.
const DORMANT_MAX: usize = 256;
const KEY_PREFIX: &[u8] = b"nfs4/";

/// The kinds of claims, as bits.
pub(super) const READ_LOCK: u8 = 1;
pub(super) const WRITE_LOCK: u8 = 2;
pub(super) const DENIAL: u8 = 4;
const EVERYTHING: u8 = READ_LOCK | WRITE_LOCK | DENIAL;
/// Marks a dormant record, among the kinds of every file. A release that ignores it awaits the client.
const DORMANT: u8 = 0x80;

/// A number of a file, and one kind.
pub(super) type Claim = (u64, u8);

/// Two files with the same number only hold more back.
pub(super) fn number_of(file: FileHandle) -> u64 {
    file.inode ^ file.view.rotate_left(32)
}

/// Whose a record is. A host that mounts through two gateways is two clients with one name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Claimant {
    owner: ClientOwner,
    /// 0 in a record of the first format, which stands for every gateway.
    gateway: u64,
}

impl Claimant {
    fn key(self) -> Bytes {
        let gateway = self.gateway.to_be_bytes();
        let gateway = if self.gateway == 0 { &[][..] } else { &gateway };
        [KEY_PREFIX, &self.owner.0, gateway].concat().into()
    }

    fn decode(key: &[u8]) -> Option<Self> {
        let (owner, rest) = key.split_first_chunk()?;
        Some(Self {
            owner: ClientOwner(*owner),
            gateway: rest.try_into().map_or(0, u64::from_be_bytes),
        })
    }
}

#[derive(Debug, Clone, Default)]
struct Claims {
    everywhere: u8,
    files: BTreeMap<u64, u8>,
}

impl Claims {
    /// The kinds that are claimed in a file, or with `None` in one that is yet to be made.
    fn kinds(&self, file: Option<u64>) -> u8 {
        self.everywhere | file.and_then(|file| self.files.get(&file)).unwrap_or(&0)
    }

    fn add(&mut self, claims: impl IntoIterator<Item = Claim>) {
        for (file, kind) in claims {
            *self.files.entry(file).or_default() |= kind;
        }
    }

    /// Drops `kinds` in a file, or with `None` in all. Returns whether any was claimed.
    fn remove(&mut self, file: Option<u64>, kinds: u8) -> bool {
        if self.files.len() > CLAIMED_FILES_MAX {
            // As it is stored. One file less would not change the record.
            let files = std::mem::take(&mut self.files).into_values();
            self.everywhere = files.fold(self.everywhere, |all, one| all | one);
        }
        if file.is_some() && self.kinds(file) & kinds == 0 {
            return false;
        }
        self.everywhere &= !kinds;
        self.files.retain(|number, claimed| {
            if file.is_none_or(|file| file == *number) {
                *claimed &= !kinds;
            }
            *claimed != 0
        });
        true
    }

    fn encode(&self) -> Bytes {
        if self.files.len() > CLAIMED_FILES_MAX {
            let kinds = (self.files.values()).fold(self.everywhere, |all, one| all | one);
            return vec![2, kinds].into();
        }
        let mut value = vec![2, self.everywhere];
        for (file, kinds) in &self.files {
            value.extend(file.to_be_bytes().into_iter().chain([*kinds]));
        }
        value.into()
    }

    fn decode(value: &[u8]) -> Self {
        let mut claims = Self {
            everywhere: EVERYTHING,
            ..Self::default()
        };
        if let [2, everywhere, files @ ..] = value
            && let (files, []) = files.as_chunks::<9>()
        {
            claims.everywhere = *everywhere;
            claims
                .add((files.iter()).map(|[file @ .., kinds]| (u64::from_be_bytes(*file), *kinds)));
        }
        claims
    }
}

/// The record of a client that has yet to reclaim.
#[derive(Debug, Default)]
struct Absent {
    claims: Claims,
    /// The end of its grace period. `None` once it is dormant.
    until: Option<Instant>,
}

impl Absent {
    /// A client that has moved to another gateway leaves a dormant record without claims.
    fn is_expected(&self) -> bool {
        self.until.is_some() || self.claims.everywhere != 0 || !self.claims.files.is_empty()
    }
}

/// What becomes of the claims of a client id that ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Departure {
    /// The client is shown a restart, and gets a grace period.
    Awaited,
    /// It has fallen silent. Its record becomes dormant.
    Silent,
    /// It has no locks any more.
    Final,
}

/// A client id that has a record.
#[derive(Debug)]
struct Present {
    claimant: Claimant,
    /// Each with when it was last needed.
    claims: BTreeMap<Claim, Instant>,
    /// It reclaims under the record of another gateway, as behind a load balancer.
    has_moved: bool,
    has_reclaimed: bool,
    /// It has lost claims before it finished reclaiming. Its own are not stored until then, since a
    /// record of many files claims all.
    is_late: bool,
}

/// The grace period and the client records of one share.
#[derive(Debug)]
pub(super) struct Grace {
    /// Who may reclaim what. The grace period lasts while any of them is not dormant.
    absent: BTreeMap<Claimant, Absent>,
    present: BTreeMap<ClientId, Present>,
}

impl Grace {
    /// Begins with the records that an earlier holder left.
    pub(super) fn new(records: &Records, now: Instant) -> Self {
        let absent = records
            .stored(KEY_PREFIX)
            .into_iter()
            .filter_map(|(key, value)| {
                let mut claims = Claims::decode(value);
                let until = (claims.everywhere & DORMANT == 0).then(|| now + GRACE_PERIOD);
                claims.everywhere &= EVERYTHING;
                Some((Claimant::decode(key)?, Absent { claims, until }))
            });
        Self {
            absent: absent.collect(),
            present: BTreeMap::new(),
        }
    }

    fn claimant(lease: &Lease) -> Claimant {
        Claimant {
            owner: lease.owner,
            gateway: lease.gateway,
        }
    }

    /// The key of the client's record.
    pub(super) fn key(lease: &Lease) -> Bytes {
        Self::claimant(lease).key()
    }

    pub(super) fn is_active(&self) -> bool {
        self.absent.values().any(|absent| absent.until.is_some())
    }

    /// Whether one of `kinds` may yet be reclaimed in `file`, or with `None` in any file.
    pub(super) fn holds_back(&self, file: Option<FileHandle>, kinds: u8) -> bool {
        let mut awaited = self.absent.values().filter(|it| it.until.is_some());
        awaited.any(|it| it.claims.kinds(file.map(number_of)) & kinds != 0)
            && !active(Mutant::GraceIgnoresClaims)
    }

    /// Takes `kinds` in `file` from the dormant records, since a conflicting lock is to be granted.
    pub(super) fn forfeit(&mut self, records: &mut Records, file: FileHandle, kinds: u8) {
        let mut changed = Vec::new();
        for (claimant, absent) in &mut self.absent {
            let is_forfeit = absent.until.is_none() && !active(Mutant::DormantClaimKept);
            if is_forfeit && absent.claims.remove(Some(number_of(file)), kinds) {
                changed.push(*claimant);
            }
        }
        for claimant in changed {
            self.note_late(claimant);
            self.store(records, claimant, true);
        }
    }

    /// Each claim of a lock by an absent client: its gateway, the file or `None` for all, the
    /// kinds, and whether it holds others back.
    pub(super) fn claimed_locks(&self) -> impl Iterator<Item = (u64, Option<u64>, u8, bool)> {
        let all = self.absent.iter().flat_map(|(claimant, absent)| {
            let files = absent.claims.files.iter();
            let files = files.map(|(file, kinds)| (Some(*file), *kinds));
            (files.chain([(None, absent.claims.everywhere)]))
                .map(|(file, kinds)| (claimant.gateway, file, kinds, absent.until.is_some()))
        });
        all.filter(|(_, _, kinds, _)| kinds & (READ_LOCK | WRITE_LOCK) != 0)
    }

    fn absent_of(&self, owner: ClientOwner) -> impl Iterator<Item = (Claimant, &Absent)> {
        let [first, last] = [0, u64::MAX].map(|gateway| Claimant { owner, gateway });
        let all = self.absent.range(first..=last);
        all.map(|(claimant, absent)| (*claimant, absent))
    }

    /// Whether the client has a record at its own gateway, or its host is awaited at any.
    pub(super) fn expects(&self, lease: &Lease) -> bool {
        let own = Self::claimant(lease);
        (self.absent_of(lease.owner))
            .any(|(claimant, it)| claimant == own && it.is_expected() || it.until.is_some())
    }

    /// Whether `owner` may reclaim an open, or else what needs `claim`.
    pub(super) fn awaits(&self, owner: ClientOwner, claim: Option<Claim>) -> bool {
        let has =
            |claims: &Claims| claim.is_none_or(|(file, it)| claims.kinds(Some(file)) & it != 0);
        self.absent_of(owner).any(|(_, absent)| has(&absent.claims))
    }

    /// Gives the client a record, with `claim`.
    pub(super) fn record(
        &mut self,
        records: &mut Records,
        lease: &Lease,
        claim: Option<Claim>,
        now: Instant,
    ) {
        let (claimant, is_new) = (
            Self::claimant(lease),
            !self.present.contains_key(&lease.client),
        );
        let has_reclaimed = lease.has_reclaimed();
        let has_moved =
            !has_reclaimed && !self.absent.get(&claimant).is_some_and(Absent::is_expected);
        let present = self.present.entry(lease.client).or_insert(Present {
            claimant,
            claims: BTreeMap::new(),
            has_moved,
            has_reclaimed,
            is_late: false,
        });
        let is_wider = claim.is_some_and(|claim| present.claims.insert(claim, now).is_none());
        if is_new || is_wider {
            self.store(records, claimant, false);
        }
    }

    /// Stops waiting for a client that has sent RECLAIM_COMPLETE.
    pub(super) fn complete(&mut self, records: &mut Records, lease: &Lease) {
        let (own, mut taken_over) = (Self::claimant(lease), Vec::new());
        if let Some(present) = self.present.get_mut(&lease.client) {
            if std::mem::replace(&mut present.has_reclaimed, true) {
                return;
            }
            taken_over.extend(present.claims.keys().filter(|_| present.has_moved));
            if std::mem::take(&mut present.is_late) {
                self.store(records, own, false);
            }
        }
        let all = self.absent_of(lease.owner).map(|(claimant, _)| claimant);
        for claimant in Vec::from_iter(all) {
            if claimant == own || claimant.gateway == 0 {
                self.absent.remove(&claimant);
            } else if let Some(Absent { claims, .. }) = self.absent.get_mut(&claimant) {
                // The rest may be another mount's to reclaim.
                (claims.files).retain(|file, _| taken_over.iter().all(|(it, _)| it != file));
            }
            self.store(records, claimant, true);
        }
    }

    /// The client id has no state any more.
    pub(super) fn leave(
        &mut self,
        records: &mut Records,
        client: ClientId,
        departure: Departure,
        now: Instant,
    ) {
        let Some(present) = self.present.remove(&client) else {
            return;
        };
        let (claimant, claims) = (present.claimant, present.claims.into_keys());
        match departure {
            Departure::Awaited if !present.is_late => {
                let absent = self.absent.entry(claimant).or_default();
                absent.claims.add(claims);
                absent.until = Some(now + GRACE_PERIOD);
            }
            Departure::Silent if claimant.gateway != 0 => {
                let absent = self.absent.entry(claimant).or_default();
                absent
                    .claims
                    .add(claims.filter(|(_, kind)| *kind != DENIAL));
            }
            _ => {}
        }
        self.store(records, claimant, true);
    }

    /// Drops the claims that have had no state for a while. `held` tells those of a client's state.
    pub(super) fn narrow(
        &mut self,
        records: &mut Records,
        held: impl Fn(ClientId) -> BTreeSet<Claim>,
        now: Instant,
    ) {
        let mut narrowed = Vec::new();
        for (client, present) in &mut self.present {
            let is_old = |needed: &Instant| now.since(*needed) >= CLAIM_LINGER;
            if present.claims.values().any(is_old) {
                let (held, count) = (held(*client), present.claims.len());
                present.claims.extend(held.into_iter().map(|it| (it, now)));
                present.claims.retain(|_, needed| !is_old(needed));
                narrowed.extend((present.claims.len() != count).then_some(present.claimant));
            }
        }
        for claimant in narrowed {
            self.store(records, claimant, false);
        }
    }

    /// Stops waiting for those whose time is over. Returns how many they are.
    pub(super) fn sweep(&mut self, records: &mut Records, now: Instant) -> usize {
        let mut late = Vec::new();
        for (claimant, absent) in &mut self.absent {
            if absent.until.take_if(|until| *until <= now).is_some() {
                // Opens are not recorded, so nothing could take a denial away later.
                absent.claims.remove(None, DENIAL);
                late.push(*claimant);
            }
        }
        for claimant in &late {
            if claimant.gateway == 0 {
                self.absent.remove(claimant);
                self.note_late(*claimant);
            }
            self.store(records, *claimant, true);
        }
        self.drop_excess(records);
        late.len()
    }

    fn note_late(&mut self, claimant: Claimant) {
        for present in self.present.values_mut() {
            present.is_late |= present.claimant == claimant && !present.has_reclaimed;
        }
    }

    /// Keeps the dormant records that claim the most.
    fn drop_excess(&mut self, records: &mut Records) {
        let dormant = self.absent.iter().filter(|(_, it)| it.until.is_none());
        let weighed = |(claimant, it): (&Claimant, &Absent)| {
            (it.claims.everywhere, it.claims.files.len(), *claimant)
        };
        let mut dormant = Vec::from_iter(dormant.map(weighed));
        dormant.sort();
        for (.., claimant) in dormant.into_iter().rev().skip(DORMANT_MAX) {
            self.absent.remove(&claimant);
            self.store(records, claimant, true);
        }
    }

    fn store(&self, records: &mut Records, claimant: Claimant, is_urgent: bool) {
        let absent = self.absent.get(&claimant);
        let mut all = absent.map(|absent| absent.claims.clone());
        let mut is_dormant = absent.is_some_and(|absent| absent.until.is_none());
        for present in self.present.values() {
            if present.claimant == claimant && !present.is_late {
                (all.get_or_insert_default()).add(present.claims.keys().copied());
                is_dormant = false;
            }
        }
        if let Some(claims) = all.as_mut().filter(|_| is_dormant) {
            claims.everywhere |= DORMANT;
        }
        let value = all.map(|claims| match claimant.gateway {
            0 => Bytes::from_static(&[1]),
            _ => claims.encode(),
        });
        records.set(claimant.key(), value, is_urgent);
    }
}
