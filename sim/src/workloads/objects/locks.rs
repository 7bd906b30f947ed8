//! Object lock, and how it meets expiry, in a versioned bucket of its own.
//!
//! Oracle `object-lock`: a version under a retention or a legal hold stays readable past its expiry.
//! Nobody deletes it or shortens a retention for compliance, and the root refuses to delete its bucket.
//! Once its lock has ended, the version can be deleted, or expires.
//!
//! Invariant: a version leaves [`State::locked`](super::workload::State) before its lock is lifted.

use std::sync::Arc;

use hedgerow_env::Random;
use hedgerow_protocol::{
    DeleteObject, ObjectError, ObjectHead, ObjectRange, ObjectRetention, Precondition, RootCommand,
    RootOutcome, Stamp, VersionChoice,
};

use super::calls::Session;
use super::clients::{LIFE_MS_MAX, release, wall_after};
use super::workload::{Kind, Known, Workload};
use super::{bodies, operator, overriding};
use crate::cluster::requests::ask;
use crate::failure::Failure;
use crate::plan::Release;
use crate::plan::streams::any;

pub(super) const ORACLE: &str = "object-lock";
const PAUSE_MS_MAX: u64 = 1_200;
/// A retention that outlasts every step of a clock: ten years.
const RETENTION_MS: u64 = 3_650 * 86_400_000;
/// Few locked versions, so that each is attacked often.
const LOCKED_MAX: usize = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Lock {
    Compliance,
    Governance,
    LegalHold,
}

/// A version whose lock was acknowledged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Locked {
    key: String,
    stamp: Stamp,
    lock: Lock,
}

/// Not in a rolling upgrade: at feature level 24 an unset `lock-override` refuses nothing.
pub(super) async fn work(workload: &Arc<Workload>) {
    let (mut random, mut bucket) = (workload.random("object locks", 0), None);
    while workload.cluster.plan().release == Release::Newest
        && workload.next_step(&mut random, PAUSE_MS_MAX).await
    {
        let Some(bucket) = &bucket else {
            bucket = operator::create(workload, Kind::Locked, &mut random).await;
            continue;
        };
        let own = Random::from_seed(random.bits());
        match random.below(10) {
            0 => release(workload, bucket).await,
            1 => attack_bucket(workload, bucket).await,
            2 if random.chance(1, 4) => Box::pin(overriding::revert(workload, &mut random)).await,
            _ => (workload.in_session(bucket, |session| step(session, own))).await,
        };
    }
}

async fn step(session: Session, mut random: Random) -> Option<()> {
    let (session, random) = (&session, &mut random);
    let locked = session.workload.with(|state| state.locked.clone());
    let Some(version) = any(random, locked.iter()) else {
        return put_locked(session, random).await;
    };
    match random.below(8) {
        0..3 if locked.len() < LOCKED_MAX => put_locked(session, random).await,
        0..2 => lift(session, &version).await,
        2 => put_retained_briefly(session, random).await,
        3 => cover(session, &version).await,
        4 => shorten(session, &version).await,
        _ => attack(session, &version, random.chance(1, 2)).await,
    }?;
    expect(session, &version).await
}

/// Raises a failure, unless the version's lock has been lifted meanwhile.
fn fail(workload: &Workload, version: &Locked, text: &str) -> Option<()> {
    if workload.with(|state| state.locked.contains(version)) {
        let Locked { key, stamp, lock } = version;
        let text = format!("version {stamp:?} of {key} is locked ({lock:?}), but {text}");
        (workload.cluster.alarm()).raise(Failure::correctness(ORACLE, text));
    }
    None
}

async fn update(
    session: &Session,
    (key, stamp): (&str, Stamp),
    edit: impl Fn(&mut ObjectHead) + Send + Sync,
) -> Result<ObjectHead, ObjectError> {
    let edit = |head: &mut ObjectHead| {
        edit(head);
        Ok(())
    };
    (session
        .bucket
        .update(key, VersionChoice::Exactly(stamp), false, edit))
    .await
}

async fn delete(session: &Session, version: &Locked, bypasses: bool) -> Result<(), ObjectError> {
    let deleting = session.bucket.delete(DeleteObject {
        key: version.key.clone(),
        version: VersionChoice::Exactly(version.stamp),
        bypass_retention: bypasses,
        ..DeleteObject::default()
    });
    deleting.await.map(drop)
}

/// Locks a new version as it is written, and lets it expire at once; or locks it afterwards.
async fn put_locked(session: &Session, random: &mut Random) -> Option<()> {
    let (tag, staged) = session.stage(bodies::small_size(random)).await?;
    let (key, mut attributes) = (format!("locked/{tag}"), bodies::attributes(tag));
    let has_compliance = (session.workload)
        .with(|state| (state.locked.iter()).any(|version| version.lock == Lock::Compliance));
    // That lock never ends, so one is enough.
    let locks = [Lock::Governance, Lock::LegalHold, Lock::Compliance];
    let lock = locks[random.index(locks.len() - usize::from(has_compliance))];
    let retention = (lock != Lock::LegalHold).then(|| ObjectRetention {
        until: wall_after(&session.workload, RETENTION_MS),
        is_compliance: lock == Lock::Compliance,
    });
    let locks = (retention, (lock == Lock::LegalHold).then_some(true));
    let is_locked_at_once = random.chance(2, 3);
    if is_locked_at_once {
        (attributes.retention, attributes.legal_hold) = locks;
        attributes.expires = Some(wall_after(&session.workload, 0));
    }
    let put = (session.bucket).put(&key, staged, attributes, Precondition::default());
    let stamp = session.answer(("put", &key, lock), put.await)?.stamp;
    if !is_locked_at_once {
        let locking = update(session, (&key, stamp), |head| {
            (head.attributes.retention, head.attributes.legal_hold) = locks;
        });
        session.answer(("lock", &key, lock), locking.await)?;
    }
    (session.workload).with(|state| state.locked.push(Locked { key, stamp, lock }));
    session.done("lock-object")
}

/// Writes a version that has to expire when its retention ends.
async fn put_retained_briefly(session: &Session, random: &mut Random) -> Option<()> {
    let (tag, staged) = session.stage(bodies::small_size(random)).await?;
    let (key, mut attributes) = (format!("locked/{tag}"), bodies::attributes(tag));
    attributes.expires = Some(wall_after(&session.workload, 0));
    attributes.retention = Some(ObjectRetention {
        until: wall_after(&session.workload, random.below(LIFE_MS_MAX)),
        is_compliance: true,
    });
    let put = (session.bucket).put(&key, staged, attributes, Precondition::default());
    let stamp = session.answer(("put", &key), put.await)?.stamp;
    (session.workload).with(|state| state.expiring.push((key, stamp)));
    session.done("retain-briefly")
}

/// Hides the version under a delete marker, which is allowed.
async fn cover(session: &Session, version: &Locked) -> Option<()> {
    let deleting = session.bucket.delete(DeleteObject {
        key: version.key.clone(),
        ..DeleteObject::default()
    });
    session.answer(("delete", &version.key), deleting.await)?;
    session.done("cover-locked")
}

async fn attack(session: &Session, version: &Locked, bypasses: bool) -> Option<()> {
    let bypasses = bypasses && version.lock != Lock::Governance;
    match delete(session, version, bypasses).await {
        Ok(()) => fail(&session.workload, version, "its deletion succeeded"),
        Err(ObjectError::Locked) => session.done("delete-refused"),
        failed => session.answer(("delete", version), failed),
    }
}

async fn shorten(session: &Session, version: &Locked) -> Option<()> {
    (version.lock == Lock::Compliance).then_some(())?;
    let shortening = update(session, (&version.key, version.stamp), |head| {
        if let Some(retention) = &mut head.attributes.retention {
            retention.until.0 -= 1;
        }
    });
    match shortening.await {
        Ok(_) => fail(&session.workload, version, "its retention was shortened"),
        Err(ObjectError::Locked) => session.done("shortening-refused"),
        failed => session.answer(("shorten", version), failed.map(drop)),
    }
}

/// Removes a legal hold, or bypasses a retention for governance, and deletes the version.
async fn lift(session: &Session, version: &Locked) -> Option<()> {
    (version.lock != Lock::Compliance).then_some(())?;
    (session.workload).with(|state| state.locked.retain(|other| other != version));
    if version.lock == Lock::LegalHold {
        let releasing = update(session, (&version.key, version.stamp), |head| {
            head.attributes.legal_hold = Some(false);
        });
        session.answer(("release", version), releasing.await)?;
    }
    match delete(session, version, version.lock == Lock::Governance).await {
        Err(ObjectError::Locked) => {
            let text = format!("{version:?} cannot be deleted, though its lock was lifted");
            (session.workload.cluster.alarm()).raise(Failure::correctness(ORACLE, text));
        }
        deleted => {
            session.answer(("delete", version), deleted)?;
            session.done("lift-lock");
        }
    }
    None
}

/// Proposes the deletion that a tenant's request leads to.
async fn attack_bucket(workload: &Workload, bucket: &Known) -> Option<()> {
    let version = workload.with(|state| state.locked.first().cloned())?;
    // A root that has lost its majority may forget the lock.
    workload.cluster.survival().spares_groups().then_some(())?;
    release(workload, bucket).await;
    let command = RootCommand::DeleteDisk { disk: bucket.id };
    let node = workload.console.any_node()?;
    let outcome = ask(workload.cluster.world(), &node, command).await?;
    (workload.console).note(format!("deleting {}: {outcome:?}", bucket.name));
    if !matches!(outcome, RootOutcome::Refused(_)) {
        let text = format!("the root deleted its bucket, {}", bucket.name);
        return fail(workload, &version, &text);
    }
    workload.count("bucket-deletion-refused");
    Some(())
}

/// Reads a locked version whole.
async fn expect(session: &Session, version: &Locked) -> Option<()> {
    let choice = VersionChoice::Exactly(version.stamp);
    match (session.open_version(&version.key, choice, ObjectRange::All)).await {
        Err(ObjectError::NoSuchKey | ObjectError::NoSuchVersion) => {
            fail(&session.workload, version, "a read does not find it")
        }
        opened => {
            let download = session.answer(("get", version), opened)?;
            session.verify(download, ObjectRange::All).await.map(drop)
        }
    }
}

/// On the healed cluster, with no clock behind: `None` unless all that is locked can be read, and all
/// whose retention has ended has expired.
pub(super) async fn check(session: &Session) -> Option<()> {
    let (locked, expiring) =
        (session.workload).with(|state| (state.locked.clone(), state.expiring.clone()));
    for version in &locked {
        expect(session, version).await?;
    }
    for (key, stamp) in expiring {
        match session
            .bucket
            .head(&key, VersionChoice::Exactly(stamp))
            .await
        {
            Err(ObjectError::NoSuchKey | ObjectError::NoSuchVersion) => {}
            found => {
                session.answer(("has not expired", &key), found);
                return None;
            }
        }
    }
    Some(())
}
