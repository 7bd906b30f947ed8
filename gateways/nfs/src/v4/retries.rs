//! [`Retries`]: recognises a change of names that a client sends again as a new request.
//!
//! A share stores the result of such a change under an id made of its session, slot and sequence
//! number. A client that is answered BADSESSION after a restart, or DELAY after an unknown outcome,
//! repeats the change under other numbers. This table gives the repetition the id of the original.
//!
//! Invariant: an entry is used only for the same change from the same address, and any other change
//! of that name from that address removes it.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use hedgerow_env::Instant;
use hedgerow_namespace::files::{FileHandle, RequestId, XattrChange};

use super::operations::Extended;
use super::request::Operation;
use super::wire::Opcode;

/// Longer than it takes to move a share and wait for its grace period.
const LIFETIME: Duration = Duration::from_mins(3);
/// A session has at most 64 requests in flight.
const ADDRESS_ENTRIES_MAX: usize = 256;
/// About 2 MiB.
const ENTRIES_MAX: usize = 16_384;

/// A change of names, or of an extended attribute.
#[derive(Debug, Clone, Copy)]
pub(super) struct NameChange {
    /// A hash of the directory and the name that it makes or removes.
    name: RequestId,
    /// Of a rename, the same for its source.
    source: Option<RequestId>,
    /// A hash of what it does.
    action: RequestId,
}

impl NameChange {
    /// What `operation` does with these current and saved file handles, if it changes names.
    pub(super) fn of(
        operation: &Operation,
        current: Option<FileHandle>,
        saved: Option<FileHandle>,
    ) -> Option<Self> {
        let (opcode, name, other): (_, &[u8], &[u8]) = match operation {
            Operation::Create(create) => (Opcode::CREATE, &create.name, b""),
            Operation::Open(open) => (Opcode::OPEN, open.created_name()?, b""),
            Operation::Remove(name) => (Opcode::REMOVE, name, b""),
            Operation::Link(name) => (Opcode::LINK, name, b""),
            Operation::Rename { from, to } => (Opcode::RENAME, to, from),
            Operation::Extended(Extended::ChangeXattr(name, change)) => match change {
                XattrChange::Create(value) => (Opcode::SETXATTR, name, value),
                XattrChange::Remove => (Opcode::REMOVEXATTR, name, b""),
                XattrChange::Set(value) | XattrChange::Replace(value) => {
                    (Opcode::SETATTR, name, value)
                }
                _ => return None,
            },
            _ => return None,
        };
        let saved = match opcode {
            Opcode::LINK | Opcode::RENAME => saved?.to_bytes(),
            _ => [0; FileHandle::BYTES],
        };
        Some(Self {
            name: RequestId::of(&[&current?.to_bytes(), name]),
            source: (opcode == Opcode::RENAME).then(|| RequestId::of(&[&saved, other])),
            action: RequestId::of(&[&opcode.0.to_be_bytes(), &saved, other]),
        })
    }
}

#[derive(Debug)]
struct Entry {
    action: RequestId,
    original: RequestId,
    since: Instant,
}

/// The changes whose repetition is expected.
#[derive(Debug, Default)]
pub(super) struct Retries(BTreeMap<(IpAddr, RequestId), Entry>);

impl Retries {
    /// Notes that `change` may have been executed as `original`. An earlier id of it is kept.
    pub(super) fn expect(
        &mut self,
        address: IpAddr,
        change: NameChange,
        original: RequestId,
        now: Instant,
    ) {
        let original = self.take(address, change).unwrap_or(original);
        let own = (address, RequestId([0; 16]))..=(address, RequestId([u8::MAX; 16]));
        if self.0.len() < ENTRIES_MAX && self.0.range(own).count() < ADDRESS_ENTRIES_MAX {
            let entry = Entry {
                action: change.action,
                original,
                since: now,
            };
            self.0.insert((address, change.name), entry);
        }
    }

    /// The id that `change` had before, if it is a repetition.
    pub(super) fn take(&mut self, address: IpAddr, change: NameChange) -> Option<RequestId> {
        let entry = self.0.remove(&(address, change.name));
        if let Some(source) = change.source {
            self.0.remove(&(address, source));
        }
        entry.and_then(|entry| (entry.action == change.action).then_some(entry.original))
    }

    pub(super) fn sweep(&mut self, now: Instant) {
        self.0.retain(|_, entry| now.since(entry.since) < LIFETIME);
    }
}
