//! The server and the initiator against each other over real TCP, disks in memory.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::{join_all, select, try_join_all};
use hedgerow_env::{Env, StreamKind};
use hedgerow_iscsi::initiator::{
    Command, CommandError, ConnectError, InitiatorConfig, InitiatorSession, Manner, SessionError,
    Solicited,
};
use hedgerow_iscsi::memory::MemoryCatalog;
use hedgerow_iscsi::{ChapAccount, ChapCredentials, Geometry, IscsiServer};
use hedgerow_ports::memory::MemoryDisk;

use crate::host;

const TARGET: &str = "iqn.2026-11.io.hedgerow:disk";
const INITIATOR: &str = "iqn.2026-11.io.hedgerow.test:initiator";

struct Portal {
    env: Env,
    server: IscsiServer,
    disk: Arc<MemoryDisk>,
}

async fn portal(chap: Option<ChapCredentials>) -> Portal {
    portal_in(host::env(), chap).await
}

async fn portal_in(env: Env, chap: Option<ChapCredentials>) -> Portal {
    let disk = Arc::new(MemoryDisk::new(Geometry::new(4096, 4096)));
    let catalog = Arc::new(MemoryCatalog::default());
    catalog.export(TARGET, disk.clone(), [3; 16], chap);
    let server = IscsiServer::start(&env, "127.0.0.1:0", catalog)
        .await
        .expect("loopback has a free port");
    Portal { env, server, disk }
}

impl Portal {
    async fn connect(&self, config: InitiatorConfig) -> Result<InitiatorSession, ConnectError> {
        InitiatorSession::connect(&self.env, self.server.address(), config).await
    }
}

fn read(first_block: u64, block_count: u32) -> Command {
    Command::Read {
        first_block,
        block_count,
        block_size_bytes: 4096,
    }
}

fn write(first_block: u64, block_count: u32, fill: u8) -> Command {
    let length = usize::try_from(block_count).expect("32 bits fit") * 4096;
    Command::Write {
        first_block,
        block_count,
        data: Bytes::from(vec![fill; length]),
    }
}

#[tokio::test]
async fn what_is_written_is_read_back_and_what_is_unmapped_reads_zeros() {
    for digests in [false, true] {
        let portal = portal(None).await;
        let config = InitiatorConfig {
            digests,
            ..InitiatorConfig::new(INITIATOR, TARGET)
        };
        let session = portal.connect(config).await.unwrap();
        assert_eq!(session.geometry().await.unwrap().block_count, 4096);

        // 2 MiB: immediate data, unsolicited data and two solicited bursts.
        session.perform(write(8, 512, 0xa5)).await.unwrap();
        let data = session.perform(read(8, 512)).await.unwrap();
        assert_eq!(
            (data.len(), data.iter().all(|byte| *byte == 0xa5)),
            (2 << 20, true)
        );

        session
            .perform(Command::Unmap {
                ranges: vec![(8, 104), (112, 152)],
            })
            .await
            .unwrap();
        let zeroes = Command::WriteZeroes {
            first_block: 264,
            block_count: 256,
        };
        session.perform(zeroes).await.unwrap();
        session.perform(Command::Flush).await.unwrap();
        session.perform(Command::Ping).await.unwrap();
        let data = session.perform(read(8, 512)).await.unwrap();
        assert!(data.iter().all(|byte| *byte == 0));
        // The pages at both ends and where the two ranges meet were never zeroed as a whole.
        assert!(portal.disk.state().content.allocated_bytes() <= 3 * (64 << 10));

        let outside = session.perform(read(4096, 1)).await;
        assert_eq!(
            outside,
            Err(CommandError::Sense {
                key: 5,
                code: 0x2100
            })
        );
        session.log_out().await;
        portal.server.stop().await;
    }
}

#[tokio::test]
async fn what_is_asked_for_in_several_bursts_at_once_is_written_as_it_was() {
    let portal = portal(None).await;
    let config = InitiatorConfig {
        solicited: Some(Solicited {
            outstanding_r2t: 4,
            max_burst_bytes: 1024,
        }),
        ..InitiatorConfig::new(INITIATOR, TARGET)
    };
    let session = portal.connect(config).await.unwrap();
    session.geometry().await.unwrap();
    let data: Vec<u8> = (0..32_u8).flat_map(|burst| [burst; 1024]).collect();
    let write = Command::Write {
        first_block: 8,
        block_count: 8,
        data: Bytes::from(data.clone()),
    };
    session.perform(write).await.unwrap();
    assert_eq!(session.perform(read(8, 8)).await.unwrap(), data);
    assert_eq!(session.failure(), None);
}

#[tokio::test]
async fn a_write_with_less_data_than_its_cdb_says_changes_no_more_than_that() {
    let portal = portal(None).await;
    let session = portal
        .connect(InitiatorConfig::new(INITIATOR, TARGET))
        .await
        .unwrap();
    session.geometry().await.unwrap();
    session.perform(write(0, 4, 1)).await.unwrap();
    let short = Command::Write {
        first_block: 0,
        block_count: 4,
        data: Bytes::from(vec![2; 2 * 4096]),
    };
    let manner = Manner::Short {
        missing_bytes: 2 * 4096,
    };
    session.perform_as(short, manner).await.unwrap();
    let seen = session.perform(read(0, 4)).await.unwrap();
    assert_eq!(seen, [[2_u8; 2 * 4096], [1; 2 * 4096]].concat());
}

#[tokio::test]
async fn an_ordered_write_comes_after_an_older_one_whose_data_is_late() {
    let portal = portal(None).await;
    let session = portal
        .connect(InitiatorConfig::new(INITIATOR, TARGET))
        .await
        .unwrap();
    session.geometry().await.unwrap();
    for fill in (2..=32_u8).step_by(2) {
        let [first, second] = session
            .perform_in_order(write(0, 512, fill), write(0, 1, fill + 1))
            .await;
        assert_eq!((first.is_ok(), second.is_ok()), (true, true));
        assert_eq!(session.perform(read(0, 1)).await.unwrap()[0], fill + 1);
    }
}

#[tokio::test]
async fn more_commands_than_the_window_holds_are_all_answered() {
    let portal = portal(None).await;
    let session = portal
        .connect(InitiatorConfig::new(INITIATOR, TARGET))
        .await
        .unwrap();
    session.geometry().await.unwrap();
    let writes =
        (0..1000_u64).map(|block| session.perform(write(block, 1, block.to_le_bytes()[0])));
    for result in futures_util::future::join_all(writes).await {
        result.unwrap();
    }
    for block in 0..1000_u64 {
        let data = session.perform(read(block, 1)).await.unwrap();
        assert_eq!(data[0], block.to_le_bytes()[0]);
    }
}

fn chap(initiator: &str, target: Option<&str>) -> ChapCredentials {
    let account = |user: &str, secret: &str| ChapAccount {
        user: user.to_owned(),
        secret: secret.as_bytes().to_vec(),
    };
    ChapCredentials {
        initiator: account("alice", initiator),
        target: target.map(|secret| account("hedgerow", secret)),
    }
}

#[tokio::test]
async fn both_sides_must_prove_themselves_when_asked() {
    let portal = portal(Some(chap("first-secret", Some("second-secret")))).await;
    let with = |chap| InitiatorConfig {
        chap,
        ..InitiatorConfig::new(INITIATOR, TARGET)
    };
    let refused = ConnectError::Session(SessionError::Refused { status: 0x0201 });
    let imposter = ConnectError::Session(SessionError::TargetNotAuthenticated);

    assert_eq!(portal.connect(with(None)).await.unwrap_err(), refused);
    assert_eq!(
        portal
            .connect(with(Some(chap("wrong", None))))
            .await
            .unwrap_err(),
        refused
    );
    let other = Some(chap("first-secret", Some("not-it")));
    assert_eq!(portal.connect(with(other)).await.unwrap_err(), imposter);
    let right = Some(chap("first-secret", Some("second-secret")));
    let session = portal.connect(with(right)).await.unwrap();
    session.geometry().await.unwrap();
}

#[tokio::test]
async fn the_same_port_again_ends_the_older_session_whose_outcomes_are_unknown() {
    let portal = portal(None).await;
    let old = portal
        .connect(InitiatorConfig::new(INITIATOR, TARGET))
        .await
        .unwrap();
    old.geometry().await.unwrap();
    let new = portal
        .connect(InitiatorConfig::new(INITIATOR, TARGET))
        .await
        .unwrap();
    new.geometry().await.unwrap();
    assert_eq!(old.perform(read(0, 1)).await, Err(CommandError::Unknown));
    new.perform(write(0, 1, 1)).await.unwrap();
}

#[tokio::test]
async fn noise_ends_its_own_connection_and_nothing_else() {
    let portal = portal(None).await;
    let session = portal
        .connect(InitiatorConfig::new(INITIATOR, TARGET))
        .await
        .unwrap();
    session.geometry().await.unwrap();
    let mut random = hedgerow_env::Random::from_seed(7);
    for _ in 0..64 {
        let address = portal.server.address();
        let mut stream = portal
            .env
            .network()
            .connect(address, StreamKind::Client)
            .await
            .unwrap();
        let mut noise = vec![0; 48 + random.index(512)];
        random.fill(&mut noise);
        // Small segments, so that the target does not wait for more than it gets.
        noise[4..7].fill(0);
        let _refused = stream.writer.write(vec![Bytes::from(noise)]).await;
        let _closed = stream.writer.shutdown().await;
        while stream
            .reader
            .read(4096)
            .await
            .is_ok_and(|bytes| !bytes.is_empty())
        {}
    }
    session.perform(write(0, 1, 9)).await.unwrap();
    assert_eq!(session.perform(read(0, 1)).await.unwrap()[0], 9);
}

#[tokio::test]
async fn a_withdrawn_target_ends_its_sessions() {
    let portal = portal(None).await;
    let session = portal
        .connect(InitiatorConfig::new(INITIATOR, TARGET))
        .await
        .unwrap();
    session.geometry().await.unwrap();
    portal.server.withdraw(TARGET);
    let mut last = Ok(Bytes::new());
    for _ in 0..1000 {
        last = session.perform(Command::Ping).await;
        if last.is_err() {
            break;
        }
    }
    assert_eq!(last, Err(CommandError::Unknown));
}

#[tokio::test]
async fn an_aborted_write_changes_nothing_once_that_is_confirmed() {
    let portal = portal(None).await;
    let session = portal
        .connect(InitiatorConfig::new(INITIATOR, TARGET))
        .await
        .unwrap();
    session.geometry().await.unwrap();
    for fill in 1..=16 {
        // 2 MiB come in several bursts, most of them after the abort.
        let at_once = std::future::ready(());
        let ended = session.perform_or_abort(write(0, 512, fill), at_once).await;
        assert!(
            matches!(ended, Ok(_) | Err(CommandError::Aborted)),
            "{ended:?}"
        );
        let seen = session.perform(read(0, 512)).await.unwrap();
        session.perform(Command::Ping).await.unwrap();
        assert_eq!(session.perform(read(0, 512)).await.unwrap(), seen);
    }
}

#[tokio::test]
async fn sessions_that_want_far_more_than_the_node_has_are_all_served() {
    let mut tuning = hedgerow_env::Tuning::default();
    tuning.memory_bytes = hedgerow_env::Tuning::MEMORY_MIN;
    let portal = portal_in(host::env().with_tuning(tuning), None).await;
    let sessions = (0..4_u8).map(async |number| {
        let config = InitiatorConfig::new(&format!("{INITIATOR}-{number}"), TARGET);
        let session = portal.connect(config).await.unwrap();
        session.geometry().await.unwrap();
        let first_block = u64::from(number) * 1024;
        let writes = (0..6).map(|_| session.perform(write(first_block, 1024, number)));
        try_join_all(writes).await.unwrap();
        let reads = (0..6).map(|_| session.perform(read(first_block, 1024)));
        let expected = vec![number; 4 << 20];
        assert!(
            try_join_all(reads)
                .await
                .unwrap()
                .iter()
                .all(|data| data[..] == expected[..])
        );
        session.log_out().await;
    });
    let memory = portal.env.client_memory();
    let mut waited = 0;
    let watching = async {
        loop {
            let usage = memory.usage();
            assert!(usage.used_bytes <= memory.limit_bytes(), "{usage:?}");
            waited += usage.waiting;
            tokio::task::yield_now().await;
        }
    };
    select(Box::pin(join_all(sessions)), Box::pin(watching)).await;
    portal.server.stop().await;
    assert!(waited > 0);
    assert_eq!(memory.usage().used_bytes, 0);
}
