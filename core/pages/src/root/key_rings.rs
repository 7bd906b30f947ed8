//! Key rings and the name of the current master key. Feature level 8; docs/protocol/encryption.md.
//!
//! | kind | key | value |
//! | --- | --- | --- |
//! | 100 ring | ring | key ring |
//! | 101 ring of a disk | family, disk | ring |
//! | 102 disk of a ring | ring, disk | nothing |
//! | 103 shared ring | tenant, cipher | ring |
//! | 104 master key | | its name |
//!
//! Invariants: a family's ring never changes, nor do a ring's keys; a ring stays until the last of
//! its disks is gone from every shard; keys are stored only under the current master key, so a
//! rotation that has passed over all rings has missed none.
//! Does not: wrap or unwrap. It takes a proxy's word that rewrapped keys are the same.

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{
    FamilyId, Knob, MASTER_KEY_NAME_BYTES_MAX, TenantId, VirtualDiskId, WRAPPED_BYTES_MAX,
};
use hedgerow_protocol::{
    DiskRecord, Encryption, Extensions, KEY_PAGE_MAX, KeyCommand, KeyPage, KeyQuery, KeyRing,
    KeyRingId, RefusalKind, RingKeys, RootOutcome, WrappedKeys, encode,
};

use super::keys;
use super::tables::{self, Stop, invalid, refusal};
use crate::fields::{Put, after_prefix};
use crate::state::{StateError, Update, View};

const RING: u8 = 100;
const RING_OF_DISK: u8 = 101;
const DISK_OF_RING: u8 = 102;
const SHARED_RING: u8 = 103;
const MASTER: u8 = 104;

fn ring_key(ring: KeyRingId) -> Vec<u8> {
    Put::new(RING).u64(ring.0).done()
}

fn of_family(family: FamilyId) -> Put {
    Put::new(RING_OF_DISK).u64(family.0)
}

fn of_ring(ring: KeyRingId) -> Put {
    Put::new(DISK_OF_RING).u64(ring.0)
}

fn shared_key(tenant: TenantId, cipher: Encryption) -> Vec<u8> {
    let cipher = match cipher {
        Encryption::None => 0,
        Encryption::XChaCha20Poly1305 => 1,
        Encryption::Aes256Gcm => 2,
    };
    Put::new(SHARED_RING).u32(tenant.0).u8(cipher).done()
}

/// The value of the first row whose key begins with `prefix`.
fn first(view: &dyn View, prefix: Put) -> Result<Option<Vec<u8>>, StateError> {
    let prefix = prefix.done();
    let found = view.scan(&prefix, &after_prefix(&prefix), 1)?.pop();
    Ok(found.map(|(_, value)| value.to_vec()))
}

/// The ring of a family, if it has one.
pub(super) fn ring_of(view: &dyn View, family: FamilyId) -> Result<Option<KeyRingId>, StateError> {
    let value = first(view, of_family(family))?;
    let number = value.map(|value| tables::number(&value)).transpose()?;
    Ok(number.map(KeyRingId))
}

fn read(view: &dyn View, ring: KeyRingId) -> Result<Option<KeyRing>, StateError> {
    tables::read(view, &ring_key(ring))
}

fn write(state: &mut dyn Update, ring: &KeyRing) -> Result<(), StateError> {
    state.put(&ring_key(ring.ring), &encode(ring))
}

fn master(view: &dyn View) -> Result<Option<String>, StateError> {
    let name = view.get(&keys::kind(MASTER))?;
    Ok(name.map(|name| String::from_utf8_lossy(&name).into_owned()))
}

/// Gives a new disk its family's ring, its tenant's if it deduplicates, or else a new one.
pub(super) fn join(state: &mut dyn Update, record: &DiskRecord) -> Result<(), StateError> {
    if !record.policy.has_key_ring() {
        return Ok(());
    }
    let ring = match ring_of(state, record.family)? {
        Some(ring) => ring,
        None => ring_of_new_family(state, record)?,
    };
    let disk = record.disk.0;
    tables::write_number(state, &of_family(record.family).u64(disk).done(), ring.0)?;
    state.put(&of_ring(ring).u64(disk).done(), &[])
}

fn ring_of_new_family(
    state: &mut dyn Update,
    record: &DiskRecord,
) -> Result<KeyRingId, StateError> {
    let (ring, cipher) = (KeyRingId(record.family.0), record.policy.encryption);
    let shared_by = record.policy.deduplication.then_some(record.tenant);
    if let Some(tenant) = shared_by {
        let key = shared_key(tenant, cipher);
        if let Some(shared) = tables::read_number(state, &key)? {
            return Ok(KeyRingId(shared));
        }
        tables::write_number(state, &key, ring.0)?;
    }
    let new = KeyRing {
        ring,
        cipher,
        shared_by,
        keys: None,
        extensions: Extensions::default(),
    };
    write(state, &new)?;
    Ok(ring)
}

/// Takes a disk of which nothing is left from its ring, and removes a ring without disks.
pub(super) fn leave(state: &mut dyn Update, record: &DiskRecord) -> Result<(), StateError> {
    if !record.policy.has_key_ring() {
        return Ok(());
    }
    let own = of_family(record.family).u64(record.disk.0).done();
    let Some(ring) = tables::read_number(state, &own)?.map(KeyRingId) else {
        return Ok(());
    };
    state.delete(&own)?;
    state.delete(&of_ring(ring).u64(record.disk.0).done())?;
    if first(state, of_ring(ring))?.is_some() && !active(Mutant::RingDroppedEarly) {
        return Ok(());
    }
    if let Some(unused) = read(state, ring)?
        && let Some(tenant) = unused.shared_by
    {
        state.delete(&shared_key(tenant, unused.cipher))?;
    }
    state.delete(&ring_key(ring))
}

pub(super) fn apply(state: &mut dyn Update, command: &KeyCommand) -> Result<RootOutcome, Stop> {
    match command {
        KeyCommand::SetMaster { seen, master } => set_master(state, seen.as_deref(), master)?,
        KeyCommand::Fill { ring, keys } => fill(state, *ring, keys)?,
        KeyCommand::Rewrap { ring, seen, keys } => rewrap(state, *ring, seen, keys)?,
    }
    Ok(RootOutcome::Done)
}

fn master_changed() -> Stop {
    refusal(RefusalKind::CHANGED, "the master key was changed meanwhile")
}

fn set_master(state: &mut dyn Update, seen: Option<&str>, name: &str) -> Result<(), Stop> {
    if !(1..=MASTER_KEY_NAME_BYTES_MAX).contains(&name.len()) || name.contains(char::is_control) {
        let reason = format!(
            "a master key's name has 1 to {MASTER_KEY_NAME_BYTES_MAX} bytes and no control characters"
        );
        return Err(invalid(reason).into());
    }
    let current = master(state)?;
    if ![seen, Some(name)].contains(&current.as_deref()) {
        return Err(master_changed());
    }
    Ok(state.put(&keys::kind(MASTER), name.as_bytes())?)
}

fn check_wrapped(view: &dyn View, keys: &WrappedKeys) -> Result<(), Stop> {
    if !(1..=WRAPPED_BYTES_MAX).contains(&keys.wrapped.len()) {
        return Err(invalid(format!("wrapped keys have 1 to {WRAPPED_BYTES_MAX} bytes")).into());
    }
    match master(view)? {
        Some(current) if current == keys.master => Ok(()),
        _ => Err(master_changed()),
    }
}

fn fill(state: &mut dyn Update, id: KeyRingId, keys: &RingKeys) -> Result<(), Stop> {
    let Some(mut ring) = read(state, id)?.filter(|ring| ring.keys.is_none()) else {
        return Ok(());
    };
    match (keys, ring.cipher != Encryption::None) {
        (RingKeys::Clear(_), false) => {}
        (RingKeys::Wrapped(keys), true) => check_wrapped(state, keys)?,
        _ => return Err(invalid("keys are wrapped exactly if their disks are encrypted").into()),
    }
    ring.keys = Some(keys.clone());
    Ok(write(state, &ring)?)
}

fn rewrap(
    state: &mut dyn Update,
    id: KeyRingId,
    seen: &str,
    keys: &WrappedKeys,
) -> Result<(), Stop> {
    check_wrapped(state, keys)?;
    let Some(mut ring) = read(state, id)? else {
        return Ok(());
    };
    match &ring.keys {
        Some(RingKeys::Wrapped(stored)) if stored.check == keys.check => {
            if stored.master == keys.master {
                return Ok(());
            }
            if stored.master != seen {
                let message = format!("key ring {id} was rewrapped meanwhile");
                return Err(refusal(RefusalKind::CHANGED, message));
            }
        }
        _ => return Err(invalid(format!("these are not the keys of ring {id}")).into()),
    }
    ring.keys = Some(RingKeys::Wrapped(keys.clone()));
    Ok(write(state, &ring)?)
}

fn of_disk(view: &dyn View, disk: VirtualDiskId) -> Result<Option<KeyRing>, StateError> {
    let Some(record) = tables::disk(view, disk)? else {
        return Ok(None);
    };
    match ring_of(view, record.family)? {
        Some(ring) => read(view, ring),
        None => Ok(None),
    }
}

pub(super) fn answer(view: &dyn View, query: KeyQuery) -> Result<KeyPage, StateError> {
    let mut page = KeyPage {
        master: master(view)?,
        ..KeyPage::default()
    };
    match query {
        KeyQuery::Master => {}
        KeyQuery::OfDisk(disk) => page.rings.extend(of_disk(view, disk)?),
        KeyQuery::Page { after } => {
            let from = Put::new(RING).u64(after.0).u8(0).done();
            let limit = Knob::RootAnswer.of(KEY_PAGE_MAX);
            for (_, value) in view.scan(&from, &after_prefix(&[RING]), limit)? {
                page.rings.push(tables::read_value(&value)?);
            }
            let is_full = page.rings.len() == limit;
            page.next = page.rings.last().filter(|_| is_full).map(|last| last.ring);
        }
    }
    Ok(page)
}
