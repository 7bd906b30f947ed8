//! Properties of the decoder and of the command parsers, for well-formed and arbitrary input.

use bytes::Bytes;
use hedgerow_env::Instant;
use hedgerow_ports::Geometry;
use proptest::prelude::*;

use super::wire::{data_pdu, initialize_request, pdu, sealed};
use crate::command::Command;
use crate::connect::Connect;
use crate::controller::{Controller, Namespace, Step};
use crate::io::{self, Io};
use crate::pdu::{Decoder, Fatal, Pdu, encode};

/// A capsule with the most data, padding and digest.
const BUFFERED_BYTES_MAX: usize = (16 << 10) + 256;

fn config() -> ProptestConfig {
    ProptestConfig {
        failure_persistence: None,
        ..ProptestConfig::default()
    }
}

/// Decodes `stream` in pieces of these `lengths`. Adjacent parts of data are joined.
fn decode(stream: &[u8], lengths: &[usize]) -> (Vec<Pdu>, Option<Fatal>) {
    let (mut decoder, mut pdus) = (Decoder::default(), Vec::new());
    let (mut rest, mut lengths) = (Bytes::copy_from_slice(stream), lengths.iter().cycle());
    while !rest.is_empty() {
        let mut input = rest.split_to(rest.len().min(*lengths.next().unwrap()));
        loop {
            match (decoder.next(&mut input), pdus.last_mut()) {
                (Ok(Some(Pdu::Data(more))), Some(Pdu::Data(data))) => {
                    *data = [&data[..], &more].concat().into();
                }
                (Ok(Some(pdu @ Pdu::Terminate(_))), _) => return (vec![pdu], None),
                (Ok(Some(pdu)), _) => pdus.push(pdu),
                (Ok(None), _) => break,
                (Err(fatal), _) => return (pdus, Some(fatal)),
            }
        }
        assert!(input.is_empty() && decoder.buffered_bytes() <= BUFFERED_BYTES_MAX);
    }
    (pdus, None)
}

/// A command capsule or an H2CData PDU, and its data.
fn well_formed() -> impl Strategy<Value = (Vec<u8>, Vec<u8>)> {
    (any::<bool>(), any::<u8>(), 0..600_usize).prop_map(|(is_capsule, byte, dwords)| {
        let length = 4 * (dwords + usize::from(!is_capsule));
        let data = Vec::from_iter((0..=u8::MAX).cycle().skip(byte.into()).take(length));
        match is_capsule {
            true => (pdu(4, 0, &[byte; 64], &data), data),
            false => (data_pdu(&[byte; 12], 0, &data, true), data),
        }
    })
}

fn pieces() -> impl Strategy<Value = Vec<usize>> {
    prop::collection::vec(prop_oneof![1..10_usize, 1..3000_usize], 1..8)
}

/// A command whose bytes are mostly zero or small, as those of real ones are.
fn any_command(opcodes: &'static [u8]) -> impl Strategy<Value = Command> {
    let byte = prop_oneof![6 => Just(0), 3 => 0..17_u8, 1 => any::<u8>()];
    let bytes = prop::collection::vec(byte, 64);
    let length = prop_oneof![Just(512), Just(4096), any::<u32>()];
    (prop::sample::select(opcodes), bytes, length).prop_map(|(opcode, bytes, length)| {
        let mut command = Command(bytes.try_into().unwrap());
        (command.0[0], command.0[39]) = (opcode, 0x5a);
        command.0[5..8].fill(0);
        command.0[32..36].copy_from_slice(&length.to_le_bytes());
        command
    })
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn well_formed_pdus_yield_their_data_however_they_are_split(
        sent in prop::collection::vec(well_formed(), 1..6),
        lengths in pieces(),
    ) {
        let mut stream = initialize_request(0b11);
        stream.extend(sent.iter().flat_map(|(pdu, _)| pdu));
        let (pdus, fatal) = decode(&stream, &lengths);
        prop_assert_eq!(fatal, None);
        prop_assert!(!pdus.contains(&Pdu::DataEnd { is_intact: false }), "a false alarm");
        let received = pdus.into_iter().filter_map(|pdu| match pdu {
            Pdu::Capsule { data, .. } => data,
            Pdu::Data(data) => Some(data),
            _ => None,
        });
        prop_assert!(received.eq(sent.into_iter().map(|(_, data)| data)));
    }

    #[test]
    fn no_flipped_bit_passes_the_digests(
        (mut sent, _) in well_formed(),
        bit in any::<prop::sample::Index>(),
    ) {
        let bit = bit.index(8 * sent.len());
        sent[bit / 8] ^= 1 << (bit % 8);
        let (pdus, fatal) = decode(&[initialize_request(0b11), sent].concat(), &[usize::MAX]);
        let is_noticed = fatal.is_some() || matches!(
            pdus.last(),
            Some(Pdu::Capsule { data: None, .. } | Pdu::DataEnd { is_intact: false })
        );
        prop_assert!(is_noticed);
    }

    #[test]
    fn damaged_streams_decode_alike_in_any_pieces_and_in_bounded_memory(
        sent in prop::collection::vec((well_formed(), 0..24_usize, any::<Option<u8>>()), 1..4),
        digests in prop_oneof![4 => Just(3), 1 => 0..3_u8],
        filler in 0..40_000_usize,
        lengths in pieces(),
    ) {
        let mut stream = initialize_request(digests);
        for ((mut pdu, _), at, byte) in sent {
            let header_bytes = usize::from(pdu[2]);
            pdu[at] = byte.unwrap_or(pdu[at]);
            stream.extend(sealed(pdu, header_bytes));
        }
        stream.resize(stream.len() + filler, 0);
        let whole = decode(&stream, &[usize::MAX]);
        prop_assert_eq!(&decode(&stream, &lengths), &whole);
        prop_assert!(whole.1.is_none_or(|fatal| encode::terminate(&fatal).len() <= 152));
    }

    #[test]
    fn an_accepted_io_command_stays_within_the_disk(
        commands in prop::collection::vec(any_command(&[0, 1, 2, 8, 9]), 16),
        list in prop::collection::vec(prop_oneof![9 => Just(0), 1 => any::<u8>()], 64),
    ) {
        let (geometry, size) = (Geometry::new(512, 4096), 4096 * 512);
        for mut command in commands {
            command.0[4] = 1;
            let ends = match Io::parse(&command, geometry) {
                Ok(Io::Read { offset, length }) => vec![offset + u64::from(length)],
                Ok(Io::Write { offset }) => vec![offset + u64::from(command.buffer_bytes())],
                Ok(Io::WriteZeroes { range, .. }) => vec![range.end],
                Ok(Io::Manage { count, .. }) => {
                    let ranges = io::ranges(&list, count, geometry).into_iter().flatten();
                    ranges.map(|range| range.end).collect()
                }
                Ok(Io::Flush) | Err(_) => Vec::new(),
            };
            prop_assert!(ends.iter().all(|end| *end <= size && end.is_multiple_of(512)));
        }
    }

    #[test]
    fn an_admin_command_returns_exactly_its_buffer_or_no_data(
        commands in prop::collection::vec(any_command(&[2, 6, 8, 9, 10, 12, 0x18, 0x7f]), 32),
        is_discovery in any::<bool>(),
    ) {
        let (now, mut data) = (Instant::default(), vec![0; 1024]);
        data[16..18].fill(0xff);
        data[256] = b'n';
        data[512..517].copy_from_slice(b"nqn.h");
        let connect = Connect::parse(&super::wire::command(0x7f, &[(11, 31)], 0), &data).unwrap();
        let geometry = Geometry::new(4096, 1);
        let namespace = (!is_discovery).then_some(Namespace { identity: [1; 16], geometry });
        let mut controller = Controller::new(1, &connect, namespace, 1, now);
        for mut command in commands {
            controller.execute(&super::wire::set_configuration(1), now).unwrap();
            if command.opcode() == 2 {
                let dwords = (command.buffer_bytes() / 4).wrapping_sub(1);
                command.0[42..46].copy_from_slice(&dwords.to_le_bytes());
            }
            if let Ok(Step::Answer(answer)) = controller.execute(&command, now) {
                let length = super::wire::length_of(&answer.data);
                prop_assert!(length == 0 || length == command.buffer_bytes());
            }
        }
    }
}
