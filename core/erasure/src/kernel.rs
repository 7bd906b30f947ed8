//! Chooses the kernel that does the arithmetic: the fastest one that passes a self-test on this processor.
//!
//! Parity gets its digest after it was computed, so a wrong kernel would show only when the copies are gone.
//! The test compares with a reference that shares no table and no code with the library.
//!
//! Invariant: the only way to a [`Coder`] is through the test, which runs once in a process.
//! Does not: log or use `Env`, so no simulated run depends on the processor.

use std::sync::LazyLock;

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{Random, Scheme};
use rusty_erasure::kernel::Kernels;
use rusty_erasure::{Coder, Matrix};

/// The library's names of its kernels, fastest first.
const CANDIDATES: [&str; 5] = ["gfni", "avx2", "ssse3", "neon", "scalar"];
/// Every length up to this is tested. The widest loop takes 128 bytes, so this covers two rounds and each tail.
const SHORT_BYTES_MAX: usize = 257;
/// One more length, which is odd and crosses a page.
const LONG_BYTES: usize = 4099;
/// Buffers begin at each offset below this, which is the alignment of the widest vector.
const OFFSETS: usize = 64;
/// What an output buffer is filled with before. It must stay so outside the output.
const FILLER: u8 = 0xa5;

static CHOSEN: LazyLock<Kernel> = LazyLock::new(|| {
    let supported = CANDIDATES
        .into_iter()
        .filter_map(rusty_erasure::kernels_named);
    Kernel::choose(supported)
        .expect("even the scalar erasure kernel computes wrong results on this machine")
});

/// The erasure kernel of this process.
#[derive(Debug)]
pub struct Kernel {
    name: &'static str,
    rejected: Vec<&'static str>,
    coders: Vec<(Scheme, Coder)>,
}

impl Kernel {
    /// The first call runs the self-test, which takes a few milliseconds.
    ///
    /// # Panics
    /// If no kernel passes: such a machine must not store data.
    #[must_use]
    pub fn get() -> &'static Self {
        &CHOSEN
    }

    /// Its name, such as `x86_64/avx2`.
    #[must_use]
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// The faster kernels that this processor supports, and that have failed the self-test.
    #[must_use]
    pub fn rejected(&self) -> &[&'static str] {
        &self.rejected
    }

    pub(crate) fn coder(&self, scheme: Scheme) -> &Coder {
        let found = self.coders.iter().find(|(of, _)| *of == scheme);
        &found.expect("each scheme has a coder").1
    }

    /// The first of `candidates` that passes the self-test in every scheme.
    fn choose(candidates: impl IntoIterator<Item = Kernels>) -> Option<Self> {
        let mut rejected = Vec::new();
        for kernels in candidates {
            let with_coder = |scheme: &Scheme| {
                let matrix = Matrix::cauchy(scheme.data().into(), scheme.parity().into());
                let coder = matrix.and_then(|matrix| Coder::with_kernels(matrix, kernels));
                (*scheme, coder.expect("schemes are small"))
            };
            let coders = Vec::from_iter(Scheme::ALL.iter().map(with_coder));
            let is_right = coders.iter().all(|(scheme, coder)| passes(*scheme, coder));
            if is_right || active(Mutant::FailedKernelUsed) {
                return Some(Self {
                    name: kernels.name,
                    rejected,
                    coders,
                });
            }
            rejected.push(kernels.name);
        }
        None
    }
}

/// Whether `coder` encodes and decodes slices of the reference row as the definition says.
fn passes(scheme: Scheme, coder: &Coder) -> bool {
    let (row, data) = (reference_row(scheme), usize::from(scheme.data()));
    // Each data position with each set of k other positions. The cases take them in turn.
    let subsets = (0..1_u32 << row.len()).filter(|it| it.count_ones() == scheme.data().into());
    let losses = subsets.flat_map(|subset| (0..data).map(move |wanted| (subset, wanted)));
    let losses = Vec::from_iter(losses.filter(|(subset, wanted)| subset >> wanted & 1 == 0));
    let lengths = (0..=SHORT_BYTES_MAX).chain([LONG_BYTES]);
    let mut cases = lengths.zip(losses.iter().cycle());
    cases.all(|(length, &(subset, wanted))| {
        // A byte of parity depends only on the bytes at its own offset, so any slice of a row is a row.
        let offset = length * 7 % OFFSETS;
        let units = Vec::from_iter(row.iter().map(|unit| &unit[offset..offset + length]));
        let known = units.iter().enumerate();
        let known =
            Vec::from_iter(known.map(|(at, unit)| (subset >> at & 1 == 1).then_some(*unit)));
        let (data, parity) = units.split_at(data);
        writes(parity, |outputs| coder.encode(data, outputs).is_ok())
            && writes(&[data[wanted]], |outputs| {
                coder.recover(&known, &[wanted], outputs).is_ok()
            })
    })
}

/// Whether `compute` fills unaligned buffers with `expected`, and changes nothing around them.
fn writes(expected: &[&[u8]], compute: impl FnOnce(&mut [&mut [u8]]) -> bool) -> bool {
    let length = expected[0].len();
    let start = length * 11 % OFFSETS + 1;
    let blank = vec![FILLER; start + length + OFFSETS];
    let mut buffers = vec![blank.clone(); expected.len()];
    let outputs = buffers.iter_mut().map(|it| &mut it[start..start + length]);
    compute(&mut Vec::from_iter(outputs))
        && buffers.iter().zip(expected).all(|(buffer, expected)| {
            *buffer == [&blank[..start], expected, &blank[start + length..]].concat()
        })
}

/// k random units and their m parity units. The coefficient of data unit j in unit i is 1 / (i xor j).
fn reference_row(scheme: Scheme) -> Vec<Vec<u8>> {
    let (data, mut random) = (scheme.data(), Random::from_seed(scheme.number().into()));
    let mut row = vec![vec![0; OFFSETS + LONG_BYTES]; usize::from(data)];
    for unit in &mut row {
        random.fill(unit);
    }
    for position in data..data + scheme.parity() {
        let mut parity = vec![0; OFFSETS + LONG_BYTES];
        for (column, unit) in (0..data).zip(&row) {
            let inverse = (1..=u8::MAX).find(|it| multiply(*it, position ^ column) == 1);
            let inverse = inverse.expect("every element but 0 has an inverse");
            let products = Vec::from_iter((0..=u8::MAX).map(|byte| multiply(inverse, byte)));
            for (sum, byte) in parity.iter_mut().zip(unit) {
                *sum ^= products[usize::from(*byte)];
            }
        }
        row.push(parity);
    }
    row
}

/// The product in GF(2^8) modulo x^8 + x^4 + x^3 + x^2 + 1, bit by bit.
fn multiply(mut left: u8, right: u8) -> u8 {
    let mut product = 0;
    for bit in 0..u8::BITS {
        product ^= left * (right >> bit & 1);
        left = (left << 1) ^ (0x1d * (left >> 7));
    }
    product
}

#[cfg(test)]
mod tests {
    use rusty_erasure::kernel::EncodeFn;

    use super::*;

    fn scalar(tables: &[u8], data: &[&[u8]], outputs: &mut [&mut [u8]]) {
        (Kernels::scalar().encode)(tables, data, outputs);
    }

    /// Computes right, except for the last byte of the last output if `is_wrong`.
    fn spoil(is_wrong: bool, tables: &[u8], data: &[&[u8]], outputs: &mut [&mut [u8]]) {
        scalar(tables, data, outputs);
        if let Some(byte) = outputs.last_mut().and_then(|output| output.last_mut()) {
            *byte ^= u8::from(is_wrong);
        }
    }

    #[test]
    fn every_kernel_of_this_processor_passes_and_the_fastest_is_chosen() {
        for kernels in CANDIDATES
            .into_iter()
            .filter_map(rusty_erasure::kernels_named)
        {
            assert!(Kernel::choose([kernels]).is_some(), "{}", kernels.name);
        }
        assert_eq!(Kernel::get().name(), rusty_erasure::best_kernels().name);
    }

    #[test]
    fn a_kernel_that_computes_wrong_is_passed_over() {
        let broken: [(&str, EncodeFn); 5] = [
            ("one tail", |tables, data, outputs| {
                spoil(data[0].len() % 128 == 97, tables, data, outputs);
            }),
            ("one alignment", |tables, data, outputs| {
                spoil(data[0].as_ptr().addr() % 16 == 3, tables, data, outputs);
            }),
            ("long units", |tables, data, outputs| {
                spoil(data[0].len() > 4096, tables, data, outputs);
            }),
            ("decoding 4+2", |tables, data, outputs| {
                spoil(data.len() == 4 && outputs.len() == 1, tables, data, outputs);
            }),
            ("adds to its output", |tables, data, outputs| {
                let before = outputs[0].first().copied();
                spoil(before.is_some_and(|byte| byte != 0), tables, data, outputs);
            }),
        ];
        for (name, encode) in broken {
            let broken = Kernels {
                encode,
                name,
                ..Kernels::scalar()
            };
            let chosen = Kernel::choose([broken, Kernels::scalar()]).unwrap();
            assert_eq!((chosen.name(), chosen.rejected()), ("scalar", &[name][..]));
            assert_eq!(chosen.coder(Scheme::FourPlusTwo).kernels().name, "scalar");
            assert!(Kernel::choose([broken]).is_none());
        }
    }
}
