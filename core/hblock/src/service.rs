//! Answers requests: finds the store, makes room, asks the drivers.
//!
//! Invariants: a request takes room before it does anything, and is answered *busy* when there is
//! none in time; whatever must finish is spawned or detachable, because an answer may be abandoned at any
//! suspension; a request that contradicts the protocol's limits is refused before it is looked at.
//! Does not: decode (the adapter does), or judge.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, RwLock};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join, join_all};
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{
    BlobName, ContainerId, Detachable, GroupId, Instant, PlacementEpoch, StoreId, event,
};
use hedgerow_protocol::{
    BLOB_BYTES_MAX, BlobHeader, BlobToRead, BlobToStore, Digest, FETCH_NAMES_MAX, GrainMask,
    HBlockRefusal, HBlockReply, HBlockRequest, NAMES_MAX, PoolFill, READ_BLOBS_MAX,
    STORE_BLOBS_MAX, UNIT_BYTES_MAX,
};

use crate::claims::Claims;
use crate::context::Context;
use crate::coordinate::{self, Write};
use crate::excerpts::Excerpts;
use crate::fetch;
use crate::local::LocalStore;
use crate::read_many::{self, Units};
use crate::verify::{UNITS_MAX, Verified};

/// Left of a caller's deadline for the answer's way back, as a divisor: a tenth.
const ANSWER_SHARE: u32 = 10;

/// Answers the requests to one node's HBlock.
pub(crate) struct Front {
    pub(crate) context: Arc<Context>,
    locals: RwLock<BTreeMap<StoreId, Arc<LocalStore>>>,
    excerpts: Excerpts,
    claims: Mutex<Claims>,
}

type Answer = Result<(HBlockReply, Bytes), HBlockRefusal>;

impl Front {
    pub(crate) fn new(context: Arc<Context>) -> Self {
        Self {
            locals: RwLock::default(),
            excerpts: Excerpts::new(context.env.tuning()),
            claims: Mutex::new(Claims::new(context.env.now())),
            context,
        }
    }

    /// The stores of this node, by id.
    pub(crate) fn locals(&self) -> Vec<Arc<LocalStore>> {
        let locals = self.locals.read().expect("no panic under this lock");
        locals.values().cloned().collect()
    }

    pub(crate) fn insert(&self, local: Arc<LocalStore>) {
        let mut locals = self.locals.write().expect("no panic under this lock");
        locals.insert(local.id(), local);
    }

    pub(crate) fn remove(&self, store: StoreId) {
        let mut locals = self.locals.write().expect("no panic under this lock");
        locals.remove(&store);
    }

    /// Answers one request.
    pub(crate) async fn answer(
        &self,
        request: HBlockRequest,
        payload: Bytes,
        deadline: Instant,
    ) -> (HBlockReply, Bytes) {
        let answered = match self.context.is_stopping() {
            true => Err(HBlockRefusal::Busy {
                reason: "stopping".to_owned(),
            }),
            false => self.dispatch(request, payload, deadline).await,
        };
        answered.unwrap_or_else(|refusal| (HBlockReply::Refused(refusal), Bytes::new()))
    }

    async fn dispatch(&self, request: HBlockRequest, payload: Bytes, by: Instant) -> Answer {
        let _client = is_for_a_client(&request)
            .then(|| (self.context.background).client_request(moved_bytes(&request, &payload)));
        match request {
            HBlockRequest::Write {
                store,
                header,
                generation,
                epoch,
                targets,
                write_quorum,
                domains,
            } => {
                let write = Write {
                    header,
                    payload,
                    generation,
                    epoch,
                    targets,
                    write_quorum,
                    domains,
                };
                self.write(store, write, by).await
            }
            HBlockRequest::Store {
                store,
                header,
                generation,
                epoch,
            } => {
                let blob = BlobToStore::new(header, generation, epoch);
                self.store(store, blob, payload, false).await
            }
            HBlockRequest::StoreInReserve { store, blob } => {
                self.store(store, blob, payload, true).await
            }
            HBlockRequest::StoreMany { store, blobs } => {
                self.store_many(store, blobs, payload).await
            }
            HBlockRequest::Acknowledge {
                store,
                epoch,
                container,
                names,
            } => self.acknowledge(store, container, epoch, names).await,
            HBlockRequest::Read { store, name, units } => {
                self.read(store, name, units, &payload).await
            }
            HBlockRequest::ReadMany { store, blobs } => self.read_many(store, blobs, by).await,
            HBlockRequest::FetchMany {
                store,
                names,
                urgent,
            } => self.fetch_many(store, &names, urgent, by).await,
            HBlockRequest::Suspect { store, name } => self.suspect(store, name).await,
            HBlockRequest::Seal(seal) => self.seal(seal).await,
            HBlockRequest::Hint { group, store } => self.hint(store, group),
            HBlockRequest::Claim {
                group,
                store,
                bytes,
            } => self.claim(store, group, bytes),
        }
    }

    fn hint(&self, store: StoreId, group: GroupId) -> Answer {
        self.local(store)?.hint(group);
        done()
    }

    fn claim(&self, store: StoreId, group: GroupId, bytes: u64) -> Answer {
        let space = self.local(store)?.store().space();
        let mut claims = self.claims.lock().expect("no panic under this lock");
        let others = claims.claim(self.context.env.now(), (store, group), bytes);
        let others = others.ok_or_else(|| HBlockRefusal::Busy {
            reason: "waiting for the shards to repeat their claims".to_owned(),
        })?;
        let fill = PoolFill {
            size_bytes: space.used_bytes() + space.available_bytes,
            taken_bytes: space.used_bytes().saturating_add(others),
        };
        Ok((HBlockReply::Fill(fill), Bytes::new()))
    }

    async fn write(&self, store: StoreId, write: Write, deadline: Instant) -> Answer {
        let local = self.local(store)?;
        let blob = self.verify(write.header.clone(), write.payload.clone())?;
        let context = &self.context;
        let bytes = write.header.payload_bytes();
        let permit = context.room(&context.writes, bytes).await?;
        let now = context.env.now();
        let left = deadline.since(now);
        let wait = context.config.quorum_wait.min(left - left / ANSWER_SHARE);
        let begun = coordinate::begin(context, &local, (write, blob), now + wait, permit)?;
        match begun.await {
            Ok(reply) => Ok((reply, Bytes::new())),
            Err(_) => Err(HBlockRefusal::TooFew {
                acknowledged: Vec::new(),
            }),
        }
    }

    async fn store(
        &self,
        store: StoreId,
        blob: BlobToStore,
        payload: Bytes,
        uses_reserve: bool,
    ) -> Answer {
        let local = self.local(store)?;
        let (context, bytes) = (&self.context, blob.header.payload_bytes());
        let mut verified = self.verify(blob.header, payload)?;
        verified.uses_reserve = uses_reserve;
        let room = context.room(&context.stores, bytes).await?;
        let storing = local.begin_store(verified, blob.generation, blob.epoch, Some(room))?;
        local.finish_store(storing).await?;
        Ok((HBlockReply::Stored, Bytes::new()))
    }

    async fn store_many(&self, store: StoreId, blobs: Vec<BlobToStore>, mut rest: Bytes) -> Answer {
        let bytes: u64 = blobs.iter().map(|blob| blob.header.payload_bytes()).sum();
        if !(1..=STORE_BLOBS_MAX).contains(&blobs.len()) || bytes != rest.len() as u64 {
            return Err(malformed(
                "some blobs, within the limit, and their payloads",
            ));
        }
        let (local, context) = (self.local(store)?, &self.context);
        let room = context.room(&context.stores, bytes).await?;
        let mut appends = Vec::with_capacity(blobs.len());
        let mut admit = |blob: BlobToStore| {
            let length = usize::try_from(blob.header.payload_bytes()).expect("within the payload");
            let verified = self.verify(blob.header, rest.split_to(length))?;
            let (storing, append) = local.admit_store(verified, blob.generation, blob.epoch)?;
            appends.extend(append);
            Ok(storing)
        };
        let admitted: Vec<Result<_, HBlockRefusal>> = blobs.into_iter().map(&mut admit).collect();
        let appending = Box::pin(async move {
            join_all(appends).await;
            drop(room);
        });
        let appending = Detachable::new(context.env.clone(), "hblock-append", appending);
        let finish = |storing: Result<_, _>| async { local.finish_store(storing?).await };
        let ((), mut answers) = join(appending, join_all(admitted.into_iter().map(finish))).await;
        if active(Mutant::FirstBlobAnswersForAll) {
            answers = vec![answers[0].clone(); answers.len()];
        }
        Ok((HBlockReply::StoredMany(answers), Bytes::new()))
    }

    async fn read(&self, store: StoreId, name: BlobName, units: Vec<u16>, hint: &[u8]) -> Answer {
        let local = self.local(store)?;
        check_units(&units)?;
        let _room = self.context.read_room(read_many::bytes_of(&units)).await?;
        let _permit = self.read_permit().await?;
        let grains = hint.try_into().ok().map(u16::from_le_bytes).map(GrainMask);
        let read = self.read_units(&local, BlobToRead::new(name, units, grains));
        let (records, payload) = read.await?;
        Ok((HBlockReply::Units(records), payload))
    }

    async fn read_many(&self, store: StoreId, blobs: Vec<BlobToRead>, by: Instant) -> Answer {
        if !(1..=READ_BLOBS_MAX).contains(&blobs.len()) {
            return Err(malformed("some blobs, within the limit"));
        }
        blobs.iter().try_for_each(|blob| check_units(&blob.units))?;
        let local = self.local(store)?;
        let _room = self.context.read_room(read_many::room_for(&blobs)).await?;
        let _permit = self.read_permit().await?;
        let read = |blob| self.read_units(&local, blob);
        Ok(read_many::read_many(&self.context.env, blobs, by, read).await)
    }

    async fn read_units(
        &self,
        local: &LocalStore,
        blob: BlobToRead,
    ) -> Result<Units, HBlockRefusal> {
        match (&blob.units[..], blob.grains) {
            // Without `inline_jobs` a store verifies what it returns, which takes the whole unit.
            (&[unit], Some(wanted)) if self.context.env.tuning().inline_jobs => {
                self.excerpts.read(local, (blob.name, unit), wanted).await
            }
            _ => local.read_units(blob.name, blob.units).await,
        }
    }

    async fn acknowledge(
        &self,
        store: StoreId,
        container: ContainerId,
        epoch: PlacementEpoch,
        names: Vec<(BlobName, Digest)>,
    ) -> Answer {
        let foreign = names.iter().any(|(name, _)| name.container != container);
        if foreign || names.len() > NAMES_MAX {
            return Err(malformed("names of one container, within the limit"));
        }
        let local = self.local(store)?;
        let held = local.acknowledge(container, epoch, names).await?;
        Ok((HBlockReply::Held(held), Bytes::new()))
    }

    async fn fetch_many(
        &self,
        store: StoreId,
        names: &[BlobName],
        urgent: bool,
        deadline: Instant,
    ) -> Answer {
        if names.is_empty() || names.len() > FETCH_NAMES_MAX {
            return Err(malformed("some names, within the limit"));
        }
        let local = self.local(store)?;
        let (names, bytes) = fetch::first_step(local.store().as_ref(), names).await;
        let _step = fetch::wait_for_turn(&self.context, bytes, urgent, deadline).await?;
        let _room = self.context.read_room(bytes).await?;
        let _permit = self.read_permit().await?;
        fetch::read_many(&self.context.env, &local, names, deadline).await
    }

    async fn seal(&self, seal: hedgerow_protocol::Seal) -> Answer {
        let group = self.context.shards.shard_of(seal.container);
        let page = crate::seal::seal(&*self.local(seal.store)?, group, seal).await?;
        Ok((HBlockReply::Sealed(page), Bytes::new()))
    }

    /// Verifies the suspected copy on the drive, which lists it for repair when it is damaged.
    async fn suspect(&self, store: StoreId, name: BlobName) -> Answer {
        let local = self.local(store)?;
        let _room = self.context.read_room(BLOB_BYTES_MAX.into()).await?;
        let _permit = self.read_permit().await?;
        match local.check(name).await {
            Ok(()) | Err(HBlockRefusal::Damaged) => done(),
            // The repair asks the shard whether the blob lives before it fetches one.
            Err(HBlockRefusal::Missing) => {
                local.wound(name);
                done()
            }
            Err(refusal) => Err(refusal),
        }
    }

    fn verify(&self, header: BlobHeader, payload: Bytes) -> Result<Verified, HBlockRefusal> {
        let name = header.name;
        let verified = Verified::new(header, payload).inspect(|it| self.excerpts.remember(it));
        verified.map_err(|fault| {
            event!(
                self.context.env,
                Warn,
                "hblock",
                "{name} arrived damaged: {fault}"
            );
            malformed(&fault.to_string())
        })
    }

    fn local(&self, store: StoreId) -> Result<Arc<LocalStore>, HBlockRefusal> {
        let locals = self.locals.read().expect("no panic under this lock");
        let local = locals.get(&store).ok_or(HBlockRefusal::NoSuchStore)?;
        match local.stopped() {
            Some(reason) => Err(HBlockRefusal::Stopped { reason }),
            None => Ok(Arc::clone(local)),
        }
    }

    async fn read_permit(&self) -> Result<tokio::sync::OwnedSemaphorePermit, HBlockRefusal> {
        let context = &self.context;
        let acquire = Arc::clone(&context.reads).acquire_owned();
        let limit: Duration = context.config.room_wait;
        match context.env.timeout(limit, acquire).await {
            Ok(permit) => Ok(permit.expect("the semaphore is never closed")),
            Err(_) => Err(HBlockRefusal::Busy {
                reason: "too many reads".to_owned(),
            }),
        }
    }
}

/// Whether a client waits for the answer, or for that of a request that caused it.
fn is_for_a_client(request: &HBlockRequest) -> bool {
    matches!(
        request,
        HBlockRequest::Write { .. }
            | HBlockRequest::Store { .. }
            | HBlockRequest::StoreMany { .. }
            | HBlockRequest::StoreInReserve { .. }
            | HBlockRequest::Acknowledge { .. }
            | HBlockRequest::Read { .. }
            | HBlockRequest::ReadMany { .. }
    )
}

/// About how many bytes a client's request carries in either direction.
fn moved_bytes(request: &HBlockRequest, payload: &Bytes) -> u64 {
    match request {
        HBlockRequest::Read { units, .. } => units.len() as u64 * u64::from(UNIT_BYTES_MAX),
        HBlockRequest::ReadMany { blobs, .. } => read_many::room_for(blobs),
        _ => payload.len() as u64,
    }
}

fn check_units(units: &[u16]) -> Result<(), HBlockRefusal> {
    let are_distinct = units.is_sorted_by(|one, next| one < next)
        || BTreeSet::from_iter(units).len() == units.len();
    match (1..=UNITS_MAX).contains(&units.len()) && are_distinct {
        true => Ok(()),
        false => Err(malformed("some distinct units, within the limit")),
    }
}

fn malformed(reason: &str) -> HBlockRefusal {
    HBlockRefusal::Malformed {
        reason: reason.to_owned(),
    }
}

fn done() -> Answer {
    Ok((HBlockReply::Done, Bytes::new()))
}
