//! Which requests, commands and operations a run sends. CI compares them with all that are defined
//! (`xtask/src/ci/sent.rs`).
//!
//! A name is `Enum::Variant` for the enums of `hedgerow-protocol`, and `PROTOCOL::NUMBER` for NFS.
//! Invariant: watching changes no trace, and costs nothing until [`watch`] is called.

mod variants;

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

use bytes::Bytes;
use hedgerow_net::frame::{HEADER_BYTES, Header, Kind};
use hedgerow_nfs::rpc::program;
use hedgerow_protocol::{
    AdminRequest, Envelope, GroupRequest, HBlockRequest, NodeRequest, ObjectRequest, PeerCall,
    RootBatch, ShardBatch, ShareForward, decode,
};
use serde::Serialize;

use self::variants::Variants;

/// Enums and their variants. For NFS, a protocol and a number.
#[derive(Default)]
struct Seen {
    variants: BTreeSet<(&'static str, &'static str)>,
    numbers: BTreeSet<(&'static str, u32)>,
}

/// A process runs one seed at a time.
static SEEN: OnceLock<Mutex<Seen>> = OnceLock::new();

fn seen() -> Option<MutexGuard<'static, Seen>> {
    Some(SEEN.get()?.lock().unwrap_or_else(PoisonError::into_inner))
}

/// Begins to record what this process's runs send.
pub fn watch() {
    SEEN.get_or_init(Mutex::default);
}

/// The names of what was sent since the last call.
#[must_use]
pub fn take() -> Vec<String> {
    let seen = seen().map(|mut seen| std::mem::take(&mut *seen));
    let Seen { variants, numbers } = seen.unwrap_or_default();
    let variants = variants.iter().map(|(of, name)| format!("{of}::{name}"));
    let numbers = numbers.iter().map(|(of, number)| format!("{of}::{number}"));
    variants.chain(numbers).collect()
}

/// Records an operation of NFSv4.
pub(crate) fn note_nfs4(opcode: u32) {
    if let Some(mut seen) = seen() {
        seen.numbers.insert(("NFSv4", opcode));
    }
}

/// Records an operator's request, also one that is handed to a node without the network.
pub(crate) fn note_admin(request: &AdminRequest) {
    note(request);
    if let AdminRequest::WithErrorCodes { request } = request {
        note_encoded::<AdminRequest>(request);
    }
}

/// Records the request in one write on a stream, if there is one.
pub(crate) fn note_message(parts: &[Bytes]) {
    if SEEN.get().is_none() {
        return;
    }
    let start = prefix(parts, HEADER_BYTES);
    let header = start.first_chunk().and_then(|it| Header::decode(it).ok());
    match header {
        Some(header) if matches!(header.kind, Kind::Request | Kind::BlobRequest) => {
            let frame = prefix(parts, HEADER_BYTES + header.head_bytes as usize);
            note_head(&frame[HEADER_BYTES..]);
        }
        Some(_) => {}
        None => note_call(&start),
    }
}

fn prefix(parts: &[Bytes], length: usize) -> Vec<u8> {
    let mut bytes = Vec::new();
    for part in parts {
        bytes.extend_from_slice(&part[..part.len().min(length - bytes.len())]);
    }
    bytes
}

fn note(value: &impl Serialize) {
    if let Some(mut seen) = seen() {
        let walked = value.serialize(&mut Variants(&mut seen.variants));
        walked.expect("every value can be walked");
    }
}

fn note_encoded<T: Envelope>(bytes: &[u8]) {
    if let Ok(value) = decode::<T>(bytes) {
        note(&value);
    }
}

fn note_head(head: &[u8]) {
    match head.first_chunk().map(|kind| u16::from_le_bytes(*kind)) {
        Some(AdminRequest::KIND) => decode(head).iter().for_each(note_admin),
        Some(GroupRequest::KIND) => note_encoded::<GroupRequest>(head),
        Some(HBlockRequest::KIND) => note_encoded::<HBlockRequest>(head),
        Some(NodeRequest::KIND) => note_encoded::<NodeRequest>(head),
        Some(ObjectRequest::KIND) => note_encoded::<ObjectRequest>(head),
        Some(PeerCall::KIND) => note_encoded::<PeerCall>(head),
        Some(ShareForward::KIND) => note_encoded::<ShareForward>(head),
        _ => {
            note_batches::<RootBatch>(head);
            note_batches::<ShardBatch>(head);
        }
    }
}

/// Records the commands in a Raft message, which include those that a leader proposes by itself.
/// Raft's types are private, so a batch is found by its envelope and the length before that.
fn note_batches<T: Envelope>(head: &[u8]) {
    let envelope = [T::KIND.to_le_bytes(), T::VERSION.to_le_bytes()].concat();
    for at in (2..head.len()).filter(|at| head[*at..].starts_with(&envelope)) {
        // bincode writes a length in one byte, or from 251 on in two after a marker.
        let (low, high) = (head[at - 2], head[at - 1]);
        for length in [high.into(), u16::from_le_bytes([low, high])] {
            if let Some(batch) = head[at..].get(..length.into()) {
                note_encoded::<T>(batch);
            }
        }
    }
}

/// Records the procedure of an ONC RPC call (RFC 5531 9), which follows its record mark.
fn note_call(record: &[u8]) {
    let (words, _) = record.as_chunks();
    let words = Vec::from_iter(words.iter().map(|word| u32::from_be_bytes(*word)));
    let number = match words[..] {
        [_, _, 0, 2, program::NFS, 3, procedure, ..] => ("NFSv3", procedure),
        [_, _, 0, 2, program::NLM, 4, procedure, ..] => ("NLM", procedure),
        _ => return,
    };
    if let Some(mut seen) = seen() {
        seen.numbers.insert(number);
    }
}
