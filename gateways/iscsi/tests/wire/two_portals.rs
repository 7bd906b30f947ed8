//! Two servers of one disk in memory, and an initiator at each, over real TCP.

use std::sync::Arc;

use futures_util::future::join;
use hedgerow_iscsi::initiator::ReserveAction::{PreemptAndAbort, Register, Reserve};
use hedgerow_iscsi::initiator::{
    Command, CommandError, InitiatorConfig, InitiatorSession, ReserveOut,
};
use hedgerow_iscsi::memory::MemoryCatalog;
use hedgerow_iscsi::{Geometry, IscsiServer};
use hedgerow_ports::memory::{MemoryDisk, MemoryPorts};

use crate::host;

const TARGET: &str = "iqn.2026-11.io.hedgerow:disk";

async fn hosts() -> (InitiatorSession, InitiatorSession) {
    let env = host::env();
    let disk = Arc::new(MemoryDisk::new(Geometry::new(512, 8)));
    let ports = MemoryPorts::new(disk, &["first:3260", "second:3260"]);
    let host = async |id: u16| {
        let catalog = Arc::new(MemoryCatalog::default());
        catalog.export(TARGET, ports.port(id), [3; 16], None);
        let server = IscsiServer::start(&env, "127.0.0.1:0", catalog).await;
        let server = server.expect("loopback has a free port");
        let config = InitiatorConfig::new(&format!("iqn.x:host-{id}"), TARGET);
        let session = InitiatorSession::connect(&env, server.address(), config).await;
        let session = session.expect("anybody may log in");
        session.geometry().await.expect("the disk is there");
        session
    };
    (host(1).await, host(2).await)
}

async fn counter(session: &InitiatorSession) -> u8 {
    let read = Command::Read {
        first_block: 0,
        block_count: 1,
        block_size_bytes: 512,
    };
    session.perform(read).await.expect("anybody may read")[0]
}

async fn increment(session: &InitiatorSession) -> Result<(), CommandError> {
    loop {
        let old = counter(session).await;
        if session
            .compare_and_write(0, 1, &[old; 512], &[old + 1; 512])
            .await?
        {
            return Ok(());
        }
    }
}

#[tokio::test]
async fn a_shared_counter_stays_exact() {
    let (a, b) = hosts().await;
    for _ in 0..100 {
        assert_eq!(join(increment(&a), increment(&b)).await, (Ok(()), Ok(())));
    }
    assert_eq!(counter(&a).await, 200);
}

#[tokio::test]
async fn a_host_is_fenced_through_the_other_portal() {
    let (a, b) = hosts().await;
    for (host, action, key, action_key) in [
        (&a, Register, 0, 7),
        (&b, Register, 0, 8),
        (&a, Reserve, 7, 0),
        (&b, PreemptAndAbort, 8, 7),
    ] {
        host.reserve_out(ReserveOut::new(action, key, action_key))
            .await
            .unwrap();
    }
    let preempted = CommandError::Sense {
        key: 6,
        code: 0x2a05,
    };
    assert_eq!(a.read_keys().await, Err(preempted));
    assert_eq!(a.read_keys().await, Ok((3, vec![8])));
    assert_eq!(a.read_reservation().await, Ok(Some((8, 5))));
    assert_eq!(increment(&a).await, Err(CommandError::ReservationConflict));
    assert_eq!(increment(&b).await, Ok(()));
}
