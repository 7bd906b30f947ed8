//! The keys and values of deduplication (docs/format/pages-state.md).

use hedgerow_env::{BlobName, Sequence, WriterId};
use hedgerow_protocol::{DomainId, Hook, Manifest, Pin, decode};

use crate::fields::{Put, Take};
use crate::shard::keys;
use crate::state::StateError;

pub(in crate::shard) fn put_name(put: Put, name: BlobName) -> Put {
    put.container(name.container)
        .u64(name.writer.0)
        .u64(name.sequence.0)
}

pub(in crate::shard) fn take_name(take: &mut Take<'_>) -> Result<BlobName, StateError> {
    Ok(BlobName {
        container: take.container()?,
        writer: WriterId(take.u64()?),
        sequence: Sequence(take.u64()?),
    })
}

pub(super) fn key_of_name(kind: u8, name: BlobName) -> Vec<u8> {
    put_name(Put::new(kind), name).done()
}

/// The key of a pin in a table that moves with its blob.
pub(in crate::shard) fn key_at_blob(kind: u8, pin: Pin) -> Vec<u8> {
    put_name(put_name(Put::new(kind), pin.blob), pin.by).done()
}

/// The key of a pin in a table that moves with its write.
pub(super) fn key_at_write(kind: u8, pin: Pin) -> Vec<u8> {
    put_name(put_name(Put::new(kind), pin.by), pin.blob).done()
}

/// Reads either kind of key.
pub(in crate::shard) fn pin_of_key(key: &[u8]) -> Result<Pin, StateError> {
    let mut take = Take::new(key, "pin key");
    let kind = take.u8()?;
    let (first, second) = (take_name(&mut take)?, take_name(&mut take)?);
    take.end()?;
    let (blob, by) = match kind {
        keys::PIN | keys::UNCONFIRMED_PIN => (first, second),
        _ => (second, first),
    };
    Ok(Pin { blob, by })
}

/// The value of a reference, or of an unconfirmed pin.
pub(super) fn number(value: &[u8]) -> Result<u64, StateError> {
    let mut take = Take::new(value, "pin");
    let number = take.u64()?;
    take.end()?;
    Ok(number)
}

pub(super) fn manifest(value: &[u8]) -> Result<Manifest, StateError> {
    decode(value).map_err(|error| StateError::Damaged(format!("manifest row: {error}")))
}

/// What a container's row says of deduplication. The default takes no bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(in crate::shard) struct SharingRow {
    /// The domain of its manifests, from the first on.
    pub(in crate::shard) domain: Option<DomainId>,
    /// Blocks of the entries and history rows that refer through the pins of its writes.
    pub(in crate::shard) referenced_blocks: u64,
    /// Its blobs that have a pin.
    pub(in crate::shard) pinned_blobs: u64,
    /// Their plain blocks.
    pub(in crate::shard) pinned_blocks: u64,
    /// Its disk was dropped: it goes with its last pin.
    pub(in crate::shard) is_orphan: bool,
}

impl SharingRow {
    pub(in crate::shard) fn has_pins(&self) -> bool {
        self.pinned_blobs > 0
    }

    /// The domain whose rules place the container, if it has pins.
    pub(in crate::shard) fn pinned_domain(&self) -> Option<DomainId> {
        self.domain.filter(|_| self.has_pins())
    }

    pub(in crate::shard) fn put(&self, put: Put) -> Put {
        put.u8(u8::from(self.domain.is_some()))
            .u64(self.domain.map_or(0, |domain| domain.0))
            .u64(self.referenced_blocks)
            .u64(self.pinned_blobs)
            .u64(self.pinned_blocks)
            .u8(u8::from(self.is_orphan))
    }

    pub(in crate::shard) fn take(take: &mut Take<'_>) -> Result<Self, StateError> {
        let (has_domain, domain) = (take.u8()? != 0, DomainId(take.u64()?));
        Ok(Self {
            domain: has_domain.then_some(domain),
            referenced_blocks: take.u64()?,
            pinned_blobs: take.u64()?,
            pinned_blocks: take.u64()?,
            is_orphan: take.u8()? != 0,
        })
    }
}

/// What the row of a blob with a manifest adds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::shard) struct Indexed {
    /// Without the dead grains, where those are counted.
    pub(in crate::shard) plain_blocks: u32,
    /// Its rows in the table of pins.
    pub(in crate::shard) pins: u64,
}

/// Where a hook leads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct HookRow {
    /// Tells the hooks of one slot apart.
    pub(super) hook: Hook,
    pub(super) blob: BlobName,
}

impl HookRow {
    pub(super) fn key(domain: DomainId, hook: Hook) -> Vec<u8> {
        let home = hook.home(domain);
        let put = Put::new(keys::HOOK).u64(home.family.0).u32(home.index.0);
        put.u16(hook.slot()).done()
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        put_name(Put::value().u64(self.hook.0), self.blob).done()
    }

    pub(super) fn decode(value: &[u8]) -> Result<Self, StateError> {
        let mut take = Take::new(value, "hook");
        let (hook, blob) = (Hook(take.u64()?), take_name(&mut take)?);
        take.end()?;
        Ok(Self { hook, blob })
    }
}

/// The hooks of a blob that other shards are still to add or remove.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct QueuedHooks {
    pub(super) is_live: bool,
    pub(super) domain: DomainId,
    pub(super) hooks: Vec<Hook>,
}

impl QueuedHooks {
    pub(super) fn encode(&self) -> Vec<u8> {
        let put = Put::new(u8::from(self.is_live)).u64(self.domain.0);
        let hooks = self.hooks.iter();
        hooks.fold(put, |put, hook| put.u64(hook.0)).done()
    }

    pub(super) fn decode(value: &[u8]) -> Result<Self, StateError> {
        let mut take = Take::new(value, "hook queue");
        let mut row = Self {
            is_live: take.u8()? != 0,
            domain: DomainId(take.u64()?),
            hooks: Vec::new(),
        };
        while !take.clone().rest().is_empty() {
            row.hooks.push(Hook(take.u64()?));
        }
        Ok(row)
    }
}
