//! Clients: each step goes to another node, which holds the bucket or passes the requests on.

use std::sync::Arc;

use bytes::Bytes;
use hedgerow_env::{Random, WallTime};
use hedgerow_protocol::{ObjectAction, ObjectRange, Precondition};

use super::calls::Session;
use super::workload::{Kind, Known, Workload};
use super::{bodies, folders, uploads, versions};
use crate::oracles::keys::{ABSENT, Found, KEYS};
use crate::world::wall_time;

const PAUSE_MS_MAX: u64 = 400;
/// The keys of objects that expire by their own attribute, and by their bucket's rule. Wall clocks
/// step, so these are no registers; the first have to go in the end. The others may stay until the
/// next daily scan, if they are written after the rule's date.
pub(super) const EXPIRING: [&str; 2] = ["expiring/", "ruled/"];
/// Objects expire at most so long after they are written.
pub(super) const LIFE_MS_MAX: u64 = 8_000;
/// The longest pause of a slow client.
const STALL_MS_MAX: u64 = 4_000;

pub(super) async fn work(workload: &Arc<Workload>, number: u64) {
    let mut random = workload.random("object client", number);
    while workload.next_step(&mut random, PAUSE_MS_MAX).await {
        let Some(bucket) = workload.any_bucket(&mut random) else {
            continue;
        };
        if random.chance(1, 60) {
            release(workload, &bucket).await;
        } else {
            let own = Random::from_seed(random.bits());
            (workload.in_session(&bucket, |session| step(session, own))).await;
        }
    }
}

async fn step(session: Session, mut random: Random) -> Option<()> {
    let (session, random) = (&session, &mut random);
    let (key, size) = (random.below(KEYS), bodies::small_size(random));
    let seen = session.known.seen.get(&key).copied().unwrap_or(ABSENT);
    let is_versioned = session.known.kind == Kind::Versioned;
    match random.below(40) {
        0 => session.put(key, Found::Anything, 0).await,
        1..9 => session.put(key, Found::Anything, size).await,
        9..14 => session.put(key, Found::Is(seen), size).await,
        14 | 15 => session.put(key, Found::Is(ABSENT), size).await,
        16 if seen != ABSENT => session.delete(key, Found::Is(seen)).await,
        16..19 => session.delete(key, Found::Anything).await,
        19..24 => session.get(key, ObjectRange::All).await,
        24..27 => session.get(key, any_range(random)).await,
        27..31 => session.list([1, 2, 1000, 1000][random.index(4)]).await,
        31..34 => uploads::upload(session, key, Found::Is(seen), random).await,
        34 => use_stage(session, key, random).await,
        35 | 36 if is_versioned => versions::stack(session, random).await,
        37 if is_versioned && session.has_wide_draws() && random.chance(1, 2) => {
            Box::pin(folders::step(session, random)).await
        }
        _ if is_versioned => versions::read_any(session, random).await,
        35 | 36 => put_expiring(session, random).await,
        _ => session.get(key, ObjectRange::All).await,
    }
}

fn any_range(random: &mut Random) -> ObjectRange {
    let (from, length) = (random.below(4_000), 1 + random.below(20_000));
    match random.below(3) {
        0 => ObjectRange::Suffix(length),
        _ => ObjectRange::Between(from, from + length),
    }
}

/// Discards a stage after a while, or publishes it and reads it slowly while it is overwritten.
async fn use_stage(session: &Session, key: u64, random: &mut Random) -> Option<()> {
    let size = session.staged_size(random)?;
    if random.chance(1, 3) {
        let staged = session.stage(size).await?;
        session.sleep_ms(random.below(STALL_MS_MAX)).await;
        drop(staged);
        return session.done("discard-stage");
    }
    session.put(key, Found::Anything, size).await?;
    let range = match session.has_wide_draws() && random.chance(1, 2) {
        // Mostly from within the first piece to within the last.
        true => ObjectRange::Between(random.below(size / 3), size - random.below(size / 30)),
        false => ObjectRange::All,
    };
    let download = session.open_key(key, range).await??;
    if random.chance(2, 3) {
        let size = bodies::small_size(random);
        session.put(key, Found::Anything, size).await;
    }
    session.sleep_ms(random.below(STALL_MS_MAX)).await;
    session.verify(download, range).await?;
    session.done("slow-read")
}

/// The true time `ms` from now.
pub(super) fn wall_after(workload: &Workload, ms: u64) -> WallTime {
    WallTime(wall_time(workload.cluster.world().now_ns()).0 + ms)
}

async fn put_expiring(session: &Session, random: &mut Random) -> Option<()> {
    let (tag, staged) = session.stage(bodies::small_size(random)).await?;
    let (way, mut attributes) = (random.index(EXPIRING.len()), bodies::attributes(tag));
    let expires = wall_after(&session.workload, random.below(LIFE_MS_MAX));
    attributes.expires = (way == 0).then_some(expires);
    let key = format!("{}{}", EXPIRING[way], random.below(KEYS));
    let put = session.put_object(&key, (tag, staged), attributes, Precondition::default());
    session.answer(("put", &key), put.await)?;
    session.done("put-expiring")
}

/// Has the holder release the bucket, so that the next request attaches it elsewhere.
pub(super) async fn release(workload: &Workload, bucket: &Known) -> Option<()> {
    let name = bucket.name.clone();
    let releasing = |store: hedgerow_namespace::ObjectStore| async move {
        let entry = store.service().find(&name, true).await.ok()?;
        let released = (store.service()).call(&entry, ObjectAction::Release, Bytes::new());
        released.await.ok().map(drop)
    };
    workload.on_any_node(releasing).await
}
