//! Fetches blobs from other members, many in one request, and answers their fetches.
//!
//! Invariants: a blob is handed on only after every unit passed its digest; every name ends as
//! fetched or unavailable; a source that fails is not asked for those names again, so a silent one
//! costs a [`Fetch`] one time-out; a reply is no larger than that for the largest blob.
//! Does not: store anything, or choose sources (`sources` does).

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::{StreamExt as _, stream};
use hedgerow_env::{BlobName, Env, Instant, StoreId, event};
use hedgerow_protocol::{
    BLOB_BYTES_MAX, BlobHeader, HBlockRefusal, HBlockReply, HBlockRequest, encode,
};

use crate::background::{Direction, Step};
use crate::context::Context;
use crate::local::LocalStore;
use crate::ports::{BlobStore, Destination};
use crate::verify::verify_blob;

/// Reads of one step that are in flight at a time: small blobs are bound by latency.
pub(crate) const READS_IN_FLIGHT: usize = 4;
/// The longest that a fetch waits for its turn at the source. It takes up a request slot of the
/// connection meanwhile, which clients share.
const TURN_WAIT_MAX: Duration = Duration::from_secs(1);

/// A blob with its payload.
pub(crate) type Blob = (BlobHeader, Bytes);

/// The outcome of one round of a [`Fetch`].
#[derive(Debug, Default)]
pub(crate) struct Round {
    /// Sound copies.
    pub(crate) blobs: Vec<Blob>,
    /// Names that no source delivered.
    pub(crate) unavailable: Vec<BlobName>,
}

/// The fetch of some blobs that the same members hold.
pub(crate) struct Fetch<'a> {
    context: &'a Context,
    own: StoreId,
    urgent: bool,
    /// Some source was too busy to say what it has.
    met_busy_source: bool,
    /// Names, with the sources that have not failed for them.
    remaining: Vec<(Vec<BlobName>, Vec<StoreId>)>,
}

impl<'a> Fetch<'a> {
    /// Of 1 to `FETCH_NAMES_MAX` names, for the store `own`.
    pub(crate) fn new(
        context: &'a Context,
        own: StoreId,
        names: Vec<BlobName>,
        mut sources: Vec<StoreId>,
        urgent: bool,
    ) -> Self {
        assert!(!names.is_empty(), "a fetch names a blob");
        sources.retain(|source| *source != own);
        Self {
            context,
            own,
            urgent,
            met_busy_source: false,
            remaining: vec![(names, sources)],
        }
    }

    /// Asks sources until some names have an outcome; `None` when all have.
    pub(crate) async fn next(&mut self) -> Option<Round> {
        loop {
            let (mut names, sources) = self.remaining.pop()?;
            let Some(source) = self.context.choose_source(self.own, &sources) else {
                return Some(Round {
                    blobs: Vec::new(),
                    unavailable: names,
                });
            };
            let answers = self.ask(source, &names).await;
            let answers = answers.unwrap_or_else(|| vec![None; names.len()]);
            let rest = names.split_off(answers.len());
            let outcomes = names.into_iter().zip(&answers);
            let failed = outcomes.filter_map(|(name, blob)| blob.is_none().then_some(name));
            let others = sources.iter().copied().filter(|other| *other != source);
            let failed = (failed.collect(), others.collect());
            self.remaining.extend([(rest, sources), failed]);
            self.remaining.retain(|(names, _)| !names.is_empty());
            let blobs: Vec<Blob> = answers.into_iter().flatten().collect();
            if !blobs.is_empty() {
                let bytes = payload_bytes(&blobs);
                self.context.fetched_bytes.add(bytes);
                self.context.pace_fetch(bytes).await;
                let unavailable = Vec::new();
                return Some(Round { blobs, unavailable });
            }
        }
    }

    /// Whether every name has an outcome.
    pub(crate) fn is_finished(&self) -> bool {
        self.remaining.is_empty()
    }

    /// Whether a name may be unavailable only because a source was throttled or overloaded.
    pub(crate) fn met_busy_source(&self) -> bool {
        self.met_busy_source
    }

    /// Gives up the names that have no outcome yet.
    pub(crate) fn abandon(&mut self) -> Vec<BlobName> {
        let remaining = self.remaining.drain(..);
        remaining.flat_map(|(names, _)| names).collect()
    }

    /// What `source` has of the first of `names`, at least one; `None` without such an answer.
    async fn ask(&mut self, source: StoreId, names: &[BlobName]) -> Option<Vec<Option<Blob>>> {
        let (env, store) = (&self.context.env, source);
        let mut asking = Asking {
            context: self.context,
            source,
            answered: true,
        };
        let (to, timeout) = (Destination::Store(store), self.context.config.fetch_timeout);
        let many = HBlockRequest::FetchMany {
            store,
            names: names.to_vec(),
            urgent: self.urgent,
        };
        let answer = self
            .context
            .members
            .call(to, many, Bytes::new(), timeout)
            .await;
        asking.answered = answer.is_ok();
        self.met_busy_source |= matches!(
            answer,
            Ok((HBlockReply::Refused(HBlockRefusal::Busy { .. }), _))
        );
        let (headers, payload) = match answer {
            Ok((HBlockReply::Blobs(headers), payload)) => (headers, payload),
            failed => {
                let reply = failed.map(|(reply, _)| reply);
                event!(env, Debug, "hblock", "fetch from {source}: {reply:?}");
                return None;
            }
        };
        let blobs = unpack(names, headers, payload);
        if blobs.is_none() {
            event!(env, Warn, "hblock", "{source} sent damaged blobs");
        }
        blobs
    }
}

/// Counts a request against its source, also when the request is cancelled.
struct Asking<'a> {
    context: &'a Context,
    source: StoreId,
    answered: bool,
}

impl Drop for Asking<'_> {
    fn drop(&mut self) {
        self.context.source_ended(self.source, self.answered);
    }
}

/// Cuts a reply into its blobs; `None` unless it answers `names` and passes every digest.
fn unpack(
    names: &[BlobName],
    headers: Vec<Option<BlobHeader>>,
    mut payload: Bytes,
) -> Option<Vec<Option<Blob>>> {
    if headers.is_empty() || headers.len() > names.len() {
        return None;
    }
    let mut blobs = Vec::with_capacity(headers.len());
    for (name, header) in names.iter().zip(headers) {
        let Some(header) = header else {
            blobs.push(None);
            continue;
        };
        let length = usize::try_from(header.payload_bytes()).ok()?;
        if header.name != *name || length > payload.len() {
            return None;
        }
        let bytes = payload.split_to(length);
        verify_blob(&header, &bytes).ok()?;
        blobs.push(Some((header, bytes)));
    }
    Some(blobs)
}

/// The payload of `blobs` together.
pub(crate) fn payload_bytes(blobs: &[Blob]) -> u64 {
    blobs.iter().map(|(header, _)| header.payload_bytes()).sum()
}

/// The first of `names` that make one step, at least one, and the bytes of their payload.
pub(crate) async fn first_step<'a>(
    store: &dyn BlobStore,
    names: &'a [BlobName],
) -> (&'a [BlobName], u64) {
    let (mut payload_bytes, mut header_bytes) = (0, 0);
    for (count, name) in names.iter().enumerate() {
        let Ok(header) = store.read_header(*name).await else {
            continue;
        };
        header_bytes += u64::try_from(encode(&header).len()).expect("usize fits 64 bits");
        let with_it = payload_bytes + header.payload_bytes();
        if count > 0 && with_it + header_bytes > u64::from(BLOB_BYTES_MAX) {
            return (&names[..count], payload_bytes);
        }
        payload_bytes = with_it;
    }
    (names, payload_bytes)
}

/// Waits for the turn to read `bytes` for another member, leaving half of the time for the read.
pub(crate) async fn wait_for_turn(
    context: &Context,
    bytes: u64,
    urgent: bool,
    deadline: Instant,
) -> Result<Option<Step<'_>>, HBlockRefusal> {
    let limit = (deadline.since(context.env.now()) / 2).min(TURN_WAIT_MAX);
    let step = context.background.step(Direction::Outgoing, bytes, urgent);
    let waited = context.env.timeout(limit, step).await;
    waited.map_err(|_| HBlockRefusal::Busy {
        reason: "background work is throttled".to_owned(),
    })
}

/// Reads `names` into the reply to a `FetchMany`. Once half of the time to `deadline` has passed it
/// returns what it has: a disk that seeks for each blob would else never answer in time.
pub(crate) async fn read_many(
    env: &Env,
    local: &LocalStore,
    names: &[BlobName],
    deadline: Instant,
) -> Result<(HBlockReply, Bytes), HBlockRefusal> {
    let enough_at = env.now() + deadline.since(env.now()) / 2;
    let reads = stream::iter(names.to_vec()).map(|name| local.read_blob(name));
    let mut reads = reads.buffered(READS_IN_FLIGHT);
    let (mut headers, mut payloads) = (Vec::new(), Vec::new());
    loop {
        let next = match headers.is_empty() {
            true => reads.next().await,
            false => env.deadline(enough_at, reads.next()).await.unwrap_or(None),
        };
        let Some(read) = next else { break };
        match read {
            Ok((header, payload)) => {
                headers.push(Some(header));
                payloads.push(payload);
            }
            Err(HBlockRefusal::Missing | HBlockRefusal::Damaged) => headers.push(None),
            Err(refusal) => return Err(refusal),
        }
    }
    if payloads.len() == 1 {
        return Ok((HBlockReply::Blobs(headers), payloads.remove(0)));
    }
    let mut joined = BytesMut::with_capacity(payloads.iter().map(Bytes::len).sum());
    for payload in &payloads {
        joined.extend_from_slice(payload);
    }
    Ok((HBlockReply::Blobs(headers), joined.freeze()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{blob, name};

    #[test]
    fn a_reply_is_used_only_if_it_answers_the_request_and_is_sound() {
        let names = [name(1), name(2), name(3), name(4)];
        let (first, third) = (blob(1, 2), blob(3, 1));
        let headers = vec![Some(first.0.clone()), None, Some(third.0.clone())];
        let payload = [&first.1[..], &third.1[..]].concat();
        let unpacked =
            |names, payload: &[u8]| unpack(names, headers.clone(), Bytes::copy_from_slice(payload));
        let expected = vec![Some(first), None, Some(third)];
        assert_eq!(unpacked(&names, &payload), Some(expected));
        assert_eq!(unpacked(&names[1..], &payload), None, "other blobs");
        assert_eq!(unpacked(&names[..2], &payload), None, "too many");
        assert_eq!(unpacked(&names, &payload[..1500]), None, "too short");
        let mut flipped = payload.clone();
        flipped[1500] ^= 1;
        assert_eq!(unpacked(&names, &flipped), None);
        assert_eq!(unpack(&names, Vec::new(), Bytes::new()), None);
    }
}
