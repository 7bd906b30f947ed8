//! [`Grace`]: who may reclaim what in one share, now and after a restart (RFC 8881 8.4.2, 8.4.3).
//!
//! A client's record has its *claims*: the files in which it may hold a lock or deny others. A grace
//! period holds back only what could conflict with those. docs/protocol/nfs4.md has the format.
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
const KEY_PREFIX: &[u8] = b"nfs4/";

/// The kinds of claims, as bits.
pub(super) const READ_LOCK: u8 = 1;
pub(super) const WRITE_LOCK: u8 = 2;
pub(super) const DENIAL: u8 = 4;
const EVERYTHING: u8 = READ_LOCK | WRITE_LOCK | DENIAL;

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

/// A client id that has a record.
#[derive(Debug)]
struct Present {
    claimant: Claimant,
    /// Each with when it was last needed.
    claims: BTreeMap<Claim, Instant>,
    /// It reclaims under the record of another gateway, as behind a load balancer.
    has_moved: bool,
    has_reclaimed: bool,
    /// It has not finished reclaiming in time, and must not come back for the rest after a restart.
    is_late: bool,
}

/// The grace period and the client records of one share.
#[derive(Debug)]
pub(super) struct Grace {
    /// Whether records have claims. Without, each claims everything.
    has_claims: bool,
    /// Who may reclaim what, and until when. The grace period lasts while there is anybody.
    awaited: BTreeMap<Claimant, (Claims, Instant)>,
    present: BTreeMap<ClientId, Present>,
}

impl Grace {
    /// Begins with the records that an earlier holder left.
    pub(super) fn new(records: &Records, has_claims: bool, now: Instant) -> Self {
        let awaited = records
            .stored(KEY_PREFIX)
            .into_iter()
            .filter_map(|(key, value)| {
                let awaited = (Claims::decode(value), now + GRACE_PERIOD);
                Some((Claimant::decode(key)?, awaited))
            });
        Self {
            has_claims,
            awaited: awaited.collect(),
            present: BTreeMap::new(),
        }
    }

    fn claimant(&self, lease: &Lease) -> Claimant {
        Claimant {
            owner: lease.owner,
            gateway: if self.has_claims { lease.gateway } else { 0 },
        }
    }

    /// The key of the client's record.
    pub(super) fn key(&self, lease: &Lease) -> Bytes {
        self.claimant(lease).key()
    }

    pub(super) fn is_active(&self) -> bool {
        !self.awaited.is_empty()
    }

    /// Whether one of `kinds` may yet be reclaimed in `file`, or with `None` in any file.
    pub(super) fn holds_back(&self, file: Option<FileHandle>, kinds: u8) -> bool {
        let claims = |(claims, _): &(Claims, _)| claims.kinds(file.map(number_of)) & kinds != 0;
        self.awaited.values().any(claims) && !active(Mutant::GraceIgnoresClaims)
    }

    fn awaited_of(&self, owner: ClientOwner) -> impl Iterator<Item = (Claimant, &Claims)> {
        let [first, last] = [0, u64::MAX].map(|gateway| Claimant { owner, gateway });
        let all = self.awaited.range(first..=last);
        all.map(|(claimant, (claims, _))| (*claimant, claims))
    }

    /// Whether `owner` may reclaim an open, or else what needs `claim`.
    pub(super) fn awaits(&self, owner: ClientOwner, claim: Option<Claim>) -> bool {
        let has =
            |claims: &Claims| claim.is_none_or(|(file, it)| claims.kinds(Some(file)) & it != 0);
        self.awaited_of(owner).any(|(_, claims)| has(claims))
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
            self.claimant(lease),
            !self.present.contains_key(&lease.client),
        );
        let has_reclaimed = lease.has_reclaimed();
        let has_moved = !has_reclaimed && !self.awaited.contains_key(&claimant);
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
        let (own, mut taken_over) = (self.claimant(lease), Vec::new());
        if let Some(present) = self.present.get_mut(&lease.client) {
            if std::mem::replace(&mut present.has_reclaimed, true) {
                return;
            }
            taken_over.extend(present.claims.keys().filter(|_| present.has_moved));
            if std::mem::take(&mut present.is_late) {
                self.store(records, own, false);
            }
        }
        let all = self.awaited_of(lease.owner).map(|(claimant, _)| claimant);
        for claimant in Vec::from_iter(all) {
            if claimant == own || claimant.gateway == 0 {
                self.awaited.remove(&claimant);
            } else if let Some((claims, _)) = self.awaited.get_mut(&claimant) {
                // The rest may be another mount's to reclaim.
                (claims.files).retain(|file, _| taken_over.iter().all(|(it, _)| it != file));
            }
            self.store(records, claimant, true);
        }
    }

    /// The client id has no state any more. If it `may_reclaim`, its claims are awaited.
    pub(super) fn leave(
        &mut self,
        records: &mut Records,
        client: ClientId,
        may_reclaim: bool,
        now: Instant,
    ) {
        let Some(present) = self.present.remove(&client) else {
            return;
        };
        if may_reclaim && !present.is_late {
            let (claims, end) = self.awaited.entry(present.claimant).or_default();
            claims.add(present.claims.into_keys());
            *end = now + GRACE_PERIOD;
        }
        self.store(records, present.claimant, true);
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
        let late = self.awaited.iter().filter(|(_, (_, end))| *end <= now);
        let late: Vec<_> = late.map(|(claimant, _)| *claimant).collect();
        for claimant in &late {
            self.awaited.remove(claimant);
            for present in self.present.values_mut() {
                present.is_late |= present.claimant == *claimant && !present.has_reclaimed;
            }
            self.store(records, *claimant, true);
        }
        late.len()
    }

    fn store(&self, records: &mut Records, claimant: Claimant, is_urgent: bool) {
        let mut all = self
            .awaited
            .get(&claimant)
            .map(|(claims, _)| claims.clone());
        for present in self.present.values() {
            if present.claimant == claimant && !present.is_late {
                (all.get_or_insert_default()).add(present.claims.keys().copied());
            }
        }
        let value = all.map(|claims| match claimant.gateway {
            0 => Bytes::from_static(&[1]),
            _ => claims.encode(),
        });
        records.set(claimant.key(), value, is_urgent);
    }
}
