//! Compresses what travels between clusters, and checks it on arrival.

use bytes::Bytes;
use hedgerow_protocol::{MIRROR_READ_BYTES_MAX, MirrorPulled, digest};

/// A page of rows can exceed a read by its last row and by its framing.
const PLAIN_BYTES_MAX: u64 = 2 * MIRROR_READ_BYTES_MAX;

/// The reply that carries `plain`.
///
/// # Panics
/// If `plain` has 4 GiB or more.
#[must_use]
pub fn pack(plain: &[u8]) -> MirrorPulled {
    let packed = snap::raw::Encoder::new().compress_vec(plain);
    MirrorPulled::Packed(packed.expect("replies are small").into(), digest(plain))
}

/// The bytes of such a reply; `None` if it is damaged, too large or of another kind.
#[must_use]
pub fn unpack(reply: &MirrorPulled) -> Option<Bytes> {
    let MirrorPulled::Packed(packed, expected) = reply else {
        return None;
    };
    if snap::raw::decompress_len(packed).ok()? as u64 > PLAIN_BYTES_MAX {
        return None;
    }
    let plain = snap::raw::Decoder::new().decompress_vec(packed).ok()?;
    (digest(&plain) == *expected).then(|| plain.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_intact_replies_of_a_bounded_size_unpack() {
        assert_eq!(unpack(&pack(&[7; 4096])).unwrap(), [7; 4096][..]);
        assert_eq!(unpack(&pack(&vec![0; 3 << 20])), None);
        let MirrorPulled::Packed(packed, _) = pack(b"data") else {
            panic!("not packed");
        };
        assert_eq!(unpack(&MirrorPulled::Packed(packed, digest(b"date"))), None);
    }
}
