//! [`Keys`]: a disk's unwrapped keys, and the only place where units are sealed and opened.
//!
//! Invariants: with the keys of an encrypted disk no unit is stored or accepted without a seal; a
//! unit or grain opens only under the blob name and number that it was sealed for, and with the encoding and
//! length that it had (docs/format/sealed-units.md).

use bytes::Bytes;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BlobName, Env, Secret};
use hedgerow_protocol::{
    Digest, Encryption, GrainMask, Policy, SEAL_BYTES, UnitEncoding, UnitRecord,
};

use super::aead::{Aead, Cipher, KEY_BYTES, NONCE_BYTES, Nonce, Payload, TAG_BYTES};
use crate::blob::Encoded;
use crate::unit::{Format, UnitError, check, compress_units, decompress, join_grains};

const SEAL: usize = SEAL_BYTES as usize;
const _: () = assert!(SEAL == 1 + size_of::<u32>() + NONCE_BYTES + TAG_BYTES);

/// The keys of one disk.
pub(crate) struct Keys {
    cipher: Option<Cipher>,
    /// The fingerprint key, then the data keys from number 1 on.
    secret: Secret,
}

impl Keys {
    /// No keys. That is all that a disk without a ring needs; for an encrypted one it allows only
    /// work on blobs as they are stored, such as recovery.
    pub(crate) fn none(policy: &Policy) -> Self {
        Self::new(policy.encryption, Secret::new(Vec::new()))
    }

    pub(crate) fn new(encryption: Encryption, secret: Secret) -> Self {
        let cipher = Cipher::of(encryption).filter(|_| !active(Mutant::EncryptionSkipped));
        Self { cipher, secret }
    }

    /// Whether these are all that a disk with a ring and this policy needs.
    pub(super) fn fit(&self, policy: &Policy) -> bool {
        self.cipher == Self::none(policy).cipher
            && self.all().len() > usize::from(self.is_sealing())
    }

    fn all(&self) -> &[[u8; KEY_BYTES]] {
        self.secret.expose().as_chunks().0
    }

    /// The key of the ring's fingerprints; `None` for a disk without a ring.
    pub(crate) fn fingerprint_key(&self) -> Option<&[u8; KEY_BYTES]> {
        self.all().first()
    }

    /// Whether stored units are sealed.
    pub(crate) fn is_sealing(&self) -> bool {
        self.cipher.is_some()
    }

    /// The number of the data key that seals new units; 0 if none does.
    pub(crate) fn key_id(&self) -> u32 {
        let newest = self
            .cipher
            .map_or(0, |_| self.all().len().saturating_sub(1));
        u32::try_from(newest).expect("a secret has at most 32 keys")
    }

    /// Cuts `data` into units for [`Keys::seal`]. The records' digests are valid only after that.
    pub(crate) fn encode(&self, data: &Bytes, format: Format) -> Encoded {
        compress_units(data, format, self.cipher.is_none())
    }

    /// Turns encoded units into the stored ones of the blob `name`, with one copy of their bytes.
    /// Call it once for a name: a store refuses a second blob of that name with other nonces.
    ///
    /// # Panics
    /// If the disk is encrypted and these are [`Keys::none`].
    pub(crate) fn seal(&self, env: &Env, name: BlobName, encoded: Encoded) -> Encoded {
        match self.cipher {
            None => encoded,
            Some(_) => self.seal_with(random_nonce(env), name, encoded),
        }
    }

    fn seal_with(&self, first: Nonce, name: BlobName, (mut records, payload): Encoded) -> Encoded {
        let sealer = self.sealer(Payload::Unit, &first);
        let seals: usize = records.iter().map(|one| one.stored_grains().count()).sum();
        let mut stored = Vec::with_capacity(payload.len() + seals * SEAL);
        let mut rest = &payload[..];
        for (unit, record) in (0_u16..).zip(&mut records) {
            let (plain, later) = rest.split_at(record.stored_bytes as usize);
            let (start, mut nonce) = (stored.len(), first);
            for (grain, part) in (0..).zip(record.stored_grains()) {
                // They share the subkey, and differ in the end of the nonce.
                let number = sealed_number(unit, grain);
                nonce[NONCE_BYTES - 2..].copy_from_slice(&number.to_le_bytes());
                let associated = associated(name, number, record);
                sealer.append(&mut stored, &nonce, &associated, &plain[part.bytes]);
            }
            if let UnitEncoding::CompressedGrains { lengths, .. } = &mut record.encoding {
                let seal_bytes = u16::try_from(SEAL).expect("a seal is short");
                *lengths = lengths.map(|it| if it > 0 { it + seal_bytes } else { 0 });
            }
            record.stored_bytes = u32::try_from(stored.len() - start).expect("about 64 KiB");
            record.digest = record.digest_of(&stored[start..]);
            rest = later;
        }
        (records, stored.into())
    }

    /// The plain bytes of a stored unit, checked against the digest that the map names. Only the
    /// `needed` grains are sure to be more than zeros.
    ///
    /// # Errors
    /// [`UnitError`]: read another copy.
    pub(crate) fn open(
        &self,
        (name, unit): (BlobName, u16),
        record: &UnitRecord,
        stored: Bytes,
        (expected, needed): (Digest, GrainMask),
    ) -> Result<Bytes, UnitError> {
        check(record, &stored, expected, needed)?;
        self.open_verified((name, unit), record, stored, needed)
    }

    /// The same for a unit whose digest has been checked.
    pub(crate) fn open_verified(
        &self,
        (name, unit): (BlobName, u16),
        record: &UnitRecord,
        stored: Bytes,
        needed: GrainMask,
    ) -> Result<Bytes, UnitError> {
        let unseal = |grain, sealed: Bytes| {
            let associated = associated(name, sealed_number(unit, grain), record);
            (self.unseal(Payload::Unit, &associated, &sealed)).ok_or(UnitError::Seal)
        };
        match (self.cipher, record.encoding) {
            (None, _) => decompress(record, stored, needed),
            (Some(_), UnitEncoding::Grains { .. } | UnitEncoding::CompressedGrains { .. }) => {
                join_grains(record, (&stored, needed), unseal)
            }
            (Some(_), _) => decompress(record, unseal(0, stored)?, needed),
        }
    }

    /// Seals `plain` under a nonce that is a keyed hash of it and `associated`. Only equal inputs
    /// share a nonce, and that shows only that they are equal.
    pub(super) fn seal_value(&self, associated: &[u8], plain: &[u8]) -> Bytes {
        let data_key = &self.all()[self.key_id() as usize];
        let mut hasher = blake3::Hasher::new_derive_key("hedgerow row nonce");
        let length = associated.len() as u64;
        hasher.update(data_key).update(&length.to_le_bytes());
        let hash = hasher.update(associated).update(plain).finalize();
        let nonce = hash.as_bytes().first_chunk().expect("24 of 32 bytes");
        let mut stored = Vec::with_capacity(plain.len() + SEAL);
        (self.sealer(Payload::Row, nonce)).append(&mut stored, nonce, associated, plain);
        stored.into()
    }

    fn sealer(&self, payload: Payload, nonce: &Nonce) -> Sealer {
        let (cipher, key_id) = (self.cipher.expect("an encrypted disk"), self.key_id());
        assert!(key_id > 0, "nothing is written without the disk's keys");
        Sealer {
            cipher,
            key_id,
            aead: Aead::new(cipher, payload, &self.all()[key_id as usize], nonce),
        }
    }

    pub(super) fn unseal(
        &self,
        payload: Payload,
        associated: &[u8],
        sealed: &[u8],
    ) -> Option<Bytes> {
        let (number, rest) = sealed.split_first()?;
        let (key_id, rest) = rest.split_first_chunk()?;
        let (nonce, rest) = rest.split_first_chunk()?;
        let (ciphertext, tag) = rest.split_last_chunk()?;
        let cipher = self.cipher.filter(|cipher| *cipher as u8 == *number)?;
        let key_id = Some(u32::from_le_bytes(*key_id) as usize).filter(|id| *id > 0)?;
        let aead = Aead::new(cipher, payload, self.all().get(key_id)?, nonce);
        let mut plain = ciphertext.to_vec();
        let is_authentic = aead.open(nonce, associated, &mut plain, *tag);
        is_authentic.then(|| plain.into())
    }
}

struct Sealer {
    cipher: Cipher,
    key_id: u32,
    aead: Aead,
}

impl Sealer {
    fn append(&self, stored: &mut Vec<u8>, nonce: &Nonce, associated: &[u8], plain: &[u8]) {
        stored.push(self.cipher as u8);
        stored.extend_from_slice(&self.key_id.to_le_bytes());
        stored.extend_from_slice(nonce);
        let start = stored.len();
        stored.extend_from_slice(plain);
        let tag = self.aead.seal(nonce, associated, &mut stored[start..]);
        stored.extend_from_slice(&tag);
    }
}

fn random_nonce(env: &Env) -> Nonce {
    let bytes = env.secret(NONCE_BYTES);
    bytes.try_into().expect("as many bytes as were asked for")
}

/// What tells the seals of one blob apart. A blob has at most 1,024 units.
fn sealed_number(unit: u16, grain: u32) -> u16 {
    unit | u16::try_from(grain << 12).expect("a unit has 16 grains")
}

/// What a unit's seal authenticates beside its bytes.
fn associated(name: BlobName, unit: u16, record: &UnitRecord) -> [u8; 44] {
    let (name, unit) = match active(Mutant::SealIgnoresPlace) {
        true => (BlobName::default(), 0),
        false => (name, unit),
    };
    let mut bytes = [0; 44];
    bytes[0] = b'u';
    bytes[1..9].copy_from_slice(&name.container.family.0.to_le_bytes());
    bytes[9..17].copy_from_slice(&name.container.disk.0.to_le_bytes());
    bytes[17..21].copy_from_slice(&name.container.index.0.to_le_bytes());
    bytes[21..29].copy_from_slice(&name.writer.0.to_le_bytes());
    bytes[29..37].copy_from_slice(&name.sequence.0.to_le_bytes());
    bytes[37..39].copy_from_slice(&unit.to_le_bytes());
    bytes[39] = match record.encoding {
        UnitEncoding::Plain => 0,
        UnitEncoding::Snappy => 1,
        UnitEncoding::Grains { .. } | UnitEncoding::Trimmed => 2,
        UnitEncoding::CompressedGrains { codec, .. } => 3 + codec as u8,
        UnitEncoding::Zstd => 5,
        UnitEncoding::Parity => 6,
        UnitEncoding::Listed { .. } => 7,
    };
    bytes[40..].copy_from_slice(&record.logical_bytes.to_le_bytes());
    bytes
}

#[cfg(test)]
mod tests {
    use hedgerow_env::{ContainerId, ContainerIndex, FamilyId, Sequence, VirtualDiskId, WriterId};
    use hedgerow_net::testing::MemoryNetwork;

    use hedgerow_protocol::{BlobHeader, Version, digest};

    use super::super::aead::tests::counting;
    use super::*;

    const CIPHERS: [Encryption; 2] = [Encryption::XChaCha20Poly1305, Encryption::Aes256Gcm];

    fn keys(cipher: Encryption, first: u8) -> Keys {
        Keys::new(cipher, Secret::new(counting::<64>(first).into()))
    }

    fn name(sequence: u64) -> BlobName {
        BlobName {
            container: ContainerId {
                family: FamilyId(1),
                disk: VirtualDiskId(2),
                index: ContainerIndex(3),
            },
            writer: WriterId(4),
            sequence: Sequence(sequence),
        }
    }

    /// One unit of 512 sevens in blob 5.
    fn sevens(keys: &Keys) -> (UnitRecord, Bytes) {
        let encoded = keys.encode(&vec![7; 512].into(), Format::default());
        let (records, stored) = keys.seal_with(counting(0x40), name(5), encoded);
        (records[0], stored)
    }

    /// Opens `stored` as if whoever changed it had also corrected its digests.
    fn open(
        keys: &Keys,
        place: (BlobName, u16),
        record: UnitRecord,
        stored: &[u8],
    ) -> Result<Bytes, UnitError> {
        let (digest, stored) = (record.digest_of(stored), Bytes::copy_from_slice(stored));
        let record = UnitRecord { digest, ..record };
        keys.open(place, &record, stored, (digest, GrainMask::ALL))
    }

    #[test]
    fn a_sealed_unit_has_its_golden_bytes() {
        let golden = [
            ("01", "77dd6c2d14394d14", "cbaeeb3f11bde73b988efa6b2da597d3"),
            ("02", "a3ef176adc543166", "9f64a6727f1f2ae9d8af0fbd65d2b82f"),
        ];
        let nonce = hex::encode(counting::<22>(0x40));
        for (cipher, (number, beginning, tag)) in CIPHERS.into_iter().zip(golden) {
            let (record, stored) = sevens(&keys(cipher, 0));
            assert_eq!((record.stored_bytes, record.digest), (557, digest(&stored)));
            assert_eq!(
                hex::encode(&stored[..37]),
                format!("{number}01000000{nonce}0000{beginning}")
            );
            assert_eq!(hex::encode(&stored[541..]), tag);
        }
    }

    #[tokio::test]
    async fn units_open_one_by_one_and_no_nonce_repeats() {
        let env = MemoryNetwork::new(1).env();
        let mut data = vec![0; 200 << 10];
        env.random("data").fill(&mut data[..100 << 10]);
        let (data, mut nonces) = (Bytes::from(data), std::collections::BTreeSet::new());
        for (cipher, compression) in CIPHERS
            .into_iter()
            .flat_map(|one| [(one, false), (one, true)])
        {
            let keys = keys(cipher, 0);
            let grains = cipher == CIPHERS[0];
            let encoded = keys.encode(
                &data,
                Format {
                    compression,
                    grains,
                    compresses_grains: grains,
                    codec: hedgerow_protocol::Codec::Zstd,
                    scheme: None,
                },
            );
            let (records, mut payload) = keys.seal(&env, name(5), encoded);
            assert_eq!(payload.len() < data.len(), compression);
            let mut joined = Vec::new();
            for (unit, record) in (0..).zip(&records) {
                let stored = payload.split_to(record.stored_bytes as usize);
                for grain in record.stored_grains() {
                    assert!(nonces.insert(stored.slice(grain.bytes).slice(5..29)));
                }
                joined.extend(
                    keys.open(
                        (name(5), unit),
                        record,
                        stored,
                        (record.digest, GrainMask::ALL),
                    )
                    .unwrap(),
                );
            }
            assert!(joined == data && payload.is_empty());
        }
    }

    #[test]
    fn what_a_store_has_left_of_a_unit_opens_and_a_dropped_or_swapped_grain_does_not() {
        let data = Bytes::from_iter((0..3).flat_map(|grain| [grain + 1; 4096]));
        let ciphers = [Encryption::None, CIPHERS[0], CIPHERS[1]];
        for (cipher, compression) in ciphers.into_iter().flat_map(|it| [(it, false), (it, true)]) {
            let (keys, place, grains) = (keys(cipher, 0), (name(5), 0), true);
            let mut encoded = keys.encode(
                &data,
                Format {
                    compression,
                    grains,
                    compresses_grains: true,
                    ..Format::default()
                },
            );
            if keys.is_sealing() {
                encoded = keys.seal_with(counting(0x40), name(5), encoded);
                let (record, mut swapped) = (encoded.0[0], encoded.1.to_vec());
                swapped.rotate_left(encoded.1.len() / 3);
                assert_eq!(open(&keys, place, record, &swapped), Err(UnitError::Seal));
            }
            let whole = BlobHeader {
                name: name(5),
                layer: hedgerow_env::LayerId(1),
                first_block: 0,
                version: Version {
                    writer: WriterId(4),
                    sequence: Sequence(5),
                },
                units: encoded.0,
                key: keys.key_id(),
                moved: Vec::new(),
            };
            let (left, stored) = whole.trim(&encoded.1, &[false, true, false]).unwrap();
            assert_eq!(stored.len(), encoded.1.len() / 3 * 2 + 8);
            let is_flagged = whole.committed_size() >= hedgerow_protocol::STORED_IN_GRAINS;
            assert_eq!(
                (is_flagged, stored.len() < 4096),
                (compression, compression)
            );
            let open = |needed| {
                let wanted = (whole.units[0].digest, GrainMask(needed));
                keys.open(place, &left.units[0], stored.clone().into(), wanted)
            };
            let plain = open(0b101).unwrap();
            assert!(plain[..4096] == data[..4096] && plain[8192..] == data[8192..]);
            assert_eq!(open(0b011), Err(UnitError::Trimmed));
        }
    }

    #[test]
    fn a_changed_swapped_or_unsealed_unit_is_refused() {
        for cipher in CIPHERS {
            let (own, place) = (keys(cipher, 0), (name(5), 0));
            let (record, stored) = sevens(&own);
            assert_eq!(open(&own, place, record, &stored).unwrap(), vec![7; 512]);
            let mut refused = Vec::new();
            for at in 0..stored.len() {
                let mut changed = stored.to_vec();
                changed[at] ^= 1;
                refused.push(open(&own, place, record, &changed));
                refused.push(open(&own, place, record, &stored[..at]));
            }
            let (mut longer, mut packed) = (record, record);
            (longer.logical_bytes, packed.encoding) = (1024, UnitEncoding::Snappy);
            let locked = Keys::new(cipher, Secret::new(Vec::new()));
            refused.extend([
                open(&own, (name(6), 0), record, &stored),
                open(&own, (name(5), 1), record, &stored),
                open(&own, place, longer, &stored),
                open(&own, place, packed, &stored),
                open(&own, place, record, &[7; 512]),
                open(&keys(cipher, 1), place, record, &stored),
                open(&locked, place, record, &stored),
            ]);
            assert!(refused.iter().all(|one| *one == Err(UnitError::Seal)));
        }
    }
}
