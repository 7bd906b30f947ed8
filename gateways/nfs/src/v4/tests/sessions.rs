//! Client ids, sessions, the reply cache, and malformed requests.

use std::net::Ipv4Addr;

use bytes::Bytes;
use futures_util::future::join;

use super::client::*;
use super::{BOTH, World};
use crate::v4::attributes::{MODE, SUPPORTED, WRITE_ONLY};
use crate::v4::clients::{ADDRESS_CLIENTS_MAX, CLIENT_SESSIONS_MAX, COURTESY};
use crate::v4::wire::{Channel, Opcode, Stateid, Status};

#[tokio::test(start_paused = true)]
async fn other_minor_versions_are_refused_so_that_linux_falls_back() {
    let client = Client::new(&World::new().server, "a");
    for minor_version in [0, 3] {
        let request = Client::encode(minor_version, &[bare(Opcode::PUTROOTFH)]);
        let reply = client.call(request).await.unwrap();
        assert_eq!(reply.status, Status::MINOR_VERS_MISMATCH);
        assert_eq!(reply.bytes[4..], *b"\0\0\0\x03tag\0\0\0\0\0");
    }
}

#[tokio::test(start_paused = true)]
async fn operations_need_a_session_and_their_place_in_it() {
    let mut client = World::new().mount("a").await;
    let root = bare(Opcode::PUTROOTFH);
    assert_eq!(
        client.send(std::slice::from_ref(&root)).await.status,
        Status::OP_NOT_IN_SESSION
    );
    let destroy = op(Opcode::DESTROY_CLIENTID, |output| output.u64(client.id));
    assert_eq!(
        client.send(&[destroy.clone(), root]).await.status,
        Status::NOT_ONLY_OP
    );
    client
        .check(&client.sequenced(&[]), Status::SEQUENCE_POS)
        .await;
    client
        .check(&[bare(Opcode::GETFH)], Status::NOFILEHANDLE)
        .await;
    client.check(&[bare(Opcode(50))], Status::NOTSUPP).await;
    client.check(&[bare(Opcode(59))], Status::OP_ILLEGAL).await;
    client.check(&[put(b"short")], Status::BADHANDLE).await;

    let destroy = [destroy];
    assert_eq!(client.send(&destroy).await.status, Status::CLIENTID_BUSY);
    let end = op(Opcode::DESTROY_SESSION, |output| {
        output.fixed(&client.session)
    });
    client.check(&[end], Status::OK).await;
    client.check(&[], Status::BADSESSION).await;
    assert_eq!(client.send(&destroy).await.status, Status::OK);
    assert_eq!(client.send(&destroy).await.status, Status::STALE_CLIENTID);
}

#[tokio::test(start_paused = true)]
async fn a_retransmission_gets_the_first_reply_and_runs_nothing() {
    let world = World::new();
    let mut client = world.mount("a").await;
    let (file, id) = client.create(&world.root, "file", BOTH).await;
    client
        .check(&[put(&file), write(id, 0, &[7; 5000])], Status::OK)
        .await;
    let reading = [put(&file), read(id, 5000)];
    client.check(&reading, Status::OK).await;
    assert_eq!(
        client.again(&reading).await.status,
        Status::RETRY_UNCACHED_REP
    );

    let closing = [put(&file), close(id)];
    let first = client.run(&closing).await;
    assert_eq!(first.status, Status::OK);
    assert_eq!(client.again(&closing).await.bytes, first.bytes);
    assert_eq!(client.again(&reading).await.status, Status::SEQ_FALSE_RETRY);
    client.check(&closing, Status::BAD_STATEID).await;
    client.sequence += 1;
    client.check(&[], Status::SEQ_MISORDERED).await;
}

#[tokio::test(start_paused = true)]
async fn a_retransmission_of_a_running_request_is_delayed() {
    let world = World::new();
    let mut client = world.mount("a").await;
    world.shares.set_held_elsewhere(world.share, true);
    client.sequence += 1;
    let request = [put(&world.root), make_directory("new")];
    let retry = async {
        let status = client.again(&request).await.status;
        world.shares.set_held_elsewhere(world.share, false);
        status
    };
    let (first, retried) = join(client.again(&request), retry).await;
    assert_eq!((first.status, retried), (Status::OK, Status::DELAY));
}

#[tokio::test(start_paused = true)]
async fn requests_and_replies_stay_within_the_limits_of_the_session() {
    let world = World::new();
    let mut client = world.mount("a").await;
    let (file, id) = client.create(&world.root, "file", BOTH).await;
    client
        .check(&[put(&file), write(id, 0, &[7; 5000])], Status::OK)
        .await;
    let small = Channel {
        request_bytes: 512,
        reply_bytes: 700,
        cached_bytes: 150,
        operations: 4,
        slots: 1,
    };
    assert_eq!(client.create_session(2, small).await, Ok(small));

    // A refused SEQUENCE does not use its number up.
    client
        .check(&[put(&file), write(id, 0, &[7; 500])], Status::REQ_TOO_BIG)
        .await;
    assert_eq!(
        client.again(&vec![put(&file); 4]).await.status,
        Status::TOO_MANY_OPS
    );
    assert_eq!(client.again(&[]).await.status, Status::OK);

    assert!((500..700).contains(&client.read(&file, id).await.unwrap().len()));
    let all: Vec<_> = SUPPORTED.without(WRITE_ONLY).iter().collect();
    let get = op(Opcode::GETATTR, |output| bitmap(output, &all));
    client
        .check(&[put(&file), get.clone(), get], Status::REP_TOO_BIG)
        .await;
    client.must_cache = true;
    client
        .check(
            &[put(&world.root), make_directory("new")],
            Status::REP_TOO_BIG_TO_CACHE,
        )
        .await;
    assert_eq!(client.lookup(&world.root, "new").await, Err(Status::NOENT));
}

#[tokio::test(start_paused = true)]
async fn create_session_is_replayed_and_bounded() {
    let mut client = World::new().mount("a").await;
    let first = client.session;
    client.create_session(1, CHANNEL).await.unwrap();
    assert_eq!(client.session, first);
    assert_eq!(
        client.create_session(3, CHANNEL).await,
        Err(Status::SEQ_MISORDERED)
    );
    let useless = Channel {
        reply_bytes: 20,
        ..CHANNEL
    };
    assert_eq!(
        client.create_session(2, useless).await,
        Err(Status::TOOSMALL)
    );
    for _ in 1..CLIENT_SESSIONS_MAX {
        client.connect().await.unwrap();
    }
    assert_eq!(client.connect().await, Err(Status::NOSPC));
}

#[tokio::test(start_paused = true)]
async fn another_host_with_the_same_name_is_refused_while_the_first_is_alive() {
    let world = World::new();
    let mut first = world.mount("localhost").await;
    let mut second = Client::new(&world.server, "localhost");
    (second.address, second.verifier) = (Ipv4Addr::new(192, 0, 2, 2).into(), 2);
    assert_eq!(second.connect().await, Err(Status::CLID_INUSE));
    first.check(&[], Status::OK).await;
    world.env.sleep(COURTESY / 2).await;
    second.connect().await.unwrap();
    first.check(&[], Status::BADSESSION).await;
}

#[tokio::test(start_paused = true)]
async fn one_address_cannot_take_all_the_memory_for_sessions() {
    let world = World::new();
    *world.server.clients.write().unwrap() =
        crate::v4::Clients::new(1 << 20, crate::v4::budget::Budget::new(1 << 20));
    let mut refusal = Ok(());
    for index in 0..ADDRESS_CLIENTS_MAX {
        let mut client = Client::new(&world.server, &index.to_string());
        refusal = refusal.and(client.connect().await.map(drop));
    }
    assert_eq!(refusal, Err(Status::NOSPC));
    let mut other = Client::new(&world.server, "other");
    other.address = Ipv4Addr::new(192, 0, 2, 2).into();
    other.connect().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn one_address_gets_a_bounded_number_of_client_ids() {
    let world = World::new();
    for index in 0..ADDRESS_CLIENTS_MAX {
        world.mount(&index.to_string()).await;
    }
    let mut late = Client::new(&world.server, "late");
    assert_eq!(late.exchange().await, Err(Status::DELAY));
    let mut other = Client::new(&world.server, "other");
    other.address = Ipv4Addr::new(192, 0, 2, 2).into();
    other.connect().await.unwrap();
    world.env.sleep(COURTESY / 2).await;
    late.connect().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_truncated_or_changed_request_gets_an_answer_and_frees_its_slot() {
    let world = World::new();
    let mut client = world.mount("a").await;
    let set = op(Opcode::SETATTR, |output| {
        bitmap(stateid(output, Stateid::CURRENT), &[MODE])
            .u32(4)
            .u32(0o600)
    });
    let operations = [
        put(&world.root),
        open("owner", BOTH, How::Create("file")),
        lock(Stateid::CURRENT, "locker", (0, 9), false),
        write(Stateid::CURRENT, 0, b"data"),
        read(Stateid::CURRENT, 4),
        set,
    ];
    client.check(&operations, Status::OK).await;
    let length = Client::encode(1, &client.sequenced(&operations)).len();
    let start = Client::encode(1, &client.sequenced(&[])).len();
    for position in (start..length).step_by(4) {
        for word in [None, Some(0), Some(3), Some(u32::MAX)] {
            client.sequence += 1;
            let mut request = Client::encode(1, &client.sequenced(&operations)).to_vec();
            match word {
                Some(word) => request[position..][..4].copy_from_slice(&word.to_be_bytes()),
                None => request.truncate(position),
            }
            match client.call(Bytes::from(request)).await {
                Some(reply) => assert!(word.is_some() || reply.status != Status::OK),
                None => client.sequence -= 1,
            }
            client.check(&[], Status::OK).await;
        }
    }
}
