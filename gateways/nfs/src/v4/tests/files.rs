//! Names, attributes, contents, exports and permissions.

use std::net::Ipv4Addr;

use hedgerow_namespace::files::{Export, FileHandle, Squash};

use super::client::*;
use super::{BOTH, READING, WRITING, World};
use crate::v4::attributes::*;
use crate::v4::pseudo_root::HANDLE;
use crate::v4::wire::{Opcode, Stateid, Status};

fn set_owner(owner: &str) -> Op {
    op(Opcode::SETATTR, |output| {
        let length = crate::xdr::opaque_bytes(owner.len());
        bitmap(stateid(output, Stateid::ANONYMOUS), &[OWNER])
            .count(length)
            .opaque(owner.as_bytes())
    })
}

#[tokio::test(start_paused = true)]
async fn the_pseudo_root_shows_a_client_its_shares_without_attaching_them() {
    let world = World::new();
    let elsewhere = Export {
        network: Ipv4Addr::new(198, 51, 100, 0).into(),
        prefix_bits: 24,
        ..Export::EVERYONE
    };
    let private = world.shares.create("private", 1 << 20, vec![elsewhere]);
    world.shares.set_held_elsewhere(world.share, true);
    let mut client = world.mount("a").await;
    assert_eq!(client.list(HANDLE, 4096).await.unwrap(), ["home"]);
    assert_eq!(client.lookup(HANDLE, "home").await.unwrap(), world.root[..]);
    assert_eq!(client.lookup(HANDLE, "private").await, Err(Status::ACCESS));
    assert_eq!(client.lookup(HANDLE, "absent").await, Err(Status::NOENT));
    assert_eq!(
        client
            .list(&FileHandle::root(private).to_bytes(), 4096)
            .await,
        Err(Status::ACCESS)
    );
    assert_eq!(client.list(&world.root, 4096).await, Err(Status::DELAY));
    client
        .check(&[put(HANDLE), make_directory("new")], Status::ROFS)
        .await;
    client
        .check(&[put(HANDLE), bare(Opcode::LOOKUPP)], Status::NOENT)
        .await;
    let parent = client
        .run(&[put(&world.root), bare(Opcode::LOOKUPP), bare(Opcode::GETFH)])
        .await;
    assert_eq!(parent.last().opaque(128).unwrap(), HANDLE);

    let before = client.attributes(HANDLE, &[CHANGE]).await.u64();
    world.shares.set_exports(private, vec![Export::EVERYONE]);
    assert_ne!(client.attributes(HANDLE, &[CHANGE]).await.u64(), before);
    assert_eq!(client.list(HANDLE, 70).await.unwrap(), ["home", "private"]);
}

#[tokio::test(start_paused = true)]
async fn a_file_is_written_read_linked_renamed_and_removed() {
    let world = World::new();
    let (mut client, root) = (world.mount("a").await, &world.root);
    let (file, id) = client.create(root, "first", BOTH).await;
    let data = vec![9; 1 << 20];
    client
        .check(&[put(&file), write(id, 0, &data)], Status::OK)
        .await;
    assert_eq!(client.read(&file, id).await.unwrap(), data);
    let link = [
        put(&file),
        bare(Opcode::SAVEFH),
        put(root),
        named(Opcode::LINK, b"\xff\xfe"),
    ];
    client.check(&link, Status::OK).await;
    client
        .check(&rename(root, "first", "second"), Status::OK)
        .await;
    assert_eq!(
        client.list(root, 4096).await.unwrap(),
        [&b"second"[..], b"\xff\xfe"]
    );
    for name in [&b"\xff\xfe"[..], b"second"] {
        client
            .check(&[put(root), named(Opcode::REMOVE, name)], Status::OK)
            .await;
    }
    // It has no name now, but it is open.
    assert_eq!(client.read(&file, id).await.unwrap(), data);
    client.check(&[put(&file), close(id)], Status::OK).await;
    world.pass(std::time::Duration::from_secs(1), []).await;
    assert_eq!(
        client.read(&file, Stateid::ANONYMOUS).await,
        Err(Status::STALE)
    );
}

#[tokio::test(start_paused = true)]
async fn a_listing_is_cut_to_the_reply_and_continues() {
    let world = World::new();
    let mut client = world.mount("a").await;
    let names: Vec<_> = (0..40).map(|index| "n".repeat(index + 1)).collect();
    for name in &names {
        client
            .check(&[put(&world.root), make_directory(name)], Status::OK)
            .await;
    }
    for reply_bytes in [120, 500, 1 << 20] {
        assert_eq!(client.list(&world.root, reply_bytes).await.unwrap(), names);
    }
    assert_eq!(client.list(&world.root, 30).await, Err(Status::TOOSMALL));
}

#[tokio::test(start_paused = true)]
async fn attributes_have_numeric_owners_and_are_compared() {
    let world = World::new();
    let mut client = world.mount("a").await;
    let (file, _) = client.create(&world.root, "file", BOTH).await;
    client
        .check(&[put(&file), set_owner("1234")], Status::OK)
        .await;
    let refused = client
        .run(&[put(&file), set_owner("ann@example.org")])
        .await;
    assert_eq!(refused.status, Status::BADOWNER);
    assert_eq!(refused.last().rest(), [0; 4][..]);
    let mut values = client.attributes(&file, &[MODE, OWNER, SPACE_TOTAL]).await;
    assert_eq!(values.u32(), Ok(0o644));
    assert_eq!(values.opaque(16).unwrap(), "1234");
    assert_eq!(values.u64(), Ok(64 << 20));

    client.minor_version = 2;
    let all: Vec<_> = SUPPORTED.without(WRITE_ONLY).iter().collect();
    assert!(client.attributes(&file, &all).await.remaining() + 64 < ATTRIBUTES_BYTES_MAX);
    for (opcode, size, status) in [
        (Opcode::VERIFY, 0, Status::OK),
        (Opcode::VERIFY, 1, Status::NOT_SAME),
        (Opcode::NVERIFY, 0, Status::SAME),
    ] {
        let compare = op(opcode, |output| bitmap(output, &[SIZE]).u32(8).u64(size));
        client.check(&[put(&file), compare], status).await;
    }
}

#[tokio::test(start_paused = true)]
async fn open_creates_in_each_mode_and_tells_the_type_of_what_it_cannot_open() {
    let world = World::new();
    let (mut client, root) = (world.mount("a").await, &world.root);
    let symlink = op(Opcode::CREATE, |output| {
        output
            .u32(5)
            .opaque(b"to")
            .opaque(b"link")
            .count(0)
            .count(0)
    });
    client
        .check(
            &[put(root), symlink, put(root), make_directory("directory")],
            Status::OK,
        )
        .await;
    for (how, status) in [
        (How::Name("file"), Status::NOENT),
        (How::Exclusive("file", 1), Status::OK),
        (How::Exclusive("file", 1), Status::OK),
        (How::Exclusive("file", 2), Status::EXIST),
        (How::Guarded("file"), Status::EXIST),
        (How::Create("file"), Status::OK),
        (How::Create("link"), Status::SYMLINK),
        (How::Create("directory"), Status::ISDIR),
        (How::Create(".."), Status::BADNAME),
    ] {
        client
            .check(&[put(root), open("owner", BOTH, how)], status)
            .await;
    }
    let link = client.lookup(root, "link").await.unwrap();
    assert_eq!(client.lookup(&link, "below").await, Err(Status::SYMLINK));
    assert_eq!(
        client
            .run(&[put(&link), bare(Opcode::READLINK)])
            .await
            .last()
            .opaque(9)
            .unwrap(),
        "to"
    );
}

#[tokio::test(start_paused = true)]
async fn permission_is_checked_at_open() {
    let world = World::new();
    let (mut client, root) = (world.mount("a").await, &world.root);
    world.shares.set_exports(
        world.share,
        vec![Export {
            squash: Squash::Root,
            ..Export::EVERYONE
        }],
    );
    client.user.uid = 1000;
    let id = client
        .state(root, open("creator", BOTH, How::Guarded("file")))
        .await
        .unwrap();
    let file = client.lookup(root, "file").await.unwrap();
    client
        .check(&[put(&file), write(id, 0, b"secret")], Status::OK)
        .await;
    client
        .check(
            &[put(root), open("later", WRITING, How::Name("file"))],
            Status::ACCESS,
        )
        .await;
    client
        .check(
            &[put(root), open("creator", BOTH, How::Exclusive("other", 7))],
            Status::OK,
        )
        .await;

    client.user.uid = 0;
    for how in [
        How::Name("file"),
        How::Truncate("file"),
        How::Exclusive("other", 7),
    ] {
        assert!(
            client
                .state(root, open("root", READING, how))
                .await
                .is_err()
        );
    }
    assert_eq!(
        client.read(&file, Stateid::READ_BYPASS).await,
        Err(Status::ACCESS)
    );
}

#[tokio::test(start_paused = true)]
async fn the_export_is_checked_at_every_request() {
    let world = World::new();
    let (mut client, root) = (world.mount("a").await, &world.root);
    let (file, id) = client.create(root, "other", BOTH).await;
    client
        .check(&[put(&file), write(id, 0, b"secret")], Status::OK)
        .await;
    world.shares.set_exports(
        world.share,
        vec![Export {
            is_read_only: true,
            ..Export::EVERYONE
        }],
    );
    for refused in [
        [put(&file), write(id, 0, b"x")],
        [put(&file), set_owner("1000")],
        [put(root), named(Opcode::REMOVE, "other")],
        [put(root), open("later", READING, How::Create("new"))],
        [put(root), open("later", READING, How::Truncate("other"))],
        [put(root), open("later", WRITING, How::Name("other"))],
    ] {
        client.check(&refused, Status::ROFS).await;
    }
    let mut access = client
        .run(&[put(root), op(Opcode::ACCESS, |output| output.u32(0x3f))])
        .await
        .last();
    assert_eq!((access.u32(), access.u32()), (Ok(0x1f), Ok(0x03)));
    assert_eq!(client.read(&file, id).await.unwrap(), "secret");
    world.shares.set_exports(world.share, Vec::new());
    assert_eq!(client.read(&file, id).await, Err(Status::ACCESS));
}

#[tokio::test(start_paused = true)]
async fn a_file_of_a_snapshot_can_be_opened_for_reading_only() {
    let world = World::new();
    let mut client = world.mount("a").await;
    let (file, id) = client.create(&world.root, "file", BOTH).await;
    client
        .check(&[put(&file), write(id, 0, b"old")], Status::OK)
        .await;
    world.shares.snapshot(world.share, "monday");
    client
        .check(
            &[put(&world.root), open("owner", BOTH, How::Truncate("file"))],
            Status::OK,
        )
        .await;
    assert_eq!(
        client
            .read(&file, Stateid { seqid: 0, ..id })
            .await
            .unwrap(),
        ""
    );

    let snapshots = client.lookup(&world.root, ".snapshot").await.unwrap();
    let monday = client.lookup(&snapshots, "monday").await.unwrap();
    client
        .check(
            &[put(&monday), open("owner", BOTH, How::Name("file"))],
            Status::ROFS,
        )
        .await;
    let id = client
        .state(&monday, open("owner", READING, How::Name("file")))
        .await
        .unwrap();
    let old = client.lookup(&monday, "file").await.unwrap();
    assert_eq!(client.read(&old, id).await.unwrap(), "old");
    assert_ne!(
        client.attributes(&old, &[FSID]).await.rest(),
        client.attributes(&file, &[FSID]).await.rest()
    );
}
