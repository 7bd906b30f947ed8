//! Recorded calls, decoded into one request and its answer for each blob or command.
//!
//! A call is taken as its server saw it, since that is what changed state. The caller's view is taken
//! where the call failed, and for look-ups, whose arrival decides what a proxy caches.

use bytes::Bytes;
use hedgerow_env::{BlobName, ContainerId, GroupId, StoreId};
use hedgerow_protocol::{
    BlobHeader, Change, Envelope, GroupBody, GroupReply, GroupRequest, HBlockReply, HBlockRequest,
    MapView, NameState, SERVICE_GROUP, SERVICE_HBLOCK, Seal, SealPage, ShardCommand, ShardOutcome,
    ShardReply, ShardRequest, UnitRecord, decode,
};

use crate::world::{Call, NodeIndex};

/// An answer, or why there was none.
pub(super) type Answer<T> = Result<T, String>;

#[derive(Debug, Clone)]
pub(super) struct Exchange {
    pub(super) began_ns: u64,
    /// When it ended; if it never did, when it began.
    pub(super) at_ns: u64,
    pub(super) caller: NodeIndex,
    pub(super) server: NodeIndex,
    /// Whether this is the server's view.
    pub(super) is_served: bool,
    pub(super) what: What,
}

/// A blob as it was sent. Its payload is empty if that was not kept.
#[derive(Debug, Clone)]
pub(super) struct Blob {
    pub(super) header: BlobHeader,
    pub(super) payload: Bytes,
}

#[derive(Debug, Clone)]
pub(super) enum What {
    Store(StoreId, Blob, Answer<()>),
    /// A member stores a blob and forwards it, for a write quorum; answers who holds it.
    Coordinate(StoreId, Blob, u8, Answer<Vec<StoreId>>),
    /// Answers whether the units that it returned match their digests, if their bytes were kept.
    Read(StoreId, BlobName, Answer<Option<bool>>),
    Fetch(StoreId, BlobName, Answer<()>),
    Seal(Seal, Answer<SealPage>),
    Command(GroupId, Box<ShardCommand>, Answer<ShardOutcome>),
    Lookup(ContainerId, MapView),
    /// What a shard told a store.
    Feed(StoreId, Change),
}

/// The exchanges of `calls`, in the order of their ends.
pub(super) fn decode_all(calls: &[Call]) -> Vec<Exchange> {
    let mut all = Vec::new();
    for call in calls {
        let Some(peer) = node_at(&call.peer) else {
            continue;
        };
        let found = match call.service.0 {
            SERVICE_HBLOCK => of_member(call),
            SERVICE_GROUP => of_shard(call),
            _ => None,
        };
        let has_failed = matches!(call.end, Some((_, Err(_))));
        let is_taken = |what: &What| match what {
            What::Lookup(..) => !call.is_served,
            _ => call.is_served || has_failed,
        };
        let (caller, server) = match call.is_served {
            true => (peer, call.node),
            false => (call.node, peer),
        };
        let taken = found.into_iter().flatten().filter(is_taken);
        all.extend(taken.map(|what| Exchange {
            began_ns: call.began_ns,
            at_ns: call.end.as_ref().map_or(call.began_ns, |(at_ns, _)| *at_ns),
            caller,
            server,
            is_served: call.is_served,
            what,
        }));
    }
    all.sort_by_key(|exchange| exchange.at_ns);
    all
}

/// The scenario's nodes listen at `node-N:PORT`.
fn node_at(address: &str) -> Option<NodeIndex> {
    let (number, _port) = address.strip_prefix("node-")?.split_once(':')?;
    number.parse().ok().map(NodeIndex)
}

fn reply_of<T: Envelope>(call: &Call) -> Answer<(T, Bytes)> {
    let (_, outcome) = (call.end.as_ref()).ok_or("the call was cancelled, or the node stopped")?;
    let message = outcome.clone()?;
    let reply = decode(&message.head).map_err(|error| error.to_string())?;
    Ok((reply, message.payload))
}

fn of_member(call: &Call) -> Option<Vec<What>> {
    let mut payload = call.request.payload.clone();
    let mut blob = |header: BlobHeader| {
        let length = usize::try_from(header.payload_bytes()).unwrap_or(usize::MAX);
        let payload = payload.split_to(length.min(payload.len()));
        Blob { header, payload }
    };
    let reply = reply_of(call).and_then(|reply| match reply {
        (HBlockReply::Refused(refusal), _) => Err(refusal.to_string()),
        reply => Ok(reply),
    });
    let nth = |at: usize| match reply.as_ref().map_err(Clone::clone)? {
        (HBlockReply::StoredMany(all), _) => match all.get(at) {
            Some(Err(refusal)) => Err(refusal.to_string()),
            _ => Ok(()),
        },
        (HBlockReply::Blobs(all), _) => match all.get(at) {
            Some(Some(_)) => Ok(()),
            Some(None) => Err("it is missing or damaged here".to_owned()),
            None => Err("the reply was full".to_owned()),
        },
        _ => Ok(()),
    };
    Some(match decode(&call.request.head).ok()? {
        HBlockRequest::Store { store, header, .. } => {
            vec![What::Store(store, blob(header), nth(0))]
        }
        HBlockRequest::StoreInReserve { store, blob: one } => {
            vec![What::Store(store, blob(one.header), nth(0))]
        }
        HBlockRequest::StoreMany { store, blobs } => (blobs.into_iter().enumerate())
            .map(|(at, one)| What::Store(store, blob(one.header), nth(at)))
            .collect(),
        HBlockRequest::Write {
            store,
            header,
            write_quorum,
            ..
        } => {
            let holders = reply.map(|(reply, _)| match reply {
                HBlockReply::Written { acknowledged } => acknowledged,
                _ => Vec::new(),
            });
            vec![What::Coordinate(store, blob(header), write_quorum, holders)]
        }
        HBlockRequest::Read { store, name, .. } => {
            let is_intact = reply.map(|reply| match reply {
                (HBlockReply::Units(units), bytes) => are_intact(&units, &bytes),
                _ => None,
            });
            vec![What::Read(store, name, is_intact)]
        }
        HBlockRequest::ReadMany { store, blobs } => reads_of_many(store, &blobs, reply),
        HBlockRequest::FetchMany { store, names, .. } => (names.into_iter().enumerate())
            .map(|(at, name)| What::Fetch(store, name, nth(at)))
            .collect(),
        HBlockRequest::Seal(seal) => {
            let page = reply.map(|(reply, _)| match reply {
                HBlockReply::Sealed(page) => page,
                _ => SealPage::default(),
            });
            vec![What::Seal(seal, page)]
        }
        _ => return None,
    })
}

fn reads_of_many(
    store: StoreId,
    blobs: &[hedgerow_protocol::BlobToRead],
    reply: Result<(HBlockReply, bytes::Bytes), String>,
) -> Vec<What> {
    let mut start = 0;
    let mut is_intact = |at: usize| match reply.as_ref().map_err(Clone::clone)? {
        (HBlockReply::UnitsOfMany(all), bytes) => {
            let units = all.get(at).ok_or("the reply was full")?;
            let units = units.as_ref().ok_or("it is missing or damaged here")?;
            let stored = bytes.get(start..).unwrap_or_default();
            start += units
                .iter()
                .map(|it| it.stored_bytes as usize)
                .sum::<usize>();
            Ok(are_intact(units, stored))
        }
        _ => Ok(None),
    };
    let reads = blobs.iter().enumerate();
    (reads.map(|(at, blob)| What::Read(store, blob.name, is_intact(at)))).collect()
}

fn are_intact(units: &[UnitRecord], mut bytes: &[u8]) -> Option<bool> {
    let mut is_intact = true;
    for unit in units {
        let stored = bytes.split_off(..usize::try_from(unit.stored_bytes).ok()?)?;
        is_intact &= unit.digest_of(stored) == unit.digest;
    }
    Some(is_intact)
}

fn of_shard(call: &Call) -> Option<Vec<What>> {
    let GroupRequest { group, body } = decode(&call.request.head).ok()?;
    let GroupBody::Shard(request) = body else {
        return None;
    };
    let reply = match reply_of(call) {
        Ok((GroupReply::Shard(ShardReply::Refused(refusal)), _)) => Err(refusal.to_string()),
        Ok((GroupReply::Shard(reply), _)) => Ok(reply),
        Ok((GroupReply::Unknown { reason }, _)) | Err(reason) => Err(reason),
        // The caller asks another replica, or asks again.
        Ok(_) => return None,
    };
    Some(match (request, reply) {
        (ShardRequest::Propose(commands), reply) => {
            let outcome = |at: usize| match reply.as_ref().map_err(Clone::clone)? {
                ShardReply::Outcomes(all) if at < all.len() => Ok(all[at].clone()),
                _ => Err("the reply has no outcome".to_owned()),
            };
            let commands = commands.into_iter().map(Box::new).enumerate();
            (commands.map(|(at, command)| What::Command(group, command, outcome(at)))).collect()
        }
        (ShardRequest::Lookup { container, .. }, Ok(ShardReply::View(view))) => {
            vec![What::Lookup(container, view)]
        }
        (ShardRequest::Pull { store, .. }, Ok(ShardReply::Changes { changes, .. })) => {
            Vec::from_iter(changes.into_iter().map(|change| What::Feed(store, change)))
        }
        (ShardRequest::Names { store, names }, Ok(ShardReply::Names(states))) => {
            let named = names.into_iter().zip(states);
            let collected = named.filter(|(_, state)| *state == NameState::Collected);
            let change = |name: BlobName| Change::Collected {
                container: name.container,
                writer: name.writer,
                sequences: vec![name.sequence],
            };
            Vec::from_iter(collected.map(|(name, _)| What::Feed(store, change(name))))
        }
        _ => return None,
    })
}
