//! The bytes of every kind of row. They are stored, so they never change.

use bytes::Bytes;
use hedgerow_env::{ContainerIndex, WallTime};
use hedgerow_protocol::{
    Attributes, Digest, Extensions, ObjectPart, ObjectRetention, RowChange, Stamp,
};

use super::keys::{self, Table};
use super::records::*;

const STAMP: Stamp = Stamp(2, 0x1f);
const TIME: WallTime = WallTime(1000);
const EXTENT: Extent = Extent {
    address: 1 << 40,
    bytes: 4096,
};

fn attributes() -> Attributes {
    let one = |name: &str| [(name.into(), "1".into())].into();
    Attributes {
        headers: one("h"),
        metadata: one("m"),
        tags: one("t"),
        notes: one("n"),
        expires: Some(TIME),
        retention: Some(ObjectRetention {
            until: WallTime(9),
            is_compliance: true,
        }),
        legal_hold: Some(false),
        extensions: Extensions::default(),
    }
}

fn rows_of_objects() -> Vec<(Bytes, RowChange)> {
    let marker = Version::marker(STAMP, true, TIME);
    let older = Version {
        size: 5,
        etag: "e".into(),
        superseded: Some(WallTime(7)),
        revision: 3,
        attributes: attributes(),
        body: Body::Extents(vec![EXTENT]),
        ..marker.clone()
    };
    let newest = |body| {
        let newest = Newest {
            version: Version {
                body,
                ..marker.clone()
            },
            null: Some(STAMP),
            extensions: Extensions::default(),
        };
        (newest.table().named("k\0é"), put(&newest))
    };
    let expiring = Expiring {
        key: "k".into(),
        version: STAMP,
        extensions: Extensions::default(),
    };
    vec![
        (keys::version("k", STAMP), put(&older)),
        newest(Body::Marker),
        newest(Body::Parts {
            upload: STAMP,
            count: 4,
        }),
        (keys::expires(TIME, STAMP), put(&expiring)),
        EXTENT.used_row(),
        Garbage::row(Freed::Extents(vec![EXTENT]), Some(STAMP)).unwrap(),
    ]
}

fn rows_of_uploads() -> Vec<(Bytes, RowChange)> {
    let upload = UploadRecord {
        id: STAMP,
        begun: TIME,
        attributes: Attributes::default(),
        extensions: Extensions::default(),
    };
    let part = PartRecord {
        part: ObjectPart {
            number: 4,
            size: 5,
            etag: "e".into(),
            modified: TIME,
            note: "n".into(),
        },
        extents: vec![EXTENT],
        extensions: Extensions::default(),
    };
    let manifest = Manifest(vec![(4, 5), (10_000, 5 << 30)]);
    assert_eq!(Manifest::decode(&manifest.encode()), Ok(manifest.clone()));
    vec![
        (keys::upload("k", STAMP), put(&upload)),
        (keys::part(STAMP, 4), put(&part)),
        (keys::manifest(STAMP), RowChange::Put(manifest.encode())),
        Garbage::row(Freed::UnusedParts(STAMP), None).unwrap(),
        Garbage::row(Freed::AllParts(STAMP), None).unwrap(),
    ]
}

fn rows_of_the_bucket() -> Vec<(Bytes, RowChange)> {
    let cursors = Cursors {
        top: 9,
        lanes: vec![1..2, 3..4],
        extensions: Extensions::default(),
    };
    let scan = RuleScan {
        rules: Digest(7),
        began: TIME,
        partitions_done: 3,
        extensions: Extensions::default(),
    };
    let totals = Totals {
        objects: 1,
        bytes: 2,
        total_bytes: 3,
        versions: 4,
        events: 0,
    };
    vec![
        (Table::Cursors.prefix(), put(&cursors)),
        (Table::RuleScan.prefix(), put(&scan)),
        (Table::Config.prefix(), RowChange::Delete),
        (Table::Arena.at(EXTENT.address), RowChange::Delete),
        totals.row().unwrap(),
    ]
}

fn rows_of_events() -> Vec<(Bytes, RowChange)> {
    let mut origin = hedgerow_protocol::EventOrigin::default();
    (origin.principal, origin.address, origin.request_id) = ("p".into(), "a".into(), "r".into());
    let event = EventRecord {
        queue: 9,
        name: crate::events::EventName::ExpiredMarker,
        rule: "id".into(),
        time: TIME,
        key: "k".into(),
        version: Some("null".into()),
        size: 5,
        etag: "e".into(),
        origin,
        extensions: Extensions::default(),
    };
    let totals = Totals {
        events: 1,
        ..Totals::default()
    };
    vec![
        (keys::event("hook", STAMP), put(&event)),
        totals.row().unwrap(),
    ]
}

#[test]
fn rows_keep_their_bytes() {
    let line = |(key, change): (Bytes, RowChange)| match change {
        RowChange::Put(value) => format!("{} {}\n", hex::encode(key), hex::encode(value)),
        other => format!("{} {other:?}\n", hex::encode(key)),
    };
    let rows = [
        rows_of_objects(),
        rows_of_uploads(),
        rows_of_the_bucket(),
        rows_of_events(),
    ]
    .concat();
    let found: String = rows.into_iter().map(line).collect();
    assert!(
        found == include_str!("golden.txt"),
        "they are now:\n{found}"
    );
}

#[test]
fn keys_keep_their_partitions() {
    let found = ["a", "photos/cat.jpg"].map(|key| keys::partition_of(key, 1000));
    assert_eq!(found, [23, 878].map(ContainerIndex));
}
