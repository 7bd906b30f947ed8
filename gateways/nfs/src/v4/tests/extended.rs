//! Minor version 2, through a node that does not hold the share.

use super::BOTH;
use super::client::*;
use super::gateways::Gateways;
use crate::v4::attributes::{SIZE, SPACE_USED, XATTR_SUPPORT};
use crate::v4::wire::{Opcode, Stateid, Status};

fn set(option: u32, name: &str, value: &[u8]) -> Op {
    op(Opcode::SETXATTR, |output| {
        output.u32(option).opaque(name.as_bytes()).opaque(value)
    })
}

fn list(cookie: u64, reply_bytes: u32) -> Op {
    op(Opcode::LISTXATTRS, |output| {
        output.u64(cookie).u32(reply_bytes)
    })
}

fn ranged(opcode: Opcode, id: Stateid, offset: u64, length: u64) -> Op {
    op(opcode, |output| stateid(output, id).u64(offset).u64(length))
}

fn seek(id: Stateid, offset: u64, what: u32) -> Op {
    op(Opcode::SEEK, |output| {
        stateid(output, id).u64(offset).u32(what)
    })
}

#[tokio::test(start_paused = true)]
async fn extended_attributes_are_set_listed_in_pages_and_removed() {
    let nodes = Gateways::new();
    let mut a = nodes.mount(1, "a").await;
    let (file, _) = a.create(&nodes.world.root, "file", BOTH).await;
    a.check(&[put(&file), list(0, 100)], Status::OP_ILLEGAL)
        .await;
    a.minor_version = 2;
    assert_eq!(a.attributes(&file, &[XATTR_SUPPORT]).await.bool(), Ok(true));
    let large = vec![7; 64 << 10];
    nodes.cluster.lock().unwrap().loses_reply = true;
    for (operation, status) in [
        (set(1, "a", b"1"), Status::OK),
        (set(1, "a", b"1"), Status::EXIST),
        (set(2, "b", b"1"), Status::NOXATTR),
        (set(0, "b", &large), Status::OK),
        (set(0, "b", &[&large[..], b"x"].concat()), Status::XATTR2BIG),
        (set(0, "", b""), Status::INVAL),
        (set(3, "c", b""), Status::INVAL),
        (named(Opcode::GETXATTR, "c"), Status::NOXATTR),
        (named(Opcode::REMOVEXATTR, "c"), Status::NOXATTR),
        (list(0, 20), Status::TOOSMALL),
        (bare(Opcode(60)), Status::NOTSUPP),
    ] {
        a.check(&[put(&file), operation], status).await;
    }
    let mut value = a
        .run(&[put(&file), named(Opcode::GETXATTR, "b")])
        .await
        .last();
    assert_eq!(value.opaque(usize::MAX).unwrap(), large);
    for (cookie, name) in [(0, "a"), (1, "b")] {
        let mut page = a.run(&[put(&file), list(cookie, 24)]).await.last();
        assert_eq!(page.u64(), Ok(cookie + 1));
        assert_eq!(page.array(1, |it| it.opaque(9)).unwrap(), [name]);
        assert_eq!(page.bool(), Ok(cookie == 1));
    }
    a.check(&[put(&file), named(Opcode::REMOVEXATTR, "b")], Status::OK)
        .await;

    a.minor_version = 3;
    a.check(&[], Status::MINOR_VERS_MISMATCH).await;
}

#[tokio::test(start_paused = true)]
async fn space_is_allocated_and_freed_and_holes_are_found() {
    let nodes = Gateways::new();
    let mut a = nodes.mount(1, "a").await;
    a.minor_version = 2;
    let (file, id) = a.create(&nodes.world.root, "file", BOTH).await;
    for (operation, status) in [
        (ranged(Opcode::ALLOCATE, id, 0, 1 << 30), Status::NOSPC),
        (ranged(Opcode::ALLOCATE, id, 1 << 60, 1), Status::FBIG),
        (ranged(Opcode::DEALLOCATE, id, 2, u64::MAX), Status::INVAL),
        (ranged(Opcode::ALLOCATE, id, 0, 1 << 20), Status::OK),
        (ranged(Opcode::DEALLOCATE, id, 4096, 8192), Status::OK),
        (seek(id, 1 << 20, 1), Status::NXIO),
        (seek(id, 0, 2), Status::UNION_NOTSUPP),
    ] {
        a.check(&[put(&file), operation], status).await;
    }
    let mut values = a.attributes(&file, &[SIZE, SPACE_USED]).await;
    assert_eq!(
        (values.u64(), values.u64()),
        (Ok(1 << 20), Ok((1 << 20) - 8192))
    );
    for (from, what, found) in [(0, 1, 4096), (4096, 0, 12_288), (12_288, 1, 1 << 20)] {
        let mut result = a.run(&[put(&file), seek(id, from, what)]).await.last();
        assert_eq!(
            (result.bool(), result.u64()),
            (Ok(found == 1 << 20), Ok(found))
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_truncated_operation_is_refused() {
    let nodes = Gateways::new();
    let mut a = nodes.mount(1, "a").await;
    a.minor_version = 2;
    let (file, id) = a.create(&nodes.world.root, "file", BOTH).await;
    let ranged = ranged(Opcode::ALLOCATE, id, 0, 1);
    for Op(whole) in [
        set(0, "name", b"value"),
        list(0, 99),
        ranged,
        seek(id, 0, 0),
    ] {
        for length in (4..whole.len()).step_by(4) {
            a.check(&[put(&file), Op(whole.slice(..length))], Status::BADXDR)
                .await;
        }
    }
}
