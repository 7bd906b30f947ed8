//! [`ShareState`]: the opens, share reservations and byte-range locks of one attachment of a share.
//!
//! Invariants: no two states conflict. A lock's state ends with its open. Every state is charged to
//! its client's budget, and a stateid works only for its own client and file.
//! Does not: check permissions, or store anything (`attached.rs`). Locks are advisory.

mod listing;
mod nlm;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::Instant;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_namespace::files::{FileHandle, OpenFile};

use self::nlm::NlmLocks;
pub(crate) use self::nlm::{NlmHost, NlmLock, NlmOwner};
use super::budget::Charge;
use super::grace::{Claim, DENIAL, Departure, Grace, READ_LOCK, WRITE_LOCK, number_of};
use super::lease::Lease;
use super::ranges::{ByteLock, LockedRanges};
use super::records::Records;
use super::request::{Lock, Locker};
use super::wire::{ClientId, Outcome, SHARE_READ, SHARE_WRITE, Stateid, Status};

/// What a state takes in the maps, if it is the only one of its file.
const STATE_BYTES: usize = 512;
/// An open or a lock looks at all states of its file.
const FILE_STATES_MAX: usize = 16_384;
/// A lock or an unlock copies the ranges of its owner.
pub(super) const OWNER_RANGES_MAX: usize = 8192;
/// A client without state keeps its record this long, so that not every open writes one.
pub(super) const RECORD_LINGER: Duration = Duration::from_secs(15);

/// Why state is not granted.
#[derive(Debug)]
pub(super) enum Refusal {
    /// Answer with this.
    Status(Status),
    /// Store the records, and try again.
    Unsaved,
    /// Only these clients are in the way, and their leases have expired. Revoke them and try again.
    Expired(Vec<Arc<Lease>>),
}

impl From<Status> for Refusal {
    fn from(status: Status) -> Self {
        Self::Status(status)
    }
}

/// `LOCK4denied`.
#[derive(Debug)]
pub(super) struct Denied {
    pub(super) lock: ByteLock,
    pub(super) client: ClientId,
    pub(super) owner: Bytes,
    /// Of a lock of NFSv3; otherwise 0.
    pub(super) process: u32,
}

/// What an open may do, and what it denies to others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Reservation {
    pub(super) access: u32,
    pub(super) deny: u32,
}

/// The client that asks, the file, and the time.
#[derive(Debug, Clone, Copy)]
pub(super) struct Asking<'a> {
    pub(super) lease: &'a Arc<Lease>,
    pub(super) file: FileHandle,
    pub(super) now: Instant,
}

enum Kind {
    Open(Reservation),
    Lock { open: u64, ranges: LockedRanges },
}

struct State {
    lease: Arc<Lease>,
    owner: Bytes,
    seqid: u32,
    kind: Kind,
    charge: Charge,
}

impl State {
    /// A state that has no stateid yet.
    fn new(lease: &Arc<Lease>, owner: &[u8], kind: Kind) -> Option<Self> {
        Some(Self {
            charge: lease.budget.charge(STATE_BYTES + owner.len())?,
            lease: Arc::clone(lease),
            owner: Bytes::copy_from_slice(owner),
            seqid: 0,
            kind,
        })
    }

    fn is_of(&self, lease: &Lease, owner: &[u8]) -> bool {
        self.lease.client == lease.client && self.owner == owner
    }

    fn reservation(&self) -> Option<Reservation> {
        match self.kind {
            Kind::Open(reservation) => Some(reservation),
            Kind::Lock { .. } => None,
        }
    }

    /// Of a lock's state, the serial number of its open.
    fn parent(&self) -> Option<u64> {
        match self.kind {
            Kind::Open(_) => None,
            Kind::Lock { open, .. } => Some(open),
        }
    }

    /// The kinds of claims that it needs.
    fn claims(&self) -> Vec<u8> {
        match &self.kind {
            Kind::Open(reservation) => Vec::from_iter((reservation.deny != 0).then_some(DENIAL)),
            Kind::Lock { ranges, .. } => ranges.iter().map(|lock| claim_of(*lock)).collect(),
        }
    }

    fn change_ranges(&mut self, change: impl FnOnce(&LockedRanges) -> LockedRanges) -> Outcome {
        let Kind::Lock { ranges, .. } = &mut self.kind else {
            return Err(Status::BAD_STATEID);
        };
        let changed = change(ranges);
        let bytes = STATE_BYTES + self.owner.len() + changed.len() * size_of::<ByteLock>();
        if changed.len() > OWNER_RANGES_MAX || !self.charge.resize(bytes) {
            return Err(Status::DELAY);
        }
        *ranges = changed;
        Ok(())
    }
}

fn claim_of(lock: ByteLock) -> u8 {
    if lock.is_write { WRITE_LOCK } else { READ_LOCK }
}

/// The kinds of claims that could conflict with `lock`.
fn conflicting_claims(lock: ByteLock) -> u8 {
    WRITE_LOCK | if lock.is_write { READ_LOCK } else { 0 }
}

struct File {
    states: BTreeMap<u64, State>,
    _kept: Arc<OpenFile>,
}

/// A client that has state here, or had some a moment ago.
struct Holder {
    lease: Arc<Lease>,
    /// The file of each state, by serial number.
    states: BTreeMap<u64, FileHandle>,
    last_used: Instant,
}

/// The state of one share.
pub(super) struct ShareState {
    issuer: u32,
    last_serial: u64,
    files: BTreeMap<FileHandle, File>,
    holders: BTreeMap<ClientId, Holder>,
    is_retired: bool,
    nlm: NlmLocks,
    pub(super) grace: Grace,
    pub(super) records: Records,
}

impl ShareState {
    /// Begins with the records that an earlier holder left.
    pub(super) fn new(
        issuer: u32,
        records: Records,
        budget: &Arc<super::budget::Budget>,
        now: Instant,
    ) -> Self {
        Self {
            issuer,
            last_serial: 0,
            files: BTreeMap::new(),
            holders: BTreeMap::new(),
            is_retired: false,
            nlm: NlmLocks::new(&records, budget.open()),
            grace: Grace::new(&records, now),
            records,
        }
    }

    /// Whether the client may get state now. This gives it a record, with `claim`.
    pub(super) fn admit(
        &mut self,
        lease: &Arc<Lease>,
        is_reclaim: bool,
        claim: Option<Claim>,
        now: Instant,
    ) -> Result<(), Refusal> {
        if self.is_retired || lease.has_ended() {
            return Err(Status::DELAY.into());
        }
        self.note_reclaimed(lease);
        if is_reclaim && !lease.has_reclaimed() {
            self.supersede(lease, now);
        }
        let is_new = !self.holders.contains_key(&lease.client);
        let has_grace = || self.grace.is_active() || self.grace.awaits(lease.owner, None);
        let refusal = match is_reclaim {
            true if lease.has_reclaimed() || !has_grace() => Some(Status::NO_GRACE),
            true if !self.grace.awaits(lease.owner, claim) => Some(Status::RECLAIM_BAD),
            false if !lease.has_reclaimed() => Some(Status::GRACE),
            _ if is_new && !self.records.has_room_for(&Grace::key(lease)) => Some(Status::NOSPC),
            _ => None,
        };
        if let Some(status) = refusal {
            return Err(status.into());
        }
        let holder = self.holders.entry(lease.client).or_insert_with(|| Holder {
            lease: Arc::clone(lease),
            states: BTreeMap::new(),
            last_used: now,
        });
        holder.last_used = now;
        self.grace.record(&mut self.records, lease, claim, now);
        let is_saved = self.records.allow_grant(|| Some(Grace::key(lease)));
        is_saved.then_some(()).ok_or(Refusal::Unsaved)
    }

    /// A client that reclaims has lost its former client id with its gateway, while this node went
    /// on. What that id has here becomes the new one's to reclaim.
    fn supersede(&mut self, lease: &Lease, now: Instant) {
        if self.holders.contains_key(&lease.client) {
            return;
        }
        let all = self.holders.values().map(|holder| &holder.lease);
        let (own, others): (Vec<_>, Vec<_>) = (all.filter(|it| it.owner == lease.owner).cloned())
            .partition(|former| former.gateway == lease.gateway);
        let has_moved = own.is_empty() && !self.grace.expects(lease);
        for former in if has_moved { others } else { own } {
            former.end();
            self.drop_client(former.client, true, now);
        }
    }

    /// The same for a client that moves again within a grace period, which [`Self::supersede`] takes
    /// for a second mount. It is told by a lock of the same lock owner that it could not reclaim.
    fn supersede_lock(&mut self, asking: Asking<'_>, owner: &[u8], wanted: ByteLock) {
        let (lease, claim) = (asking.lease, (number_of(asking.file), claim_of(wanted)));
        let is_awaited = self.grace.awaits(lease.owner, Some(claim));
        let former = self.states(asking.file).find_map(|(_, state)| {
            let Kind::Lock { ranges, .. } = &state.kind else {
                return None;
            };
            let is_own = state.lease.owner == lease.owner && state.owner[..] == *owner;
            let is_in_the_way = !is_awaited || ranges.conflict(wanted).is_some();
            (is_own && state.lease.client != lease.client && is_in_the_way)
                .then(|| Arc::clone(&state.lease))
        });
        if let Some(former) = former {
            former.end();
            self.drop_client(former.client, true, asking.now);
        }
    }

    /// Fails while an open of `file`, or with `None` of any file, could conflict with a reclaim.
    pub(super) fn check_grace(&self, file: Option<FileHandle>, deny: u32) -> Result<(), Refusal> {
        match self.grace.holds_back(file, DENIAL) || (deny != 0 && self.grace.is_active()) {
            true => Err(Status::GRACE.into()),
            false => Ok(()),
        }
    }

    /// The same for a lock.
    pub(super) fn check_lock_grace(&self, file: FileHandle, lock: ByteLock) -> Result<(), Refusal> {
        match self.grace.holds_back(Some(file), conflicting_claims(lock)) {
            true => Err(Status::GRACE.into()),
            false => Ok(()),
        }
    }

    /// Fails with `conflict` if a reservation of the file conflicts with `wanted` (RFC 8881 9.7).
    pub(super) fn check_reservation(
        &self,
        asking: Asking<'_>,
        wanted: Reservation,
        conflict: Status,
    ) -> Result<(), Refusal> {
        let conflicts = |state: &State| {
            let held = state.reservation()?;
            ((held.deny & wanted.access) | (held.access & wanted.deny) != 0).then_some(())
        };
        self.conflict((asking.file, asking.now), conflicts)?
            .map_or(Ok(()), |()| Err(conflict.into()))
    }

    /// The first conflict with a client whose lease is valid.
    fn conflict<T>(
        &self,
        (file, now): (FileHandle, Instant),
        conflicts: impl Fn(&State) -> Option<T>,
    ) -> Result<Option<T>, Refusal> {
        let mut expired = Vec::new();
        for (_, state) in self.states(file) {
            let Some(conflict) = conflicts(state) else {
                continue;
            };
            if !state.lease.is_expired(now) {
                return Ok(Some(conflict));
            }
            expired.push(Arc::clone(&state.lease));
        }
        match expired.is_empty() {
            true => Ok(None),
            false => Err(Refusal::Expired(expired)),
        }
    }

    /// OPEN. If `owner` has the file open, this adds to its reservation.
    pub(super) fn open(
        &mut self,
        asking: Asking<'_>,
        owner: &[u8],
        wanted: Reservation,
        is_reclaim: bool,
        kept: &Arc<OpenFile>,
    ) -> Result<Stateid, Refusal> {
        let claim = (wanted.deny != 0).then(|| (number_of(asking.file), DENIAL));
        self.admit(asking.lease, is_reclaim, claim, asking.now)?;
        let conflict = if is_reclaim {
            Status::RECLAIM_CONFLICT
        } else {
            self.check_grace(Some(asking.file), wanted.deny)?;
            Status::SHARE_DENIED
        };
        self.check_reservation(asking, wanted, conflict)?;
        let existing = self.states(asking.file).find_map(|(serial, state)| {
            let held = state.reservation()?;
            state.is_of(asking.lease, owner).then_some((serial, held))
        });
        if let Some((serial, held)) = existing {
            self.state_mut(asking.file, serial).kind = Kind::Open(Reservation {
                access: held.access | wanted.access,
                deny: held.deny | wanted.deny,
            });
            return Ok(self.advance(asking.file, serial));
        }
        let state = State::new(asking.lease, owner, Kind::Open(wanted)).ok_or(Status::NOSPC)?;
        self.files.entry(asking.file).or_insert_with(|| File {
            states: BTreeMap::new(),
            _kept: Arc::clone(kept),
        });
        Ok(self.insert(asking.file, state).ok_or(Status::NOSPC)?)
    }

    /// OPEN_DOWNGRADE.
    pub(super) fn downgrade(
        &mut self,
        asking: Asking<'_>,
        id: Stateid,
        wanted: Reservation,
    ) -> Outcome<Stateid> {
        let held = self
            .find(asking, id)?
            .reservation()
            .ok_or(Status::BAD_STATEID)?;
        if (wanted.access & !held.access) | (wanted.deny & !held.deny) != 0 {
            return Err(Status::INVAL);
        }
        self.state_mut(asking.file, id.serial).kind = Kind::Open(wanted);
        Ok(self.advance(asking.file, id.serial))
    }

    /// CLOSE, which also releases the locks that were taken through the open.
    pub(super) fn close(&mut self, asking: Asking<'_>, id: Stateid) -> Outcome {
        self.find(asking, id)?
            .reservation()
            .ok_or(Status::BAD_STATEID)?;
        let locks = self
            .states(asking.file)
            .filter(|(_, state)| state.parent() == Some(id.serial));
        let serials: Vec<_> = locks.map(|(serial, _)| serial).chain([id.serial]).collect();
        for serial in serials {
            self.remove(asking.lease.client, serial, asking.now);
        }
        Ok(())
    }

    /// Checks the stateid of a read or a write. Returns whether an open covers that `access`.
    pub(super) fn check_io(
        &self,
        asking: Asking<'_>,
        id: Stateid,
        access: u32,
    ) -> Result<bool, Refusal> {
        if id == Stateid::ANONYMOUS || id == Stateid::READ_BYPASS {
            self.check_grace(Some(asking.file), 0)?;
            self.check_reservation(asking, Reservation { access, deny: 0 }, Status::LOCKED)?;
            let is_saved = self.records.allow_grant(|| None);
            return is_saved.then_some(false).ok_or(Refusal::Unsaved);
        }
        let open = self.find(asking, id)?.parent().unwrap_or(id.serial);
        match (self.access(asking.file, open) & access, access) {
            (0, SHARE_WRITE) => Err(Status::OPENMODE.into()),
            // A client reads the rest of a page that it writes in part (RFC 8881 9.1.2).
            (0, _) => {
                self.check_reservation(asking, Reservation { access, deny: 0 }, Status::LOCKED)?;
                Ok(false)
            }
            _ => Ok(true),
        }
    }

    /// LOCKT: the lock that keeps `owner` from getting `wanted`.
    pub(super) fn test_lock(
        &self,
        asking: Asking<'_>,
        owner: &[u8],
        wanted: ByteLock,
    ) -> Result<Option<Denied>, Refusal> {
        let place = (asking.file, asking.now);
        match self.nlm.conflict(asking.file, None, wanted) {
            Some(denied) if !active(Mutant::NlmLocksIgnored) => Ok(Some(denied)),
            _ => self.conflicting_lock(place, wanted, |state| state.is_of(asking.lease, owner)),
        }
    }

    /// The first lock of NFSv4 that conflicts with `wanted`.
    fn conflicting_lock(
        &self,
        place: (FileHandle, Instant),
        wanted: ByteLock,
        is_own: impl Fn(&State) -> bool,
    ) -> Result<Option<Denied>, Refusal> {
        self.conflict(place, |state| match &state.kind {
            Kind::Lock { ranges, .. } if !is_own(state) => Some(Denied {
                lock: ranges.conflict(wanted)?,
                client: state.lease.client,
                owner: state.owner.clone(),
                process: 0,
            }),
            _ => None,
        })
    }

    /// LOCK.
    pub(super) fn lock(
        &mut self,
        asking: Asking<'_>,
        request: &Lock,
        id: Stateid,
    ) -> Result<Result<Stateid, Denied>, Refusal> {
        let (file, wanted) = (asking.file, request.range);
        // What is refused anyway gets no claim, which would hold others back after a restart.
        self.note_reclaimed(asking.lease);
        if !request.is_reclaim {
            self.check_lock_grace(file, wanted)?;
        }
        let named = self.find(asking, id)?;
        let (open, owner) = match (&request.locker, named.parent()) {
            (Locker::New(owner), None) => (id.serial, owner.clone()),
            (Locker::Existing, Some(open)) => (open, named.owner.clone()),
            _ => return Err(Status::BAD_STATEID.into()),
        };
        if self.access(file, open)
            & if wanted.is_write {
                SHARE_WRITE
            } else {
                SHARE_READ
            }
            == 0
        {
            return Err(Status::OPENMODE.into());
        }
        if request.is_reclaim && !asking.lease.has_reclaimed() {
            self.supersede_lock(asking, &owner, wanted);
        }
        match self.test_lock(asking, &owner, wanted)? {
            Some(_) if request.is_reclaim => return Err(Status::RECLAIM_CONFLICT.into()),
            Some(denied) => return Ok(Err(denied)),
            None => {}
        }
        if !request.is_reclaim {
            (self.grace).forfeit(&mut self.records, file, conflicting_claims(wanted));
        }
        let claim = Some((number_of(file), claim_of(wanted)));
        self.admit(asking.lease, request.is_reclaim, claim, asking.now)?;
        let existing = (self.states(file))
            .find(|(_, state)| state.parent() == Some(open) && state.owner == owner)
            .map(|(serial, _)| serial);
        if let Some(serial) = existing {
            (self.state_mut(file, serial)).change_ranges(|ranges| ranges.with(wanted))?;
            return Ok(Ok(self.advance(file, serial)));
        }
        let ranges = LockedRanges::default();
        let state = State::new(asking.lease, &owner, Kind::Lock { open, ranges });
        let mut state = state.ok_or(Status::DELAY)?;
        state.change_ranges(|ranges| ranges.with(wanted))?;
        Ok(Ok(self.insert(file, state).ok_or(Status::DELAY)?))
    }

    /// LOCKU.
    pub(super) fn unlock(
        &mut self,
        asking: Asking<'_>,
        id: Stateid,
        range: ByteLock,
    ) -> Outcome<Stateid> {
        self.find(asking, id)?;
        (self.state_mut(asking.file, id.serial)).change_ranges(|ranges| ranges.without(range))?;
        Ok(self.advance(asking.file, id.serial))
    }

    /// TEST_STATEID.
    pub(super) fn test(&self, client: ClientId, id: Stateid) -> Outcome {
        self.locate(client, id).map(drop)
    }

    /// FREE_STATEID, which frees only the state of a lock owner that has no locks.
    pub(super) fn free(&mut self, client: ClientId, id: Stateid, now: Instant) -> Outcome {
        match &self.locate(client, id)?.1.kind {
            Kind::Lock { ranges, .. } if ranges.len() == 0 => {}
            _ => return Err(Status::LOCKS_HELD),
        }
        self.remove(client, id.serial, now);
        Ok(())
    }

    /// Stops waiting for the client, if it has sent RECLAIM_COMPLETE.
    pub(super) fn note_reclaimed(&mut self, lease: &Lease) {
        if lease.has_reclaimed() && !lease.has_ended() {
            self.grace.complete(&mut self.records, lease);
        }
    }

    /// Whether the client has state here, or had some a moment ago.
    pub(super) fn knows(&self, client: ClientId) -> bool {
        self.holders.contains_key(&client)
    }

    /// Whether the share has to stay attached to this node.
    pub(super) fn needs_attachment(&self) -> bool {
        !self.holders.is_empty()
            || self.has_nlm_locks()
            || !self.records.is_saved()
            || self.grace.is_active()
    }

    /// Drops all state of a client. If it `may_reclaim` that, a grace period begins. A client that
    /// has only fallen silent keeps a dormant record.
    pub(super) fn drop_client(&mut self, client: ClientId, may_reclaim: bool, now: Instant) {
        let Some(Holder { states, lease, .. }) = self.holders.remove(&client) else {
            return;
        };
        let departure = match may_reclaim {
            _ if states.is_empty() => Departure::Final,
            true => Departure::Awaited,
            false if lease.is_expired(now) => Departure::Silent,
            false => Departure::Final,
        };
        (self.grace).leave(&mut self.records, client, departure, now);
        for (serial, file) in states {
            self.remove_from_file(file, serial);
        }
    }

    /// Drops the records and claims that have had no state for a while, and ends a grace period
    /// whose time is over. Returns how many clients have not reclaimed in time.
    pub(super) fn sweep(&mut self, now: Instant) -> usize {
        let is_idle = |holder: &&Holder| {
            holder.states.is_empty() && now.since(holder.last_used) >= RECORD_LINGER
        };
        let idle = self.holders.values().filter(is_idle);
        let idle: Vec<_> = idle.map(|holder| holder.lease.client).collect();
        idle.into_iter()
            .for_each(|client| self.drop_client(client, false, now));
        let held = |client| {
            let mut claims = BTreeSet::new();
            for (serial, file) in &self.holders[&client].states {
                let kinds = self.files[file].states[serial].claims();
                claims.extend(kinds.into_iter().map(|kind| (number_of(*file), kind)));
            }
            claims
        };
        self.grace.narrow(&mut self.records, held, now);
        self.grace.sweep(&mut self.records, now)
    }

    /// Grants nothing from now on. Ends the leases that have state, and returns their clients.
    pub(super) fn retire(&mut self) -> Vec<ClientId> {
        self.is_retired = true;
        self.leases().for_each(Lease::end);
        self.leases().map(|lease| lease.client).collect()
    }

    /// The addresses of the clients that have state.
    pub(super) fn addresses(&self) -> Vec<IpAddr> {
        let all = self.leases().map(|lease| lease.address);
        all.chain(self.nlm.addresses()).collect()
    }

    fn leases(&self) -> impl Iterator<Item = &Lease> {
        let busy = self
            .holders
            .values()
            .filter(|holder| !holder.states.is_empty());
        busy.map(|holder| &*holder.lease)
    }

    fn states(&self, file: FileHandle) -> impl Iterator<Item = (u64, &State)> {
        let states = self
            .files
            .get(&file)
            .into_iter()
            .flat_map(|file| &file.states);
        states.map(|(serial, state)| (*serial, state))
    }

    /// The state that `id` names, and its file (RFC 8881 8.2.4).
    fn locate(&self, client: ClientId, id: Stateid) -> Outcome<(FileHandle, &State)> {
        let holder = self
            .holders
            .get(&client)
            .filter(|_| id.issuer == self.issuer);
        let file = holder.and_then(|holder| holder.states.get(&id.serial));
        let file = *file.ok_or(Status::BAD_STATEID)?;
        let state = &self.files[&file].states[&id.serial];
        match state.seqid.wrapping_sub(id.seqid).cast_signed() {
            _ if id.seqid == 0 => Ok((file, state)),
            0 => Ok((file, state)),
            1.. => Err(Status::OLD_STATEID),
            _ => Err(Status::BAD_STATEID),
        }
    }

    fn find(&self, asking: Asking<'_>, id: Stateid) -> Outcome<&State> {
        let (file, state) = self.locate(asking.lease.client, id)?;
        (file == asking.file)
            .then_some(state)
            .ok_or(Status::BAD_STATEID)
    }

    fn access(&self, file: FileHandle, open: u64) -> u32 {
        let open = self.files[&file].states[&open].reservation();
        open.expect("the parent of a lock is an open").access
    }

    fn state_mut(&mut self, file: FileHandle, serial: u64) -> &mut State {
        let state = self
            .files
            .get_mut(&file)
            .and_then(|file| file.states.get_mut(&serial));
        state.expect("the state was just found")
    }

    /// The next stateid of a state that has changed.
    fn advance(&mut self, file: FileHandle, serial: u64) -> Stateid {
        let state = self.state_mut(file, serial);
        state.seqid = state.seqid.checked_add(1).unwrap_or(1);
        Stateid::new(state.seqid, self.issuer, serial)
    }

    /// `None` if the file has too many states.
    fn insert(&mut self, file: FileHandle, state: State) -> Option<Stateid> {
        let states = &mut self.files.get_mut(&file).expect("the file is open").states;
        if states.len() >= FILE_STATES_MAX {
            return None;
        }
        self.last_serial += 1;
        let holder = self.holders.get_mut(&state.lease.client);
        (holder.expect("the client was admitted").states).insert(self.last_serial, file);
        states.insert(self.last_serial, state);
        Some(self.advance(file, self.last_serial))
    }

    fn remove(&mut self, client: ClientId, serial: u64, now: Instant) {
        let holder = self.holders.get_mut(&client).expect("a state has a holder");
        holder.last_used = now;
        let file = holder
            .states
            .remove(&serial)
            .expect("a holder lists its states");
        self.remove_from_file(file, serial);
    }

    fn remove_from_file(&mut self, file: FileHandle, serial: u64) {
        let states = &mut self
            .files
            .get_mut(&file)
            .expect("a state has a file")
            .states;
        states.remove(&serial);
        if states.is_empty() {
            self.files.remove(&file);
        }
    }
}
