//! Compresses and decompresses one piece with either codec.
//!
//! Invariant: decompression writes no more than the length that the caller expects.
//! Does not: cut data into units or grains (`unit` does).

use std::cell::RefCell;

use hedgerow_protocol::Codec;
use zstd_safe::{CCtx, DCtx};

/// On pieces of 4 KiB, higher levels save only a few percent more.
const ZSTD_LEVEL: i32 = 1;

thread_local! {
    // A context costs more to create than a grain does to compress. No result depends on an earlier call.
    static SNAPPY: RefCell<snap::raw::Encoder> = RefCell::new(snap::raw::Encoder::new());
    static COMPRESSING: RefCell<CCtx<'static>> = RefCell::new(CCtx::create());
    static DECOMPRESSING: RefCell<DCtx<'static>> = RefCell::new(DCtx::create());
}

/// The room that [`compress`] needs for so many bytes.
pub(crate) fn compressed_bytes_max(plain_bytes: usize) -> usize {
    snap::raw::max_compress_len(plain_bytes).max(zstd_safe::compress_bound(plain_bytes))
}

/// Returns how many bytes of `output` it has filled.
pub(crate) fn compress(codec: Codec, plain: &[u8], output: &mut [u8]) -> Option<usize> {
    match codec {
        Codec::Snappy => SNAPPY.with_borrow_mut(|it| it.compress(plain, output).ok()),
        Codec::Zstd => {
            COMPRESSING.with_borrow_mut(|it| it.compress(output, plain, ZSTD_LEVEL).ok())
        }
    }
}

/// Whether `stored` has filled `plain` exactly.
pub(crate) fn decompress(codec: Codec, stored: &[u8], plain: &mut [u8]) -> bool {
    let length = match codec {
        Codec::Snappy => snap::raw::Decoder::new().decompress(stored, plain).ok(),
        Codec::Zstd => DECOMPRESSING.with_borrow_mut(|it| it.decompress(plain, stored).ok()),
    };
    length == Some(plain.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_piece_decompresses_only_to_its_own_length() {
        let plain = Vec::from_iter((0..4096_u32).flat_map(|it| (it / 7).to_le_bytes()));
        for codec in [Codec::Snappy, Codec::Zstd] {
            let mut stored = vec![0; compressed_bytes_max(plain.len())];
            let length = compress(codec, &plain, &mut stored).unwrap();
            assert!(length < plain.len() / 2);
            for (stored_bytes, plain_bytes) in [(length, 16_383), (length, 16_385), (9, 16_384)] {
                let mut found = vec![0; plain_bytes];
                assert!(!decompress(codec, &stored[..stored_bytes], &mut found));
            }
            let mut found = vec![0; plain.len()];
            assert!(decompress(codec, &stored[..length], &mut found) && found == plain);
        }
    }
}
