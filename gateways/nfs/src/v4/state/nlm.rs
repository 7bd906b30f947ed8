//! The locks of NFSv3 among the state of a share. docs/protocol/nfs.md has their records' format.
//!
//! Invariants: each lock is in a record before its client hears of it, and no other is granted while
//! a change of one is not stored. So no two stored locks conflict.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use bytes::Bytes;
use hedgerow_env::Instant;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_namespace::files::{FileHandle, RECORDS_MAX, RequestId, ShareLock};

use super::{Denied, Refusal, ShareState, conflicting_claims, listing};
use crate::forward::decode_address;
use crate::v4::budget::Charge;
use crate::v4::ranges::{ByteLock, LockedRanges};
use crate::v4::records::Records;
use crate::v4::wire::{ClientId, Status};
use crate::xdr::{Decoder, Encoder, XdrError};

const KEY_PREFIX: &[u8] = b"nlm/";
/// Pairs of an owner and a file: half of a share's records.
const HOLDINGS_MAX: usize = RECORDS_MAX / 2;
/// The ranges of one such pair, which fit a record.
const RANGES_MAX: usize = 80;

/// A process of a client.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct NlmOwner {
    pub(crate) address: IpAddr,
    /// `caller_name`.
    pub(crate) name: Bytes,
    /// Linux numbers its lock owners for each server that it mounts from.
    pub(crate) gateway: u64,
    /// `svid`.
    pub(crate) process: u32,
}

impl NlmOwner {
    /// The longest host name.
    pub(crate) const NAME_BYTES_MAX: usize = 255;

    fn is_on_host_of(&self, other: &Self) -> bool {
        (self.address, &self.name) == (other.address, &other.name)
    }
}

/// A client's host when it took a lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct NlmHost {
    /// The state of its status monitor.
    pub(crate) state: u32,
    /// The monitor at its address had that state.
    pub(crate) is_monitored: bool,
    /// Its export allowed writes.
    pub(crate) could_write: bool,
    /// It has since mounted through another gateway, while the lock's own did not serve it.
    pub(crate) has_remounted: bool,
}

/// What a call names.
pub(crate) type NlmLock<'a> = (FileHandle, &'a NlmOwner, ByteLock);

type Holding = (NlmHost, LockedRanges);

/// What a holding takes here and in its records.
fn bytes_of(owner: &NlmOwner, ranges: &LockedRanges) -> usize {
    1024 + 4 * owner.name.len() + 96 * ranges.len()
}

pub(super) struct NlmLocks {
    /// Only a new lock is refused for lack of memory.
    charge: Charge,
    files: BTreeMap<FileHandle, BTreeMap<NlmOwner, Holding>>,
    /// The addresses whose locks were in somebody's way since their hosts were last checked.
    contended: std::cell::RefCell<BTreeSet<IpAddr>>,
}

fn encode_name(file: FileHandle, owner: &NlmOwner) -> Encoder {
    let mut output = Encoder::new();
    output.fixed(&file.to_bytes());
    output.opaque(owner.address.to_string().as_bytes());
    output.opaque(&owner.name);
    output.u64(owner.gateway).u32(owner.process);
    output
}

fn key_of(file: FileHandle, owner: &NlmOwner) -> Bytes {
    let hash = RequestId::of(&[&encode_name(file, owner).into_bytes()]);
    [KEY_PREFIX, &hash.0].concat().into()
}

fn encode(file: FileHandle, owner: &NlmOwner, (host, ranges): &Holding) -> Bytes {
    let mut output = encode_name(file, owner);
    output.u32(host.state).bool(host.is_monitored);
    output.bool(host.could_write).count(ranges.len());
    for lock in ranges.iter() {
        output.u64(lock.first).u64(lock.last).bool(lock.is_write);
    }
    if host.has_remounted {
        output.bool(true);
    }
    output.into_bytes()
}

fn decode(input: &mut Decoder) -> Result<(FileHandle, NlmOwner, Holding), XdrError> {
    let file = FileHandle::from_bytes(&input.fixed::<{ FileHandle::BYTES }>()?);
    let owner = NlmOwner {
        address: decode_address(input)?,
        name: input.opaque(NlmOwner::NAME_BYTES_MAX)?,
        gateway: input.u64()?,
        process: input.u32()?,
    };
    let mut host = NlmHost {
        state: input.u32()?,
        is_monitored: input.bool()?,
        could_write: input.bool()?,
        has_remounted: false,
    };
    let mut ranges = LockedRanges::default();
    for _ in 0..input.count(RANGES_MAX)? {
        ranges = ranges.with(ByteLock {
            first: input.u64()?,
            last: input.u64()?,
            is_write: input.bool()?,
        });
    }
    host.has_remounted = input.bool().unwrap_or(false);
    Ok((file.ok_or(XdrError::Undefined)?, owner, (host, ranges)))
}

impl NlmLocks {
    pub(super) fn new(records: &Records, charge: Charge) -> Self {
        let mut locks = Self {
            charge,
            files: BTreeMap::new(),
            contended: std::cell::RefCell::default(),
        };
        for (_, value) in records.stored(KEY_PREFIX) {
            if let Ok((file, owner, holding)) = decode(&mut Decoder::new(value.clone())) {
                locks.charge.exchange(0, bytes_of(&owner, &holding.1));
                locks.files.entry(file).or_default().insert(owner, holding);
            }
        }
        locks
    }

    fn all(&self) -> impl Iterator<Item = (FileHandle, &NlmOwner, NlmHost)> {
        self.files.iter().flat_map(|(file, owners)| {
            (owners.iter()).map(|(owner, (host, _))| (*file, owner, *host))
        })
    }

    pub(super) fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.all().map(|(_, owner, _)| owner.address)
    }

    pub(super) fn described(&self) -> impl Iterator<Item = ShareLock> {
        let holdings = self.files.iter().flat_map(|(file, owners)| {
            (owners.iter()).map(|(owner, (_, ranges))| (file.inode, owner, ranges))
        });
        holdings.flat_map(|(inode, owner, ranges)| {
            ranges.iter().map(move |lock| {
                let mut described = listing::describe(inode, owner.gateway, *lock);
                described.address = Some(owner.address.to_string());
                described.host_name = Some(String::from_utf8_lossy(&owner.name).into_owned());
                described.nfs_version = 3;
                described
            })
        })
    }

    /// The first lock that keeps `own`, or with `None` a client of NFSv4, from getting `wanted`.
    pub(super) fn conflict(
        &self,
        file: FileHandle,
        own: Option<&NlmOwner>,
        wanted: ByteLock,
    ) -> Option<Denied> {
        let mut others = (self.files.get(&file)?.iter()).filter(|(owner, _)| Some(*owner) != own);
        let (owner, lock) = others.find_map(|(owner, it)| Some((owner, it.1.conflict(wanted)?)))?;
        self.contended.borrow_mut().insert(owner.address);
        Some(Denied {
            lock,
            client: ClientId(0),
            owner: owner.name.clone(),
            process: owner.process,
        })
    }

    fn get(&self, file: FileHandle, owner: &NlmOwner) -> Option<&Holding> {
        self.files.get(&file)?.get(owner)
    }

    fn set(&mut self, records: &mut Records, file: FileHandle, owner: &NlmOwner, new: Holding) {
        let is_held = new.1.len() > 0;
        let value = is_held.then(|| encode(file, owner, &new));
        let value = value.filter(|_| !active(Mutant::NlmLockNotStored));
        records.set(key_of(file, owner), value, true);
        let owners = self.files.entry(file).or_default();
        let after = usize::from(is_held) * bytes_of(owner, &new.1);
        let former = match is_held {
            true => owners.insert(owner.clone(), new),
            false => owners.remove(owner),
        };
        let before = former.map_or(0, |(_, ranges)| bytes_of(owner, &ranges));
        self.charge.exchange(before, after);
        if owners.is_empty() {
            self.files.remove(&file);
        }
    }
}

impl ShareState {
    /// TEST: the lock that keeps the owner from getting this one.
    pub(in crate::v4) fn nlm_test(
        &self,
        (file, owner, wanted): NlmLock<'_>,
        now: Instant,
    ) -> Result<Option<Denied>, Refusal> {
        if self.is_retired {
            return Err(Status::DELAY.into());
        }
        self.check_lock_grace(file, wanted)?;
        match self.nlm.conflict(file, Some(owner), wanted) {
            Some(denied) => Ok(Some(denied)),
            None => self.conflicting_lock((file, now), wanted, |_| false),
        }
    }

    /// LOCK. The caller then stores the records.
    pub(in crate::v4) fn nlm_lock(
        &mut self,
        lock @ (file, owner, wanted): NlmLock<'_>,
        host: NlmHost,
        now: Instant,
    ) -> Result<Option<Denied>, Refusal> {
        self.nlm_release(|other, its| other.is_on_host_of(owner) && its.state < host.state);
        if let Some(denied) = self.nlm_test(lock, now)? {
            return Ok(Some(denied));
        }
        (self.grace).forfeit(&mut self.records, file, conflicting_claims(wanted));
        if !self.records.allow_grant(|| None) {
            return Err(Refusal::Unsaved);
        }
        let ranges = match self.nlm.get(file, owner) {
            Some((_, ranges)) => ranges.with(wanted),
            None if self.nlm.all().count() < HOLDINGS_MAX => LockedRanges::default().with(wanted),
            None => return Err(Status::NOSPC.into()),
        };
        let held = self
            .nlm
            .get(file, owner)
            .map_or(0, |(_, it)| bytes_of(owner, it));
        let added = bytes_of(owner, &ranges).saturating_sub(held);
        let has_memory = added == 0 || self.nlm.charge.has_room_for(added);
        if ranges.len() > RANGES_MAX
            || !has_memory
            || !self.records.has_room_for(&key_of(file, owner))
        {
            return Err(Status::NOSPC.into());
        }
        (self.nlm).set(&mut self.records, file, owner, (host, ranges));
        Ok(None)
    }

    /// UNLOCK. The caller then stores the records.
    pub(in crate::v4) fn nlm_unlock(
        &mut self,
        (file, owner, range): NlmLock<'_>,
    ) -> Result<(), Refusal> {
        if let Some((host, ranges)) = self.nlm.get(file, owner) {
            let rest = (*host, ranges.without(range));
            if rest.1.len() > RANGES_MAX {
                return Err(Status::NOSPC.into());
            }
            self.nlm.set(&mut self.records, file, owner, rest);
        }
        Ok(())
    }

    /// Whether the owner holds a part of this lock's range, and whether it holds just this lock there.
    pub(in crate::v4) fn nlm_held(&self, (file, owner, lock): NlmLock<'_>) -> (bool, bool) {
        let any = ByteLock {
            is_write: true,
            ..lock
        };
        let held = |(_, it): &Holding| (it.conflict(any).is_some(), it.with(lock) == *it);
        self.nlm.get(file, owner).map(held).unwrap_or_default()
    }

    /// The other gateways through which the owner's host has locks in the file.
    pub(in crate::v4) fn nlm_other_gateways(&self, (file, owner, _): NlmLock<'_>) -> BTreeSet<u64> {
        let owners = self
            .nlm
            .files
            .get(&file)
            .into_iter()
            .flat_map(BTreeMap::keys);
        let own = owners.filter(|other| other.is_on_host_of(owner));
        let gateways = own.map(|other| other.gateway);
        gateways.filter(|it| *it != owner.gateway).collect()
    }

    /// The gateways through which `address` has locks.
    pub(in crate::v4) fn nlm_gateways_of(&self, address: IpAddr) -> BTreeSet<u64> {
        let own = self
            .nlm
            .all()
            .filter(|(_, owner, _)| owner.address == address);
        own.map(|(_, owner, _)| owner.gateway).collect()
    }

    /// Notes whether `address` has replaced its mount through `gateway` with another.
    pub(in crate::v4) fn nlm_mark(&mut self, address: IpAddr, gateway: u64, has_remounted: bool) {
        for (file, owners) in &mut self.nlm.files {
            let is_left = |owner: &NlmOwner| (owner.address, owner.gateway) == (address, gateway);
            for (owner, holding) in owners.iter_mut().filter(|(owner, _)| is_left(owner)) {
                if std::mem::replace(&mut holding.0.has_remounted, has_remounted) != has_remounted {
                    let value = Some(encode(*file, owner, holding));
                    self.records.set(key_of(*file, owner), value, false);
                }
            }
        }
    }

    /// Releases the locks in the way that the owner's host has left at a mount through `gateway`.
    /// Returns whether there were any.
    pub(in crate::v4) fn nlm_release_left(
        &mut self,
        (file, owner, wanted): NlmLock<'_>,
        gateway: u64,
    ) -> bool {
        let holdings = self.nlm.files.get(&file).into_iter().flatten();
        let left = holdings.filter(|(other, (host, ranges))| {
            host.has_remounted
                && other.is_on_host_of(owner)
                && other.gateway == gateway
                && ranges.conflict(wanted).is_some()
        });
        let left = Vec::from_iter(left.map(|(other, (host, _))| (other.clone(), *host)));
        for (other, host) in &left {
            let nothing = (*host, LockedRanges::default());
            self.nlm.set(&mut self.records, file, other, nothing);
        }
        !left.is_empty()
    }

    /// The owner's gateway has replaced `former`: the host's mount and its locks are the same.
    pub(in crate::v4) fn nlm_inherit(&mut self, owner: &NlmOwner, former: u64) {
        let all = self.nlm.all();
        let own = all.filter(|(_, it, _)| it.is_on_host_of(owner) && it.gateway == former);
        for (file, old, host) in
            Vec::from_iter(own.map(|(file, it, host)| (file, it.clone(), host)))
        {
            let new = NlmOwner {
                gateway: owner.gateway,
                ..old.clone()
            };
            let holdings = [&old, &new]
                .into_iter()
                .filter_map(|it| self.nlm.get(file, it));
            let locks = holdings.flat_map(|(_, ranges)| ranges.iter());
            let ranges = locks.fold(LockedRanges::default(), |all, lock| all.with(*lock));
            if ranges.len() <= RANGES_MAX {
                let nothing = (host, LockedRanges::default());
                self.nlm.set(&mut self.records, file, &new, (host, ranges));
                self.nlm.set(&mut self.records, file, &old, nothing);
            }
        }
    }

    pub(in crate::v4) fn has_nlm_locks(&self) -> bool {
        !self.nlm.files.is_empty()
    }

    /// The monitored addresses with locks: all, or those that were in the way since the last call.
    pub(in crate::v4) fn nlm_monitored(&mut self, wants_all: bool) -> BTreeSet<IpAddr> {
        let contended = self.nlm.contended.take();
        let monitored = self.nlm.all().filter(|(.., host)| host.is_monitored);
        let addresses = monitored.map(|(_, owner, _)| owner.address);
        (addresses.filter(|address| wants_all || contended.contains(address))).collect()
    }

    /// Releases the locks that are void. Returns their addresses.
    pub(in crate::v4) fn nlm_release(
        &mut self,
        is_void: impl Fn(&NlmOwner, NlmHost) -> bool,
    ) -> BTreeSet<IpAddr> {
        let void = self
            .nlm
            .all()
            .filter(|(_, owner, host)| is_void(owner, *host));
        let void: Vec<_> = (void.map(|(file, owner, host)| (file, owner.clone(), host))).collect();
        for (file, owner, host) in &void {
            let nothing = (*host, LockedRanges::default());
            self.nlm.set(&mut self.records, *file, owner, nothing);
        }
        void.into_iter().map(|(_, it, _)| it.address).collect()
    }
}
