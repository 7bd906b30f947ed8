//! Takes each policy field through each command and each JSON request, to the wire structs.

use clap::Parser as _;
use hedgerow_admin::{
    BucketSpec, ClassChange, CloneSpec, DiskChange, DiskSpec, HasPolicy, NewClass, PolicyFields,
};
use hedgerow_env::Scheme;
use hedgerow_protocol::{Edit, Encryption, ErasureEdit, PlacementRule, Policy, Residence};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::bucket::BucketCommand;
use crate::class::ClassCommand;
use crate::disk::DiskCommand;
use crate::{Command, CommandLine};

/// The fields that an existing disk and a clone refuse.
const FIXED: [&str; 3] = ["deduplication", "encryption", "block_size"];

fn from_flag(command: &str, flag: &str) -> Option<PolicyFields> {
    let line = format!("hedgerow {command} {flag}");
    let parsed = CommandLine::try_parse_from(line.split(' ')).ok()?;
    Some(match parsed.command {
        Command::Disk { command, .. } => match *command {
            DiskCommand::Create(disk) => disk.flags.into_spec(disk.name, 512).unwrap().policy(),
            DiskCommand::Set(set) => set.into_change().unwrap().policy(),
            DiskCommand::Clone(clone) => clone.into_spec(None).unwrap().policy(),
            _ => panic!("{line}"),
        },
        Command::Bucket { command, .. } => match command {
            BucketCommand::Create(bucket) => bucket.spec().unwrap().policy(),
            BucketCommand::Set(set) => set.disk_change().policy(),
            _ => panic!("{line}"),
        },
        Command::Class { command, .. } => match command {
            ClassCommand::Create { name, flags } => flags.into_class(name).unwrap().policy(),
            ClassCommand::Set { flags, .. } => flags.into_change().unwrap().policy(),
            _ => panic!("{line}"),
        },
        _ => panic!("{line}"),
    })
}

/// Each field, given alone to `command` or added to the JSON `body` of `T`, changes only itself.
fn check<T: HasPolicy + DeserializeOwned>(command: &str, body: &Value, refused: &[&str]) {
    let fields = [
        ("replication_factor", "--replication-factor=5", json!(5)),
        (
            "placement",
            "--placement=rack-aware",
            json!(PlacementRule::RackAware),
        ),
        ("residence", "--residence=flash", json!(Residence::Flash)),
        ("compression", "--compression", json!(true)),
        ("client_cache", "--client-cache", json!(true)),
        ("deduplication", "--deduplication", json!(true)),
        (
            "encryption",
            "--cipher=aes-256-gcm",
            json!(Encryption::Aes256Gcm),
        ),
        ("block_size", "--block-size=65536", json!(65536)),
    ];
    let applied = |fields: PolicyFields| {
        let (policy, services) = fields.edits();
        json!(services.applied_to(policy.applied_to(Policy::of_new_disk())))
    };
    for (key, flag, value) in fields {
        let (mut body, mut expected) = (body.clone(), json!(Policy::of_new_disk()));
        assert_ne!(expected[key], value, "the default of {key} proves nothing");
        (body[key], expected[key]) = (value.clone(), value);
        let expected = (!refused.contains(&key)).then_some(expected);
        let from_json = T::deserialize(&body).ok().map(|request| request.policy());
        assert_eq!(from_json.map(applied), expected, "{command}: {body}");
        assert_eq!(from_flag(command, flag), from_json, "{command} {flag}");
    }
    check_erasure::<T>(command, body);
    let mut body = body.clone();
    body["codec"] = json!("zstd");
    let from_json = T::deserialize(&body).unwrap().policy();
    assert_eq!(from_json.codec, Some(hedgerow_protocol::Codec::Zstd));
    assert_eq!(from_json.edits().0.compression, Some(true));
    assert_eq!(from_flag(command, "--codec=zstd"), Some(from_json));
}

fn check_erasure<T: HasPolicy + DeserializeOwned>(command: &str, body: &Value) {
    let of = |scheme| Some(ErasureEdit::new(scheme, None));
    let (wide, delay) = (
        Edit::Set(Scheme::FourPlusTwo),
        ErasureEdit::new(Edit::Keep, Some(300)),
    );
    for (key, value, flag, expected) in [
        ("erasure", json!("4+2"), "--erasure=4+2 --yes", of(wide)),
        ("erasure", json!("off"), "--erasure=off", of(Edit::Clear)),
        ("erasure", json!("3+1"), "--erasure=3+1", None),
        (
            "erasure_after_seconds",
            json!(300),
            "--erasure-after=5m",
            Some(delay),
        ),
    ] {
        let mut body = body.clone();
        body[key] = value;
        let from_json = T::deserialize(&body).ok().map(|request| request.policy());
        assert_eq!(
            from_json.map(PolicyFields::erasure_edit),
            expected,
            "{body}"
        );
        assert_eq!(from_flag(command, flag), from_json, "{command} {flag}");
    }
}

#[test]
fn each_field_passes_through_each_entry_point() {
    let (empty, named) = (json!({}), json!({ "name": "new" }));
    let sized = json!({ "name": "new", "size_bytes": 512 });
    check::<DiskSpec>("disk create new 512", &sized, &[]);
    check::<DiskChange>("disk set old", &empty, &FIXED);
    check::<CloneSpec>("disk clone old new", &named, &FIXED);
    check::<BucketSpec>("bucket create new", &named, &[]);
    check::<DiskChange>("bucket set old", &empty, &FIXED);
    check::<NewClass>("class create new", &named, &[]);
    check::<ClassChange>("class set old", &empty, &[]);
}
