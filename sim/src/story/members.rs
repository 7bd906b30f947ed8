//! What the members did with the blobs of a story: storing, copying, sealing and reading them.

use std::collections::BTreeSet;

use hedgerow_env::BlobName;
use hedgerow_protocol::{MapTarget, Seal, SealPage};

use super::exchanges::{Answer, Blob, Exchange, What};
use super::steps::{Kind, Steps, Weight};
use super::trail::{Trail, offset_in, sent, tag_in};
use crate::world::{EventKind, TraceEvent};

/// What the server did, in the past tense.
type Deed = (Weight, String);

pub(super) fn tell(trail: &Trail<'_>, recorded: &[TraceEvent], steps: &mut Steps) {
    let with_block = blobs_with_block(trail);
    let is_followed = |blob: &Blob| trail.follows(blob.header.name);
    let mut holders = BTreeSet::new();
    for exchange in trail.exchanges_during() {
        let (request, deed) = match &exchange.what {
            What::Store(store, blob, answer) if is_followed(blob) => {
                let is_new = answer.is_ok() && holders.insert((*store, blob.header.name));
                let received_ns = first_received_ns(trail, exchange, blob.header.name);
                let is_synced = !is_new || has_synced(exchange, received_ns, recorded);
                let name = match (blob.header.position(), trail.blob(blob.header.name)) {
                    (Some(position), name) => format!("fragment {position} of {name}"),
                    (None, name) => name,
                };
                let deed = answer.clone().map(|()| stored(&name, is_new, is_synced));
                (format!("store {name}"), deed)
            }
            What::Coordinate(store, blob, quorum, answer) if is_followed(blob) => {
                holders.insert((*store, blob.header.name));
                let name = trail.blob(blob.header.name);
                let deed = answer.clone().map(|stores| {
                    let stores = trail.stores(&stores);
                    let text = format!("coordinated {name} (write quorum {quorum}) and reported it durable on {stores}");
                    (Weight::Essential, text)
                });
                (format!("replicate {name}"), deed)
            }
            What::Read(store, name, answer) if with_block.contains(name) => {
                let is_reading = trail.is_reading(exchange.at_ns);
                if !is_reading && !trail.follows(*name) {
                    continue;
                }
                let name = trail.copy(*store, *name);
                let deed = answer
                    .clone()
                    .map(|intact| read(exchange, &name, intact, is_reading));
                (format!("read {name}"), deed)
            }
            What::Fetch(store, name, answer) if trail.follows(*name) => {
                let (name, to) = (trail.copy(*store, *name), exchange.caller);
                let deed = (Weight::Notable, format!("sent a copy of {name} to {to}"));
                (
                    format!("send a copy of {name}"),
                    answer.clone().map(|()| deed),
                )
            }
            What::Seal(seal, answer) => match sealed(trail, seal, answer, exchange.at_ns) {
                Some(deed) => (format!("seal writer {} for recovery", seal.writer), deed),
                None => continue,
            },
            _ => continue,
        };
        add(trail, exchange, &request, deed, steps);
    }
    tell_wrong_bytes(trail, steps);
}

fn add(
    trail: &Trail<'_>,
    exchange: &Exchange,
    request: &str,
    deed: Answer<Deed>,
    steps: &mut Steps,
) {
    let (caller, server) = (exchange.caller, exchange.server);
    let is_reading = trail.is_reading(exchange.at_ns);
    let (node, weight, text) = match deed {
        Ok((weight, text)) => (server, weight, text),
        Err(why) if exchange.is_served => {
            let weight = if is_reading {
                Weight::Essential
            } else {
                Weight::Notable
            };
            (
                server,
                weight,
                format!("was asked to {request}, and did not confirm it: {why}"),
            )
        }
        Err(why) => {
            let weight = if is_reading {
                Weight::Notable
            } else {
                Weight::Detail
            };
            (
                caller,
                weight,
                format!("asked {server} to {request} and got no answer: {why}"),
            )
        }
    };
    steps.add(exchange.at_ns, (Kind::Member, weight), Some(node), text);
}

fn stored(name: &str, is_new: bool, is_synced: bool) -> Deed {
    match (is_new, is_synced) {
        (false, _) => (Weight::Background, format!("acknowledged {name} again")),
        (true, true) => (Weight::Essential, format!("stored and acknowledged {name}")),
        (true, false) => {
            let text = format!("acknowledged {name} with no fsync since receiving it");
            (Weight::Essential, text)
        }
    }
}

/// When the server of `call` first got the blob, by this call or an earlier one.
fn first_received_ns(trail: &Trail<'_>, call: &Exchange, name: BlobName) -> u64 {
    let brings_it = |one: &&Exchange| match &one.what {
        What::Store(_, blob, _) | What::Coordinate(_, blob, ..) => {
            one.server == call.server && blob.header.name == name
        }
        What::Fetch(_, fetched, _) => one.caller == call.server && *fetched == name,
        _ => false,
    };
    let calls = trail.exchanges.iter().filter(brings_it);
    calls.fold(call.began_ns, |first_ns, one| first_ns.min(one.began_ns))
}

/// Whether any fsync ended on the server between `received_ns` and its answer.
fn has_synced(exchange: &Exchange, received_ns: u64, recorded: &[TraceEvent]) -> bool {
    let first = recorded.partition_point(|event| event.at_ns <= received_ns);
    let meanwhile = recorded[first..].iter();
    let mut meanwhile = meanwhile.take_while(|event| event.at_ns <= exchange.at_ns);
    // A recording that was too long has lost its oldest events, and says nothing about them.
    first == 0
        || meanwhile.any(|one| one.kind == EventKind::DiskSync && one.node == Some(exchange.server))
}

fn read(exchange: &Exchange, name: &str, is_intact: Option<bool>, is_reading: bool) -> Deed {
    let text = format!("served a read of {name} to {}", exchange.caller);
    match (is_intact, is_reading) {
        (Some(false), _) => (
            Weight::Essential,
            format!("{text}; the bytes do not match their digest"),
        ),
        (Some(true), true) => (
            Weight::Essential,
            format!("{text}; the bytes match their digest"),
        ),
        (None, true) => (Weight::Essential, text),
        (_, false) => (Weight::Background, text),
    }
}

/// `None` if the seal is about neither the write's log blob nor a blob that still waits for its commit.
fn sealed(
    trail: &Trail<'_>,
    seal: &Seal,
    answer: &Answer<SealPage>,
    at_ns: u64,
) -> Option<Answer<Deed>> {
    let logged = trail.logged.filter(|it| it.container == seal.container);
    let blob = logged.or_else(|| super::shard::uncommitted(trail, at_ns))?;
    let is_on_page = |page: &SealPage| page.next.is_none_or(|next| blob.sequence < next);
    let is_about_it = (seal.container, seal.writer) == (blob.container, blob.writer)
        && seal.from <= blob.sequence
        && answer.as_ref().map_or(true, is_on_page);
    is_about_it.then(|| {
        let page = answer.as_ref().map_err(Clone::clone)?;
        let listed = match page.held.iter().any(|header| header.name == blob) {
            true => "listed",
            false if page.damaged.contains(&blob.sequence) => "listed a damaged copy of",
            false => "did not list",
        };
        let (writer, name) = (seal.writer, trail.blob(blob));
        let purpose = logged.map_or("recovery", |_| "the replay of its log");
        let text = format!("sealed writer {writer} for {purpose} and {listed} {name}");
        Ok((Weight::Essential, text))
    })
}

/// The followed blobs, and all others that have the wrongly read block or to which it was mapped.
fn blobs_with_block(trail: &Trail<'_>) -> BTreeSet<BlobName> {
    let mut names = BTreeSet::from_iter(trail.blobs.iter().copied().chain(trail.logged));
    let Some((location, _)) = &trail.wrong_read else {
        return names;
    };
    let blobs = sent(trail.exchanges).map(|(_, blob)| blob);
    let own = blobs.filter(|blob| blob.header.name.container == trail.container);
    let having = own.filter(|blob| offset_in(blob, location).is_some());
    names.extend(having.map(|blob| blob.header.name));
    for exchange in trail.exchanges_during() {
        if let Some((MapTarget::Data { blob, .. }, _)) = super::shard::looked_up(trail, exchange) {
            names.insert(blob);
        }
    }
    names
}

/// Tells of each followed blob that was sent with other bytes for the block than the client wrote.
fn tell_wrong_bytes(trail: &Trail<'_>, steps: &mut Steps) {
    let (Some((location, _)), Some(write)) = (&trail.wrong_read, trail.write) else {
        return;
    };
    for name in BTreeSet::from_iter(&trail.blobs) {
        let copies = sent(trail.exchanges).filter(|(_, blob)| blob.header.name == *name);
        if let Some((first, blob)) = copies.min_by_key(|(exchange, _)| exchange.began_ns)
            && trail.during.contains(&first.began_ns)
            && tag_in(blob, location).is_some_and(|tag| tag != write.tag)
        {
            let name = trail.blob(*name);
            let text = format!("sent {name} with other bytes for the block than the client wrote");
            let essential = (Kind::Member, Weight::Essential);
            steps.add(first.began_ns, essential, Some(first.caller), text);
        }
    }
}
