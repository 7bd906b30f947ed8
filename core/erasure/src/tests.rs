//! Blobs survive any m losses, reads ask for no more than they need, and the code is the documented one.

use bytes::Bytes;
use hedgerow_env::{BlobName, ContainerId, LayerId, Scheme};
use hedgerow_protocol::{BlobHeader, UnitEncoding, UnitRecord, Version, digest};

use crate::fragments::cut;
use crate::*;

const WIDE: Scheme = Scheme::FourPlusTwo;

/// A blob whose units have these stored lengths.
fn blob(scheme: Scheme, lengths: &[u32]) -> Blob {
    let (mut units, mut payload) = (Vec::new(), Vec::new());
    for length in lengths {
        let byte = |at: usize| digest(&(at as u64).to_le_bytes()).0.to_le_bytes()[0];
        let stored = Vec::from_iter((payload.len()..).take(*length as usize).map(byte));
        units.push(UnitRecord {
            logical_bytes: length.next_multiple_of(512),
            stored_bytes: *length,
            encoding: UnitEncoding::Snappy,
            digest: digest(&stored),
        });
        payload.extend(stored);
    }
    let name = BlobName {
        container: ContainerId::default().companion(scheme),
        ..BlobName::default()
    };
    let version = Version {
        writer: name.writer,
        sequence: name.sequence,
    };
    let header = BlobHeader {
        name,
        layer: LayerId(1),
        first_block: 8,
        version,
        units,
        key: 0,
        moved: Vec::new(),
    };
    (header, payload.into())
}

/// Reads `wanted` from `fragments`, of which those in the mask `down` fail. Returns the units that were sent.
fn read(whole: &Blob, fragments: &[Blob], wanted: &[u16], down: u32) -> Option<usize> {
    let (scheme, all) = (
        whole.0.name.container.scheme()?,
        cut(&whole.0.units, whole.1.clone()),
    );
    let digests = Vec::from_iter(
        wanted
            .iter()
            .map(|it| (*it, all[usize::from(*it)].0.digest)),
    );
    let sources = (0..scheme.width()).map(|position| Source::new(position, false));
    let (mut read, mut sent) = (StripeRead::new(scheme, &digests, sources.collect()), 0);
    while read.units().is_none() {
        for (source, rows) in Some(read.requests()).filter(|it| !it.is_empty())? {
            if down >> source & 1 == 1 {
                read.failed(source, &rows);
                continue;
            }
            let held = cut(&fragments[source].0.units, fragments[source].1.clone());
            let (records, parts): (Vec<_>, Vec<_>) =
                rows.iter().map(|it| held[usize::from(*it)].clone()).unzip();
            read.answered(source, &rows, &records, parts.concat().into());
            sent += rows.len();
        }
    }
    assert!(
        read.units()?
            .values()
            .eq(wanted.iter().map(|it| &all[usize::from(*it)]))
    );
    Some(sent)
}

#[test]
fn any_k_fragments_give_the_blob() {
    let lengths = [700, 1, 4096, 33, 64, 65, 2000, 31, 900];
    for (scheme, count) in Scheme::ALL
        .iter()
        .flat_map(|it| (1..=9).map(|count| (*it, count)))
    {
        let whole = blob(scheme, &lengths[..usize::from(count)]);
        let fragments = encode(&whole.0, &whole.1);
        assert!(fragments.iter().all(|it| it.0.ranges() == whole.0.ranges()));
        for down in 0_u32..1 << scheme.width() {
            let left = fragments
                .iter()
                .filter(|it| down >> it.0.position().unwrap() & 1 == 0);
            let decoded = decode(&Vec::from_iter(left.cloned()));
            let sent = read(&whole, &fragments, &Vec::from_iter(0..count), down);
            if down.count_ones() <= scheme.parity().into() {
                assert_eq!((decoded.as_ref(), sent.is_some()), (Some(&whole), true));
            } else if count >= scheme.data().into() {
                assert_eq!((decoded, sent), (None, None));
            }
        }
    }
}

#[test]
fn a_read_moves_no_more_units_than_it_needs() {
    let whole = blob(WIDE, &[512; 8]);
    let (fragments, all) = (encode(&whole.0, &whole.1), Vec::from_iter(0..8));
    assert_eq!(read(&whole, &fragments, &[5], 0b11_0000), Some(1));
    assert_eq!(read(&whole, &fragments, &[5], 0b10), Some(4));
    assert_eq!(read(&whole, &fragments, &all, 0), Some(8));
    assert_eq!(read(&whole, &fragments, &all, 0b101), Some(8));
}

#[test]
fn a_slow_member_is_decoded_around_and_a_doubtful_one_is_asked_last() {
    let sources = (0..6).map(|position| Source::new(position, position == 2));
    let mut read = StripeRead::new(WIDE, &[(0, digest(b""))], sources.collect());
    let asked = |read: &mut StripeRead| Vec::from_iter(read.requests().into_keys());
    assert_eq!(asked(&mut read), [0]);
    assert!(asked(&mut read).is_empty());
    read.hedge();
    assert_eq!(asked(&mut read), [1, 3, 4, 5]);
    read.failed(4, &[0]);
    assert_eq!(asked(&mut read), [2]);
}

#[test]
fn a_damaged_or_misplaced_fragment_is_decoded_around() {
    let whole = blob(WIDE, &[512; 4]);
    let mut fragments = encode(&whole.0, &whole.1);
    fragments[0].1 = Bytes::from(vec![0; 512]);
    assert_eq!(decode(&fragments), Some(whole.clone()));
    fragments[1] = fragments[2].clone();
    assert_eq!(read(&whole, &fragments, &[0], 0), Some(6));
    assert_eq!(read(&whole, &fragments, &[0], 0b10_0000), None);
}

/// Stored data depends on this, whichever library computes it.
#[test]
fn parity_is_that_of_the_documented_cauchy_matrix() {
    let times = |mut a: u8, b: u8| {
        (0..8).fold(0, |sum, bit| {
            let term = a * (b >> bit & 1);
            a = (a << 1) ^ (0x1d * (a >> 7));
            sum ^ term
        })
    };
    let inverse = |a: u8| (1..=255).find(|b| times(a, *b) == 1).unwrap();
    for scheme in Scheme::ALL {
        let whole = blob(*scheme, &[300; 4][..scheme.data().into()]);
        let fragments = encode(&whole.0, &whole.1);
        for position in scheme.data()..scheme.width() {
            let term =
                |at: usize, j: u8| times(inverse(position ^ j), fragments[usize::from(j)].1[at]);
            let parity = (0..300).map(|at| (0..scheme.data()).fold(0, |sum, j| sum ^ term(at, j)));
            assert_eq!(
                fragments[usize::from(position)].1[..300],
                Vec::from_iter(parity)
            );
        }
    }
}

#[test]
fn a_parity_fragment_has_its_golden_bytes() {
    let whole = blob(Scheme::TwoPlusOne, &[3, 2]);
    let (header, payload) = encode(&whole.0, &whole.1).remove(2);
    let lines = format!(
        "{}\n{}\n",
        hex::encode(hedgerow_protocol::encode(&header)),
        hex::encode(payload)
    );
    assert_eq!(lines, include_str!("../golden/fragment.txt"));
}

#[test]
fn even_units_keep_large_blobs_within_a_tenth_of_the_ideal() {
    for plain in (256 << 10..=1 << 20).step_by(4096) {
        let unit = even_unit_bytes(WIDE, plain);
        let rows = (0..plain).step_by(4 * unit).map(|at| unit.min(plain - at));
        assert!(
            unit <= 64 << 10 && (plain + 2 * rows.sum::<usize>()) * 10 <= plain * 16,
            "{plain}"
        );
    }
}
