//! What an initiator is told when the proxy refuses: from the proxy's error, through the block
//! port, the session and the wire, to a SCSI status.

use std::sync::Arc;

use bytes::Bytes;
use hedgerow_iscsi::initiator::{Command, CommandError, InitiatorConfig, InitiatorSession};
use hedgerow_iscsi::memory::MemoryCatalog;
use hedgerow_iscsi::{BlockError, Geometry, IscsiServer};
use hedgerow_net::testing::MemoryNetwork;
use hedgerow_ports::memory::MemoryDisk;
use hedgerow_proxy::{ChangeError, IoError};

const TARGET: &str = "iqn.2026-11.io.hedgerow:full";
const INITIATOR: &str = "iqn.2026-11.io.hedgerow.test:initiator";
const BLOCK_BYTES: u32 = 512;
/// More than the commands of one test can use up, even if they are retried.
const REFUSALS: usize = 10_000;

/// What a write and a zeroing come to when the proxy answers `error`.
async fn told(error: IoError) -> [CommandError; 2] {
    let env = MemoryNetwork::new(1).env();
    let catalog = Arc::new(MemoryCatalog::default());
    let disk = MemoryDisk::new(Geometry::new(BLOCK_BYTES, 1 << 10));
    disk.state().errors = vec![BlockError::from(ChangeError::Io(error)); REFUSALS].into();
    catalog.export(TARGET, Arc::new(disk), [3; 16], None);
    let server = IscsiServer::start(&env, "node1:3260", catalog)
        .await
        .unwrap();
    let config = InitiatorConfig::new(INITIATOR, TARGET);
    let session = InitiatorSession::connect(&env, server.address(), config)
        .await
        .unwrap();
    // A new session hears once of the power-on.
    let power_on = session.perform(Command::TestUnitReady).await.unwrap_err();
    assert_eq!(
        power_on,
        CommandError::Sense {
            key: 6,
            code: 0x2900
        }
    );
    let write = Command::Write {
        first_block: 8,
        block_count: 1,
        data: Bytes::from(vec![7; 512]),
    };
    let zeroes = Command::WriteZeroes {
        first_block: 8,
        block_count: 1,
    };
    let answers = [
        session.perform(write).await.unwrap_err(),
        session.perform(zeroes).await.unwrap_err(),
    ];
    // The session outlives the refusal.
    session.perform(Command::TestUnitReady).await.unwrap();
    server.stop().await;
    answers
}

#[tokio::test(start_paused = true)]
async fn a_full_cluster_is_an_error_and_passing_trouble_is_busy() {
    // DATA PROTECT, SPACE ALLOCATION FAILED WRITE PROTECT.
    let no_space = || CommandError::Sense {
        key: 7,
        code: 0x2707,
    };
    for (error, answer) in [
        (IoError::NoRoom { in_part: false }, no_space()),
        (IoError::NoRoom { in_part: true }, no_space()),
        (IoError::Unavailable("no quorum".into()), CommandError::Busy),
        (IoError::Fenced, CommandError::Busy),
    ] {
        assert_eq!(
            told(error.clone()).await,
            [answer.clone(), answer],
            "{error}"
        );
    }
}
