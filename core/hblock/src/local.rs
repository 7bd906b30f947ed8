//! One store of this node: the [`Member`] core with the store that makes its answers true.
//!
//! Invariants: nothing is answered as held before the blob and the record of its container are
//! durable; appends of one name never overlap; an append runs to its end even when nobody waits for
//! it any more; a blob that was collected while it was appended is deleted before the name is free.
//! Does not: talk to other nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, Weak};

use bytes::Bytes;
use hedgerow_disk::WriteClass;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{
    BlobName, BoxFuture, ContainerId, Env, Generation, GroupId, HaltReason, Knob, Phase,
    PlacementEpoch, Sequence, StoreId, WriterId, event,
};
use hedgerow_protocol::{
    BlobGrains, BlobHeader, Digest, HBlockRefusal, NAMES_MAX, UnitRecord, encode,
};
use tokio::sync::{Notify, OnceCell, OwnedSemaphorePermit, oneshot};

use crate::durability_audit::StorePromises;
use crate::member::{Finished, Member, RecordVersion, StoreDecision, TRIMMED_IDENTITY};
use crate::ports::{BlobStore, ControlKey, StoreFault};
use crate::recent_writes::RecentWrites;
use crate::repair_queue::{RepairCounters, RepairQueue};
use crate::unswept::Unswept;
use crate::verify::{BlobFault, Verified, verify_blob, verify_units};

/// Stripes of locks that keep the writes of one container's record in order.
const RECORD_LOCKS: usize = 64;

/// Most quarantined names remembered; more are counted again in the next sweep.
const QUARANTINED_MAX: usize = 16 << 10;

type StoreResult = Result<(), HBlockRefusal>;

#[derive(Default)]
struct State {
    member: Member,
    repair_queue: RepairQueue,
    waiters: BTreeMap<BlobName, Vec<oneshot::Sender<StoreResult>>>,
    quarantined: BTreeSet<BlobName>,
    recent_writes: RecentWrites,
    unswept: Unswept,
    /// Wakes the reader of each feed.
    feed_bells: BTreeMap<GroupId, Weak<Notify>>,
    stopped: Option<String>,
}

/// One store of this node.
pub(crate) struct LocalStore {
    env: Env,
    store: Arc<dyn BlobStore>,
    state: Mutex<State>,
    promises: Arc<StorePromises>,
    record_locks: Vec<tokio::sync::Mutex<()>>,
    wounded: Notify,
    /// Wakes the task that stores the findings.
    pub(crate) found_damage: Notify,
    sweep: Notify,
    trims_enabled: OnceCell<()>,
    alignment_enabled: OnceCell<()>,
    pub(crate) doubt: crate::doubt::Doubt,
}

/// A store operation that was admitted and is under way.
pub(crate) struct Storing {
    name: BlobName,
    version: RecordVersion,
    appended: oneshot::Receiver<StoreResult>,
}

impl LocalStore {
    pub(crate) fn new(env: Env, store: Arc<dyn BlobStore>, member: Member) -> Arc<Self> {
        let promises = Arc::new(StorePromises::of(member.fences()));
        let state = State {
            member,
            ..State::default()
        };
        Arc::new(Self {
            env,
            store,
            state: Mutex::new(state),
            promises,
            record_locks: (0..RECORD_LOCKS)
                .map(|_| tokio::sync::Mutex::default())
                .collect(),
            wounded: Notify::new(),
            found_damage: Notify::new(),
            sweep: Notify::new(),
            trims_enabled: OnceCell::new(),
            alignment_enabled: OnceCell::new(),
            doubt: crate::doubt::Doubt::default(),
        })
    }

    pub(crate) fn id(&self) -> StoreId {
        self.store.id()
    }

    /// What this store promises in this life.
    pub(crate) fn promises(&self) -> Arc<StorePromises> {
        Arc::clone(&self.promises)
    }

    pub(crate) fn store(&self) -> &Arc<dyn BlobStore> {
        &self.store
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic under this lock")
    }

    /// Acts on the member core, without I/O.
    pub(crate) fn with_member<T>(&self, act: impl FnOnce(&mut Member) -> T) -> T {
        act(&mut self.lock().member)
    }

    /// Begins to store a blob for a writer: judged at once, appended in the background. The append
    /// keeps `room` until it ends, whoever still waits for it.
    pub(crate) fn begin_store(
        self: &Arc<Self>,
        blob: Verified,
        generation: Generation,
        epoch: PlacementEpoch,
        room: Option<OwnedSemaphorePermit>,
    ) -> Result<Storing, HBlockRefusal> {
        let (storing, append) = self.admit_store(blob, generation, epoch)?;
        if let Some(append) = append {
            self.env.spawn("hblock-append", async move {
                append.await;
                drop(room);
            });
        }
        Ok(storing)
    }

    /// As [`LocalStore::begin_store`], but the caller runs the append to its end, if there is one: the
    /// name stays pending until then.
    pub(crate) fn admit_store(
        self: &Arc<Self>,
        blob: Verified,
        generation: Generation,
        epoch: PlacementEpoch,
    ) -> Result<(Storing, Option<BoxFuture<'static, ()>>), HBlockRefusal> {
        let name = blob.header.name;
        let identity = blob.header.identity_digest();
        let mut state = self.lock();
        if let Some(reason) = &state.stopped {
            let reason = reason.clone();
            return Err(HBlockRefusal::Stopped { reason });
        }
        let decision = state.member.store(name, identity, generation, epoch);
        let (version, proceed) = match decision {
            StoreDecision::Refuse(refusal) => {
                drop(state);
                self.report(name, &refusal);
                return Err(refusal);
            }
            StoreDecision::Join(version) => (version, false),
            StoreDecision::Proceed(version) => (version, true),
        };
        state.recent_writes.note(self.env.now(), name);
        let (sender, appended) = oneshot::channel();
        if !proceed && active(Mutant::JoinedStoreAnswersAtOnce) {
            drop(sender.send(Ok(())));
        } else {
            state.waiters.entry(name).or_default().push(sender);
        }
        drop(state);
        let append = proceed.then(|| {
            let append = Arc::clone(self).append(blob, Sender::Proxy);
            Box::pin(append) as BoxFuture<'static, ()>
        });
        let storing = Storing {
            name,
            version,
            appended,
        };
        Ok((storing, append))
    }

    /// Waits until a begun store operation may be answered.
    pub(crate) async fn finish_store(&self, storing: Storing) -> StoreResult {
        let durable = self.make_durable(storing.name.container, storing.version);
        let (recorded, appended) = futures_util::future::join(durable, storing.appended).await;
        appended.map_err(|_| stopped("the append was abandoned"))??;
        recorded?;
        self.check_durable(storing.name);
        Ok(())
    }

    /// Nobody is told of a copy that a loss of power could take; one that is repaired was told of before.
    /// What is held may be pending once more, by a request that was repeated; what is neither has been deleted since.
    fn check_durable(&self, name: BlobName) {
        let is_durable = self.store.is_durable(name);
        assert!(
            is_durable.unwrap_or_else(|| !self.with_member(|member| member.is_pending(name)))
                || self.is_wounded(name),
            "{}: {name} is to be told of and is not durable",
            self.id()
        );
    }

    /// Stores a verified copy that the shard wants here (catch-up, repair of a missing blob).
    /// False when it is not wanted any more, or already under way.
    pub(crate) async fn store_copy(
        self: &Arc<Self>,
        header: BlobHeader,
        payload: Bytes,
    ) -> Result<bool, HBlockRefusal> {
        let _phase = self.env.phase(Phase::Replica);
        let name = header.name;
        let identity = identity_of(&header);
        let waiter = {
            let mut state = self.lock();
            if state.member.store_copy(name, identity).is_none() {
                return Ok(false);
            }
            let (sender, receiver) = oneshot::channel();
            state.waiters.entry(name).or_default().push(sender);
            receiver
        };
        let blob = Verified {
            header,
            payload,
            grain_sums: Vec::new(),
            uses_reserve: false,
        };
        let append = Arc::clone(self).append(blob, Sender::Member);
        self.env.spawn("hblock-append-copy", append);
        if !active(Mutant::CopyHeldBeforeSync) {
            waiter
                .await
                .map_err(|_| stopped("the append was abandoned"))??;
        }
        self.check_durable(name);
        Ok(true)
    }

    /// Appends a pending name and tells everybody who waits for it.
    async fn append(self: Arc<Self>, blob: Verified, sender: Sender) {
        let name = blob.header.name;
        let mut outcome = self.place(blob, sender).await;
        let unwanted = match self.with_member(|member| member.finish(name)) {
            Finished::Kept => None,
            Finished::Collected => Some(HBlockRefusal::Collected),
            Finished::Retired(current) => Some(HBlockRefusal::StaleEpoch { current }),
        };
        if let Some(refusal) = unwanted {
            outcome = self.delete(vec![name]).await.and(Err(refusal));
            self.with_member(|member| member.abandon(name));
        }
        let waiters = self.lock().waiters.remove(&name).unwrap_or_default();
        if let Err(refusal) = &outcome {
            self.report(name, refusal);
        }
        for waiter in waiters {
            // A waiter that went away needs no answer.
            let _gone = waiter.send(outcome.clone());
        }
    }

    /// Puts the bytes in place unless the same are there and sound.
    async fn place(&self, blob: Verified, sender: Sender) -> StoreResult {
        let (header, payload) = (blob.header, blob.payload);
        let name = header.name;
        match self.store.read_header(name).await {
            Ok(held) if !held.agrees_with(&header) => {
                return Err(HBlockRefusal::OtherDigest);
            }
            Ok(_) if !self.is_wounded(name) => return Ok(()),
            Ok(_) | Err(StoreFault::Damaged | StoreFault::Missing) => {}
            Err(fault) => return Err(self.refusal(fault)),
        }
        if !self.trims_enabled.initialized() {
            self.enable_trims().await?;
        }
        if !self.alignment_enabled.initialized() && self.may_bypass_journal(&header) {
            self.enable_alignment().await?;
        }
        let put = match self.class_of(&header, sender) {
            _ if blob.uses_reserve => self.store.put_as(WriteClass::Recovery, header, payload),
            class @ WriteClass::Rewrite if active(Mutant::RewriteIsJournaled) => {
                self.store.put_as(class, header, payload)
            }
            class @ (WriteClass::Client | WriteClass::Rewrite)
                if self.may_bypass_journal(&header) =>
            {
                (self.store).put_direct(class, header, payload, blob.grain_sums)
            }
            class => self.store.put_as(class, header, payload),
        };
        put.await.map_err(|fault| self.refusal(fault))?;
        let mut state = self.lock();
        state.unswept.note(name);
        if state.repair_queue.contains(name) {
            state.repair_queue.repaired(name);
        }
        Ok(())
    }

    fn class_of(&self, header: &BlobHeader, sender: Sender) -> WriteClass {
        // Ranges of a deduplicated write have the sequence 0, and those of a batch the header's version.
        let is_moved = |range: &hedgerow_protocol::MovedRange| {
            range.version != header.version && range.version.sequence != Sequence(0)
        };
        // A rebuilt fragment must leave the reserve to the rewrites that free coded data.
        let is_rebuilt = sender == Sender::Member && header.position().is_some();
        let state = self.lock();
        if sender == Sender::Proxy && state.member.is_recovered(header.name) {
            WriteClass::Recovery
        } else if header.moved.iter().any(is_moved) && !is_rebuilt
            || state.repair_queue.contains(header.name)
        {
            WriteClass::Rewrite
        } else {
            WriteClass::Client
        }
    }

    async fn enable_trims(&self) -> StoreResult {
        let enabling = self
            .trims_enabled
            .get_or_try_init(|| self.store.enable_trims());
        enabling
            .await
            .map(drop)
            .map_err(|fault| self.refusal(fault))
    }

    async fn enable_alignment(&self) -> StoreResult {
        let enabling = (self.alignment_enabled).get_or_try_init(|| self.store.enable_alignment());
        enabling.await.map_err(|fault| self.refusal(fault))?;
        Ok(())
    }

    /// The shard says that only these grains of these blobs are live.
    pub(crate) async fn trim(&self, blobs: Vec<BlobGrains>) -> StoreResult {
        if blobs.is_empty() || self.is_held() {
            return Ok(());
        }
        // What a repair could not find may be dead now.
        for blob in blobs.iter().filter(|it| self.is_wounded(it.blob)) {
            self.with_wounds(|queue| queue.retry_now(self.env.now(), blob.blob));
            self.wake_repair();
        }
        self.enable_trims().await?;
        let trimmed = self.store.trim(blobs).await;
        trimmed.map_err(|fault| self.refusal(fault))
    }

    /// A fragment goes by the size of its blob.
    fn may_bypass_journal(&self, header: &BlobHeader) -> bool {
        let bytes = header.payload_bytes() * u64::from(header.name.container.read_quorum());
        let threshold = self.env.tuning().direct_blob_bytes;
        threshold.is_some_and(|threshold| bytes >= u64::from(threshold))
    }

    /// Waits until the record of `container` is durable up to `version`, which somebody is to be answered
    /// under.
    pub(crate) async fn make_durable(
        &self,
        container: ContainerId,
        version: RecordVersion,
    ) -> StoreResult {
        self.write_record(container, version).await?;
        if let Some(fence) = self.with_member(|member| member.fence(container, version)) {
            self.promises.note(container, fence);
        }
        Ok(())
    }

    async fn write_record(&self, container: ContainerId, version: RecordVersion) -> StoreResult {
        let durable = self.with_member(|member| member.is_durable(container, version));
        if durable || active(Mutant::RecordNotAwaited) {
            return Ok(());
        }
        let stripe = usize::try_from(container.disk.0 ^ u64::from(container.index.0))
            .expect("64 bits fit usize here")
            % RECORD_LOCKS;
        let _in_order = self.record_locks[stripe].lock().await;
        let unwritten = self.with_member(|member| {
            let done = member.is_durable(container, version);
            if done {
                None
            } else {
                member.unwritten(container)
            }
        });
        let Some((version, record)) = unwritten else {
            return Ok(());
        };
        let key = ControlKey::Container(container);
        let result = self.store.put_record(key, encode(&record)).await;
        result.map_err(|fault| self.refusal(fault))?;
        self.with_member(|member| member.written(container, version));
        Ok(())
    }

    /// Which of these names are held durably, with these digests, in sound copies.
    pub(crate) async fn acknowledge(
        &self,
        container: ContainerId,
        epoch: PlacementEpoch,
        names: Vec<(BlobName, Digest)>,
    ) -> Result<Vec<BlobName>, HBlockRefusal> {
        let version = self.with_member(|member| member.acknowledge(container, epoch))?;
        self.make_durable(container, version).await?;
        let mut held = Vec::with_capacity(names.len());
        for (name, expected) in names {
            self.await_pending(name).await;
            match self.sound_identity(name).await? {
                Some(identity) if [expected, TRIMMED_IDENTITY].contains(&identity) => {
                    held.push(name)
                }
                Some(_) => self.report(name, &HBlockRefusal::OtherDigest),
                None => {}
            }
        }
        Ok(held)
    }

    /// Whether `name` is held durably in a copy not known to be damaged.
    pub(crate) async fn holds(&self, name: BlobName) -> Result<bool, HBlockRefusal> {
        self.await_pending(name).await;
        Ok(self.sound_identity(name).await?.is_some())
    }

    async fn sound_identity(&self, name: BlobName) -> Result<Option<Digest>, HBlockRefusal> {
        let wounded = self.is_wounded(name) && !active(Mutant::WoundedCopyCounts);
        let stays = |member: &mut Member| member.wants(name) && !member.is_dropping(name);
        if wounded || !self.with_member(stays) {
            return Ok(None);
        }
        match self.store.read_header(name).await {
            Ok(header) => Ok(Some(identity_of(&header))),
            Err(StoreFault::Damaged) => {
                self.wound(name);
                Ok(None)
            }
            Err(StoreFault::Missing) => Ok(None),
            Err(fault) => Err(self.refusal(fault)),
        }
    }

    /// Waits for the append of `name` that is under way, if one is.
    pub(crate) async fn await_pending(&self, name: BlobName) {
        let waiter = {
            let mut state = self.lock();
            if !state.member.is_pending(name) {
                return;
            }
            let (sender, receiver) = oneshot::channel();
            state.waiters.entry(name).or_default().push(sender);
            receiver
        };
        // Its outcome does not matter: the store is asked next.
        let _outcome = waiter.await;
    }

    /// Reads units for a proxy. That checks them against the map, and reports a copy that differs, so
    /// the check here is optional.
    pub(crate) async fn read_units(
        &self,
        name: BlobName,
        units: Vec<u16>,
    ) -> Result<(Vec<UnitRecord>, Bytes), HBlockRefusal> {
        if self.env.tuning().inline_jobs {
            let read = self.store.read_units_unverified(name, units).await;
            return read.map_err(|fault| self.read_fault(name, fault));
        }
        let read = match self.store.read_units(name, units.clone()).await {
            // The damage may be in other units.
            Err(StoreFault::Damaged) => {
                self.wound(name);
                self.store.read_units_unverified(name, units).await
            }
            read => read,
        };
        let (records, payload) = read.map_err(|fault| self.read_fault(name, fault))?;
        match verify_units(&records, &payload) {
            Ok(()) => Ok((records, payload)),
            Err(BlobFault::Header(_) | BlobFault::Digest { .. }) => {
                Err(self.read_fault(name, StoreFault::Damaged))
            }
        }
    }

    /// Reads a whole blob and checks its digests.
    pub(crate) async fn read_blob(
        &self,
        name: BlobName,
    ) -> Result<(BlobHeader, Bytes), HBlockRefusal> {
        let read = self.store.read_blob(name).await;
        let (header, payload) = read.map_err(|fault| self.read_fault(name, fault))?;
        if header.name != name || verify_blob(&header, &payload).is_err() {
            return Err(self.read_fault(name, StoreFault::Damaged));
        }
        Ok((header, payload))
    }

    /// Checks the copy on the drive, whatever the page cache has, and lists it for repair if it is damaged.
    pub(crate) async fn check(&self, name: BlobName) -> StoreResult {
        if !active(Mutant::RepairTrustsCache) {
            let verified = self.store.verify(name).await;
            verified.map_err(|fault| self.read_fault(name, fault))?;
        }
        self.read_blob(name).await.map(drop)
    }

    fn is_held(&self) -> bool {
        self.store.is_held() && !active(Mutant::HeldStoreDeletes)
    }

    /// Deletes blobs, and forgets what was known of them. A held store keeps them for a later sweep.
    pub(crate) async fn delete(&self, names: Vec<BlobName>) -> StoreResult {
        if !self.is_held() {
            let result = self.store.delete(names.clone()).await;
            result.map_err(|fault| self.refusal(fault))?;
        }
        let mut state = self.lock();
        for name in names {
            state.repair_queue.settled(name);
            state.quarantined.remove(&name);
        }
        Ok(())
    }

    /// The containers of which anything is held.
    pub(crate) async fn containers(&self) -> Result<Vec<ContainerId>, StoreFault> {
        let mut containers = Vec::new();
        let mut after = None;
        while let Some(name) = self.store.list(after, 1).await?.pop() {
            containers.push(name.container);
            after = Some(BlobName {
                container: name.container,
                writer: WriterId(u64::MAX),
                sequence: Sequence(u64::MAX),
            });
        }
        Ok(containers)
    }

    /// Names that are held of a container, after `after`; an answer that is empty ends them.
    pub(crate) async fn names_of(
        &self,
        container: ContainerId,
        after: Option<BlobName>,
    ) -> Result<Vec<BlobName>, StoreFault> {
        // Sequence 0 is never handed out, so nothing is held under the first name itself.
        let first = BlobName {
            container,
            ..BlobName::default()
        };
        let mut names = self
            .store
            .list(after.or(Some(first)), Knob::NamesPage.of(NAMES_MAX))
            .await?;
        names.retain(|name| name.container == container);
        Ok(names)
    }

    /// The copy of `name` is damaged: lists it for repair.
    pub(crate) fn wound(&self, name: BlobName) {
        let now = self.env.now();
        if self.lock().repair_queue.found(now, name) {
            event!(self.env, Warn, "hblock", "{}: {name} is damaged", self.id());
            self.wounded.notify_one();
            self.found_damage.notify_one();
        }
    }

    pub(crate) fn is_wounded(&self, name: BlobName) -> bool {
        self.lock().repair_queue.contains(name)
    }

    pub(crate) fn with_wounds<T>(&self, act: impl FnOnce(&mut RepairQueue) -> T) -> T {
        act(&mut self.lock().repair_queue)
    }

    /// The repair queue has changed.
    pub(crate) fn wake_repair(&self) {
        self.wounded.notify_one();
    }

    /// See [`RecentWrites::contains`].
    pub(crate) fn is_recent_write(&self, name: BlobName) -> bool {
        self.lock().recent_writes.contains(self.env.now(), name)
    }

    /// A new bell that [`LocalStore::hint`] rings for `group`.
    pub(crate) fn feed_bell(&self, group: GroupId) -> Arc<Notify> {
        let bell = Arc::default();
        self.lock().feed_bells.insert(group, Arc::downgrade(&bell));
        bell
    }

    /// The feed of `group` has new entries. A reader that starts later pulls at once anyway.
    pub(crate) fn hint(&self, group: GroupId) {
        let bell = self.lock().feed_bells.get(&group).and_then(Weak::upgrade);
        if let Some(bell) = bell {
            bell.notify_one();
        }
    }

    /// Completes when a wound was found since the last time.
    pub(crate) async fn wounded(&self) {
        self.wounded.notified().await;
    }

    /// Every name that is held is to be asked after soon.
    pub(crate) fn sweep_soon(&self) {
        self.sweep.notify_one();
    }

    /// The next sweep is to ask about these too.
    pub(crate) fn sweep_again(&self, names: impl IntoIterator<Item = BlobName>) {
        let mut state = self.lock();
        names.into_iter().for_each(|name| state.unswept.note(name));
    }

    pub(crate) fn take_unswept(&self) -> Unswept {
        std::mem::take(&mut self.lock().unswept)
    }

    /// Completes when a sweep was asked for since the last time.
    pub(crate) async fn sweep_wanted(&self) {
        self.sweep.notified().await;
    }

    pub(crate) fn wound_counters(&self) -> RepairCounters {
        self.lock().repair_queue.counters()
    }

    /// `name` is unknown to its shard: it is kept, and counted.
    pub(crate) fn quarantine(&self, name: BlobName) {
        let mut state = self.lock();
        if state.quarantined.len() < QUARANTINED_MAX && state.quarantined.insert(name) {
            drop(state);
            event!(
                self.env,
                Warn,
                "hblock",
                "{}: {name} quarantined",
                self.id()
            );
        }
    }

    /// `name` is known to its shard after all.
    pub(crate) fn release(&self, name: BlobName) {
        self.lock().quarantined.remove(&name);
    }

    pub(crate) fn quarantined(&self) -> u64 {
        u64::try_from(self.lock().quarantined.len()).expect("bounded")
    }

    /// Why the store stopped, if it did.
    pub(crate) fn stopped(&self) -> Option<String> {
        self.lock().stopped.clone()
    }

    fn read_fault(&self, name: BlobName, fault: StoreFault) -> HBlockRefusal {
        match fault {
            StoreFault::Damaged => {
                self.wound(name);
                HBlockRefusal::Damaged
            }
            fault => self.refusal(fault),
        }
    }

    /// The answer for a fault of the store. A store that stopped stays so, and takes the node with
    /// it when it is the system pool.
    pub(crate) fn refusal(&self, fault: StoreFault) -> HBlockRefusal {
        match fault {
            StoreFault::Busy { reason } => HBlockRefusal::Busy { reason },
            StoreFault::Full => HBlockRefusal::NoRoom {
                acknowledged: Vec::new(),
            },
            StoreFault::Missing => HBlockRefusal::Missing,
            StoreFault::Damaged => HBlockRefusal::Damaged,
            StoreFault::Closed => {
                let reason = StoreFault::Closed.to_string();
                self.lock().stopped.get_or_insert_with(|| reason.clone());
                HBlockRefusal::Stopped { reason }
            }
            StoreFault::Stopped { reason } => {
                let first = self.lock().stopped.replace(reason.clone()).is_none();
                if first {
                    let store = self.id();
                    event!(self.env, Error, "hblock", "{store} stopped: {reason}");
                    if self.store.is_system() {
                        self.env.halt(HaltReason::DiskFailed(reason.clone()));
                    }
                }
                HBlockRefusal::Stopped { reason }
            }
        }
    }

    /// Says aloud what must never happen.
    fn report(&self, name: BlobName, refusal: &HBlockRefusal) {
        if *refusal == HBlockRefusal::OtherDigest {
            let store = self.id();
            event!(
                self.env,
                Error,
                "hblock",
                "broken invariant: {store}: {name}: {refusal}"
            );
        }
    }
}

fn identity_of(header: &BlobHeader) -> Digest {
    match header.is_trimmed() {
        true => TRIMMED_IDENTITY,
        false => header.identity_digest(),
    }
}

/// Where a blob comes from. Only a proxy sends what a recovery needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Sender {
    Proxy,
    Member,
}

fn stopped(reason: &str) -> HBlockRefusal {
    HBlockRefusal::Stopped {
        reason: reason.to_owned(),
    }
}
