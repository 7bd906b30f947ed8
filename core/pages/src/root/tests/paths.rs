//! Portals keep their ports, and a change of reservations waits for the disk's holders.

use bytes::Bytes;
use hedgerow_protocol::{
    Extensions, LEVEL_CLUSTERED, LEVEL_FILES, PathAnswer, PathCommand, PathQuery, Portal,
    PortalTable, RefusalKind, StoredReservations,
};

use super::*;

impl Root {
    fn ask_paths(&self, question: PathQuery) -> PathAnswer {
        match query::answer(&self.state, &RootQuery::Paths(question)) {
            Ok(RootAnswer::Paths(answer)) => answer,
            other => panic!("{other:?}"),
        }
    }

    fn portal_table(&self) -> PortalTable {
        match self.ask_paths(PathQuery::Portals) {
            PathAnswer::Portals(table) => table,
            other @ PathAnswer::Reservations(_) => panic!("{other:?}"),
        }
    }

    /// The port of `node` once it advertises `address`.
    fn advertise(&mut self, node: u64, address: Option<&str>) -> Option<u16> {
        let portal = address.map(|address| Portal {
            address: address.into(),
            exports: None,
            extensions: Extensions::default(),
        });
        let node = NodeId(node);
        let command = RootCommand::Paths(PathCommand::SetPortal { node, portal });
        assert_eq!(self.run(command), RootOutcome::Done);
        self.portal_table().of(node).map(|(port, _)| port)
    }

    fn reservations(&self, disk: &DiskRecord) -> StoredReservations {
        match self.ask_paths(PathQuery::Reservations(disk.disk)) {
            PathAnswer::Reservations(Some(stored)) => stored,
            other => panic!("{other:?}"),
        }
    }
}

fn finalised(feature_level: u16) -> Root {
    let mut root = Root::ready();
    root.run(RootCommand::Finalise { feature_level });
    root
}

fn set(disk: &DiskRecord, version: u64, nonce: u64) -> RootCommand {
    RootCommand::Paths(PathCommand::SetReservations {
        disk: disk.disk,
        version,
        nonce,
        bytes: Bytes::from(nonce.to_string()),
    })
}

/// A disk that the portal of node 1 holds.
fn held() -> (Root, DiskRecord) {
    let mut root = finalised(LEVEL_CLUSTERED);
    let disk = root.disk(create(1, "db"));
    root.advertise(1, Some("a:3260"));
    root.run(attach(&disk, session(1, 1), 1));
    (root, disk)
}

#[test]
fn a_node_keeps_its_port_and_shares_it_only_with_its_address() {
    let mut root = finalised(LEVEL_CLUSTERED);
    assert_eq!(root.advertise(1, Some("a:3260")), Some(1));
    assert_eq!(root.advertise(2, Some("b:3260")), Some(2));
    assert_eq!(root.advertise(1, None), None);
    assert_eq!(root.advertise(1, Some("a:3261")), Some(1));

    assert_eq!(root.advertise(3, Some("b:3260")), Some(2));
    assert_eq!(root.advertise(3, Some("c:3260")), Some(3));

    let before = root.portal_table();
    root.advertise(3, Some("c:3260"));
    assert_eq!(root.portal_table(), before);
}

#[test]
fn only_disks_from_before_the_upgrade_keep_the_former_group_tag() {
    let mut root = finalised(LEVEL_FILES);
    let old = root.disk(create(1, "old"));
    let feature_level = LEVEL_CLUSTERED;
    root.run(RootCommand::Finalise { feature_level });
    let new = root.disk(create(2, "new"));
    root.advertise(1, Some("a:3260"));
    root.advertise(2, Some("b:3260"));
    let tags = |disk| {
        let (none, cluster) = Default::default();
        let ports = root.portal_table().ports_of(disk, None, &none, &cluster);
        Vec::from_iter(ports.iter().map(|port| (port.port, port.group_tag)))
    };
    assert_eq!(tags(&old), [(1, 1), (2, 1)]);
    assert_eq!(tags(&new), [(1, 1), (2, 2)]);
}

#[test]
fn reservations_change_by_compare_and_set_and_a_retry_changes_nothing() {
    let (mut root, disk) = held();
    for command in [set(&disk, 0, 7), set(&disk, 1, 8), set(&disk, 0, 7)] {
        assert_eq!(root.run(command), RootOutcome::Done);
    }
    let refusal = root.refused(set(&disk, 1, 9));
    assert_eq!(RefusalKind::from(&refusal), RefusalKind::CHANGED);
    let stored = root.reservations(&disk);
    assert_eq!((stored.status.version, &stored.bytes[..]), (2, &b"8"[..]));
}

#[test]
fn a_version_is_enforced_once_the_holder_has_confirmed_it() {
    let (mut root, disk) = held();
    root.run(set(&disk, 0, 7));
    root.run(set(&disk, 1, 8));
    let mut confirm = |session, version| {
        root.run(RootCommand::Paths(PathCommand::Enforced {
            disk: disk.disk,
            session,
            version,
        }));
        [1, 2].map(|version| root.reservations(&disk).is_enforced(version))
    };
    assert_eq!(confirm(session(1, 2), 2), [false, false]);
    assert_eq!(confirm(session(1, 1), 1), [true, false]);
    assert_eq!(confirm(session(1, 1), 2), [true, true]);
}

#[test]
fn a_silent_holder_is_waited_for_until_every_shard_has_fenced_it() {
    let (mut root, disk) = held();
    let renewed_at = root.index;
    root.run(set(&disk, 0, 7));
    let session = session(1, 1);
    root.run(RootCommand::ExpireLease {
        session,
        renewed_at,
    });
    for group in [1, 2] {
        assert!(!root.reservations(&disk).is_enforced(1));
        root.run(RootCommand::FloorApplied {
            disk: disk.disk,
            generation: Generation(disk.generation.0 + 2),
            group: GroupId(group),
        });
    }
    assert!(root.reservations(&disk).is_enforced(1));
}

#[test]
fn an_abandoned_attachment_ends_with_a_floor_and_only_once() {
    let (mut root, disk) = held();
    let record = |root: &Root| {
        crate::root::tables::disk(&root.state, disk.disk)
            .unwrap()
            .unwrap()
    };
    let floors = |root: &Root| root.pending(&RootQuery::PendingFloors).len();
    let abandon = RootCommand::Paths(PathCommand::Abandon {
        disk: disk.disk,
        writer: record(&root).attachments[0].writer,
    });
    assert_eq!(floors(&root), 0);
    root.run(abandon.clone());
    assert!(record(&root).attachments.is_empty() && floors(&root) > 0);

    root.run(attach(&disk, session(2, 1), 1));
    let taken = record(&root);
    root.run(abandon);
    assert_eq!((taken.attachments.len(), record(&root)), (1, taken));
}
