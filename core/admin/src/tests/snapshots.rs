//! Bulk transfers against a node that keeps one disk in memory.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use futures_util::{TryStreamExt as _, stream};
use hedgerow_env::{BoxFuture, VirtualDiskId, WallTime, WriterId};
use hedgerow_net::testing::MemoryNetwork;
use hedgerow_protocol::{
    AdminReply, AdminRequest, ChangedRange, Extensions, Principal, RefusalKind, SnapshotId,
    SnapshotRecord, SnapshotReply, SnapshotReport, SnapshotRequest, TRANSFER_BYTES_MAX, decode,
};

use super::view;
use crate::{AdminClient, AdminError, Disk, ErrorCode, Extent, LocalNode, Snapshot};

const SIZE: usize = 12 << 20;

#[derive(Default)]
struct Memory {
    bytes: Vec<u8>,
    /// One page of changes lists one of these.
    written: Vec<ChangedRange>,
    /// Given instead of the next answers, last first.
    failures: Vec<AdminReply>,
}

struct Node(Mutex<Memory>);

fn index(offset: u64) -> usize {
    usize::try_from(offset).unwrap()
}

impl Memory {
    fn answer(&mut self, request: SnapshotRequest) -> SnapshotReply {
        match request {
            SnapshotRequest::Write { offset, data, .. } => {
                assert!(data.len() <= TRANSFER_BYTES_MAX as usize);
                self.bytes[index(offset)..][..data.len()].copy_from_slice(&data);
                self.written.push(ChangedRange {
                    offset,
                    length: data.len() as u64,
                    is_zero: false,
                });
                self.written.sort_by_key(|range| range.offset);
                SnapshotReply::Done
            }
            SnapshotRequest::Read { offset, length, .. } => {
                assert!(offset % 512 == 0 && length % 512 == 0 && length <= TRANSFER_BYTES_MAX);
                let data = &self.bytes[index(offset)..][..length as usize];
                SnapshotReply::Data(Bytes::copy_from_slice(data))
            }
            SnapshotRequest::Diff { offset, .. } => {
                let mut ranges = self.written.iter().copied();
                let first = ranges.find(|range| range.offset + range.length > offset);
                SnapshotReply::Changes {
                    ranges: first.into_iter().collect(),
                    next: first.map(|range| range.offset + range.length),
                }
            }
            other => panic!("{other:?}"),
        }
    }
}

impl LocalNode for Node {
    fn admin(&self, _: Principal, request: AdminRequest) -> BoxFuture<'static, AdminReply> {
        let AdminRequest::WithErrorCodes { request } = request else {
            panic!("{request:?}");
        };
        let AdminRequest::Snapshots(request) = decode(&request).unwrap() else {
            panic!("another request");
        };
        let mut memory = self.0.lock().unwrap();
        let failure = memory.failures.pop();
        let reply = failure.unwrap_or_else(|| AdminReply::Snapshots(memory.answer(request).into()));
        Box::pin(async { reply })
    }
}

fn cluster(failures: Vec<AdminReply>) -> (AdminClient, Arc<Node>) {
    let node = Arc::new(Node(Mutex::new(Memory {
        bytes: vec![0; SIZE],
        failures,
        ..Memory::default()
    })));
    let env = MemoryNetwork::new(1).env();
    (
        AdminClient::local(env, node.clone(), Principal::local()),
        node,
    )
}

fn snapshot() -> Snapshot {
    let record = SnapshotRecord {
        id: SnapshotId {
            disk: VirtualDiskId(7),
            watermark: WriterId(9),
        },
        name: "s".into(),
        nonce: 1,
        size_bytes: SIZE as u64,
        created: WallTime(0),
        expires: None,
        is_scheduled: false,
        description: String::new(),
        holds: Vec::new(),
        clones: 0,
        is_deleted: false,
        extensions: Extensions::default(),
    };
    Snapshot::from(SnapshotReport {
        disk: "db".into(),
        record,
        exclusive_bytes: None,
        extensions: Extensions::default(),
    })
}

async fn write(client: &AdminClient, image: &[u8]) -> Result<u64, AdminError> {
    let data = Bytes::copy_from_slice(image);
    let extents = stream::iter([Ok::<_, AdminError>(Extent { offset: 0, data })]);
    let (disk, mut written) = (Disk::from(view(&[])), 0);
    let writing = client.write_extents(&disk, extents, |length| written += length);
    writing.await?;
    Ok(written)
}

#[tokio::test(start_paused = true)]
async fn an_image_is_written_without_its_zeros_and_any_span_reads_back() {
    let mut image = vec![0; SIZE];
    image[5000] = 1;
    image[1 << 20..10 << 20].fill(2);
    image[SIZE - 1] = 3;
    let lost = AdminReply::Unknown("leader lost".into());
    let (client, node) = cluster(vec![lost, AdminReply::TryAgain("no leader".into())]);
    assert_eq!(write(&client, &image).await, Ok((9 << 20) + 2 * 4096));
    assert!(node.0.lock().unwrap().bytes == image);

    let (snapshot, size) = (snapshot(), SIZE as u64);
    for span in [
        0..size,
        5000..5001,
        777..(6 << 20) + 3,
        9000..9001,
        size - 1..size,
    ] {
        let reading = client.read_data(&snapshot, span.clone());
        let extents: Vec<Extent> = reading.try_collect().await.unwrap();
        let mut read = Vec::new();
        for extent in extents {
            assert!(extent.offset >= span.start + read.len() as u64 && extent.end() <= span.end);
            read.resize(index(extent.offset - span.start), 0);
            read.extend_from_slice(&extent.data);
        }
        read.resize(index(span.end - span.start), 0);
        assert!(
            read == image[index(span.start)..index(span.end)],
            "{span:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn retries_end_and_never_report_an_unknown_write_as_refused() {
    let refusal = |kind| AdminReply::RefusedWithCode {
        kind,
        message: "why".into(),
    };
    let lost = || AdminReply::Unknown("leader lost".into());
    for (failures, expected) in [
        (vec![refusal(RefusalKind::IN_USE)], Err(ErrorCode::InUse)),
        (vec![refusal(RefusalKind::IN_USE), lost()], Ok(4096)),
        (
            vec![refusal(RefusalKind::NOT_FOUND), lost()],
            Err(ErrorCode::UnknownOutcome),
        ),
        (
            vec![AdminReply::TryAgain("no leader".into()); 1000],
            Err(ErrorCode::Unavailable),
        ),
    ] {
        let result = write(&cluster(failures).0, &[1; 4096]).await;
        assert_eq!(result.map_err(|error| error.code), expected);
    }
}
