//! Seeded random tests: any range behaves like a byte array, and no input harms the server.

use bytes::Bytes;
use hedgerow_env::Random;

use super::{ADDRESS, Stage, filled, read};
use crate::client::{Answer, Client, Command};
use crate::wire::{self, BASE_ALLOCATION, Request, index, option};

/// An offset within `size` bytes, often at or next to a block boundary.
fn position(random: &mut Random, size: u64, block_bytes: u64) -> u64 {
    let any = random.below(size + 1);
    let boundary = any - any % block_bytes;
    [
        any,
        boundary,
        boundary.saturating_sub(1),
        size.min(boundary + 1),
    ][random.index(4)]
}

#[tokio::test(start_paused = true)]
async fn any_alignment_behaves_like_a_byte_array() {
    for (block_bytes, structured) in [(512, false), (512, true), (4096, true), (65536, true)] {
        let stage = Stage::new(block_bytes, 4).await;
        let mut client = Client::connect(&stage.env, ADDRESS, "d", structured)
            .await
            .unwrap();
        let (size, block) = (client.size_bytes(), index(block_bytes));
        let mut model = vec![0; index(size)];
        let mut random = Random::from_seed(block_bytes.into());
        for _ in 0..300 {
            let ends = [(); 2].map(|()| position(&mut random, size, block_bytes.into()));
            let (offset, end) = (ends[0].min(ends[1]), ends[0].max(ends[1]));
            let length = u32::try_from(end - offset).unwrap();
            let range = index(offset)..index(end);
            let change = match random.below(4) {
                0 => {
                    model[range].fill(0);
                    Command::WriteZeroes(offset, length)
                }
                1 => {
                    let whole = range.start.next_multiple_of(block)..range.end / block * block;
                    model.get_mut(whole).unwrap_or_default().fill(0);
                    Command::Trim(offset, length)
                }
                _ => {
                    random.fill(&mut model[range.clone()]);
                    Command::Write(offset, Bytes::copy_from_slice(&model[range]))
                }
            };
            assert_eq!(client.perform(change).await, Ok(Answer::Done));
            assert!(
                stage.disk.state().content.read(0, model.len()) == model,
                "{length} bytes at {offset}"
            );
            let from = position(&mut random, size - 1, block_bytes.into());
            let rest = u32::try_from(size - from).unwrap();
            assert!(read(&mut client, from, rest).await == model[index(from)..]);
            if structured {
                let status = client.perform(Command::BlockStatus(from, rest)).await;
                check_extents(status.unwrap(), &model, index(from), block);
            }
        }
    }
}

/// The extents cover the rest of the disk, and the holes are exactly the blocks of zeros.
fn check_extents(status: Answer, model: &[u8], mut at: usize, block: usize) {
    let Answer::Extents(extents) = status else {
        panic!("{status:?}");
    };
    for (length, hole) in extents {
        let end = at + index(length);
        for bytes in model[at / block * block..end.next_multiple_of(block)].chunks(block) {
            assert_eq!(hole, bytes == vec![0; block], "{length} bytes at {at}");
        }
        at = end;
    }
    assert_eq!(at, model.len());
}

#[tokio::test(start_paused = true)]
async fn a_request_of_several_steps_stays_in_one_piece() {
    let stage = Stage::new(4096, 3 << 10).await;
    let mut client = stage.client().await;
    let data: Bytes = (0..=250).collect::<Vec<u8>>().repeat(40_000).into();
    assert_eq!(
        client.perform(Command::Write(7, data.clone())).await,
        Ok(Answer::Done)
    );
    assert!(read(&mut client, 7, wire::length_of(&data)).await == data);
}

#[tokio::test(start_paused = true)]
async fn concurrent_writes_to_parts_of_one_block_all_survive() {
    let stage = Stage::new(4096, 1).await;
    stage.disk.state().write_time = std::time::Duration::from_millis(1);
    let mut client = stage.client().await;
    for part in 0..8 {
        client
            .send(Command::Write(part * 512, filled(1, 512)))
            .await
            .unwrap();
    }
    for _ in 0..8 {
        assert_eq!(client.receive().await.unwrap().1, Answer::Done);
    }
    assert_eq!(read(&mut client, 0, 4096).await, filled(1, 4096));
}

/// A valid handshake followed by plausible requests.
fn conversation(random: &mut Random) -> Vec<u8> {
    let name = wire::counted(b"d");
    let query = [&name[..], &[0, 0, 0, 1], &wire::counted(BASE_ALLOCATION)].concat();
    let mut bytes = vec![0, 0, 0, 3];
    bytes.extend(wire::option_request(option::STRUCTURED_REPLY, &[]));
    bytes.extend(wire::option_request(option::SET_META_CONTEXT, &query));
    bytes.extend(wire::option_request(
        option::GO,
        &[&name[..], &[0, 0]].concat(),
    ));
    for cookie in 0..10 {
        let request = Request {
            flags: [0, 0, 1, 2, 4, 8, 16, u16::MAX][random.index(8)],
            command: [0, 1, 3, 4, 5, 6, 7][random.index(7)],
            cookie,
            offset: [0, 1, 511, 8191, 8192, u64::MAX][random.index(6)],
            length: [0, 1, 1, 513, 8192, u32::MAX][random.index(6)],
        };
        bytes.extend(request.encode());
        bytes.extend(filled(7, index(request.payload_bytes().min(8192))));
    }
    bytes
}

#[tokio::test(start_paused = true)]
async fn no_bytes_from_a_client_harm_the_server() {
    let stage = Stage::new(512, 16).await;
    let mut bystander = stage.client().await;
    // The runtime would swallow a panic in a task of the server.
    let thread = std::thread::current().id();
    let panicked = hedgerow_env::Latch::new();
    let (report, previous) = (panicked.clone(), std::panic::take_hook());
    std::panic::set_hook(Box::new(move |panic| {
        if std::thread::current().id() == thread {
            report.set(());
        }
        previous(panic);
    }));
    for seed in 0..2000 {
        let mut random = Random::from_seed(seed);
        let mut bytes = conversation(&mut random);
        for _ in 0..random.below(4) {
            let reach = [100, 300, bytes.len()][random.index(3)].min(bytes.len());
            let at = random.index(reach);
            let end = bytes.len().min(at + [1, 1, 4, 1000][random.index(4)]);
            random.fill(&mut bytes[at..end]);
        }
        let (input, mut writer) = stage.raw().await;
        let (first, second) = bytes.split_at(random.index(bytes.len()));
        for part in [first, second].into_iter().filter(|part| !part.is_empty()) {
            let _may_be_closed = writer.write(vec![Bytes::copy_from_slice(part)]).await;
            stage.sleep_ms(1).await;
        }
        drop((input, writer));
        let flushed = panicked.unless_set(bystander.perform(Command::Flush)).await;
        assert_eq!(flushed, Ok(Ok(Answer::Done)), "seed {seed}");
    }
    stage.sleep_ms(1000).await;
    assert_eq!(stage.disk.state().sessions, 1, "no session has leaked");
    assert!(
        stage.disk.state().writes > 100,
        "the garbage reached the device"
    );
}
