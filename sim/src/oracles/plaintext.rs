//! No plaintext and no unwrapped key of an encrypted disk is on a device or a link.
//!
//! The world looks for the keys, and for the contents of one such disk, in every write and message.
//! The contents of the others are like those of unencrypted disks, so their blobs are examined.

use hedgerow_env::BlobName;
use hedgerow_protocol::{BlobHeader, DiskRecord, Encryption, SEAL_BYTES, UnitEncoding};

use crate::failure::Failure;
use crate::view::ReadOnlyCluster;
use crate::world::World;

const ORACLE: &str = "plaintext";
/// Clients' blocks begin with two small numbers, so their first 16 bytes are mostly zero. Of 48
/// random bytes this many are zero less than once in 10^13 times.
const ZEROS_OF_PLAINTEXT: usize = 10;
const EXAMINED_BYTES: usize = 48;

/// Fails if the world has seen a secret.
pub(crate) fn check_exposure(world: &World) -> Result<(), Failure> {
    let exposure = world.exposure();
    exposure.map_or(Ok(()), |text| Err(Failure::correctness(ORACLE, text)))
}

/// Examines every copy of `blob`, if its disk is encrypted.
pub(super) async fn check_blob(
    cluster: &ReadOnlyCluster,
    disks: &[DiskRecord],
    blob: BlobName,
) -> Result<(), Failure> {
    if !is_encrypted(disks, blob) {
        return Ok(());
    }
    let nodes = cluster.nodes();
    for store in nodes.iter().flat_map(|(_, node)| node.stores()) {
        // A copy that cannot be read is the matter of the oracle `copies`.
        if let Ok((header, payload)) = super::copies::read_copy(&store, blob).await
            && let Some(unit) = first_unsealed(&header, &payload)
        {
            let text = format!(
                "blob {blob} belongs to an encrypted disk, but store {} keeps its unit {unit} \
                 unencrypted",
                store.id()
            );
            return Err(Failure::correctness(ORACLE, text));
        }
    }
    Ok(())
}

/// Examines a coded blob. Its fragments hold nothing but these units and their parity.
pub(super) fn check_decoded(
    disks: &[DiskRecord],
    (header, payload): &hedgerow_erasure::Blob,
) -> Result<(), Failure> {
    let blob = header.name;
    if is_encrypted(disks, blob)
        && let Some(unit) = first_unsealed(header, payload)
    {
        let text = format!("blob {blob} is of an encrypted disk, but its unit {unit} is plain");
        return Err(Failure::correctness(ORACLE, text));
    }
    Ok(())
}

fn is_encrypted(disks: &[DiskRecord], blob: BlobName) -> bool {
    let disk = disks
        .iter()
        .find(|disk| disk.disk == blob.container.disk.home());
    disk.is_some_and(|disk| disk.policy.encryption != Encryption::None)
}

fn first_unsealed(header: &BlobHeader, mut payload: &[u8]) -> Option<usize> {
    header.units.iter().position(|unit| {
        let stored;
        (stored, payload) = payload.split_at(unit.stored_bytes as usize);
        let has_room = match unit.encoding {
            UnitEncoding::Plain => unit.stored_bytes == unit.logical_bytes + SEAL_BYTES,
            UnitEncoding::Grains { .. } => unit.grain_overhead() == Some(SEAL_BYTES as usize),
            UnitEncoding::Snappy
            | UnitEncoding::Zstd
            | UnitEncoding::CompressedGrains { .. }
            | UnitEncoding::Trimmed => true,
            // Only fragments have these.
            UnitEncoding::Parity | UnitEncoding::Listed { .. } => false,
        };
        let is_sealed = |stored: &[u8]| {
            // What follows the cipher, the key id and the nonce.
            let ciphertext = stored.iter().skip(29).take(EXAMINED_BYTES);
            let zeros = ciphertext.filter(|byte| **byte == 0).count();
            let key = header.key.to_le_bytes();
            stored.get(1..).is_some_and(|rest| rest.starts_with(&key)) && zeros < ZEROS_OF_PLAINTEXT
        };
        let mut grains = unit.stored_grains();
        header.key == 0 || !has_room || !grains.all(|grain| is_sealed(&stored[grain.bytes]))
    })
}
