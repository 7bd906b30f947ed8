//! What copies of a bucket grant, on documents as the gateways and earlier releases store them.

use hedgerow_env::WallTime;
use hedgerow_protocol::Stamp;
use serde_json::{Value, json};

use super::*;
use crate::format::records::Version;

const OWNER: TenantId = TenantId(1);
/// The tenant 2, called partner, owns it and may read it, as may everybody.
const SHARED_ACL: &str = r#"{"owner":{"Account":{"tenant":2,"name":"partner"}},"grants":[["Everyone","Read"],[{"Account":{"tenant":2,"name":"partner"}},"Read"]]}"#;
const PUBLIC_ACL: &str = r#"{"owner":"BucketOwner","grants":[["Everyone","Read"]]}"#;

fn bucket(documents: &[(&str, &str)]) -> AccessRows {
    let mut rows = AccessRows::default();
    let owned = (documents.iter()).map(|(name, text)| ((*name).to_owned(), (*text).to_owned()));
    rows.config.documents.extend(owned);
    rows
}

fn statement(effect: &str, principal: &str, bucket: &str) -> Value {
    let resource = format!("arn:aws:s3:::{bucket}/*");
    json!({"Effect": effect, "Principal": {"AWS": principal}, "Action": "*", "Resource": resource})
}

fn policy_of(statements: &[&Value]) -> String {
    json!({ "Statement": statements }).to_string()
}

fn clone(now: &AccessRows, then: &AccessRows) -> BucketConfig {
    now.config_of_clone(then, CloneTarget::new("copy", OWNER, Some(OWNER)))
}

fn cluster(partner: u32) -> Identities {
    Identities::new([("partner".to_owned(), TenantId(partner))], [])
}

fn everything() -> AccessRows {
    let allow = statement("Allow", "partner", "box");
    let container = r#"{"metadata":{"colour":"red","temp-url-key":"k"},"read":".r:*,partner:*","write":"admin"}"#;
    bucket(&[
        ("s3.acl", SHARED_ACL),
        (POLICY, &policy_of(&[&allow])),
        (POLICY_TENANTS, r#"{"partner":2}"#),
        (CORS, "<CORSConfiguration/>"),
        ("swift.container", container),
    ])
}

#[test]
fn a_clone_grants_only_what_both_the_snapshot_and_its_parent_grant() {
    let (open, closed) = (everything(), bucket(&[]));
    assert_eq!(clone(&open, &open), open.config);
    assert_eq!(clone(&open, &closed), closed.config);
    let config = clone(&closed, &open);
    assert_eq!(kept_grants_warning(&config, "copy"), None);
    assert!(!config.documents.contains_key(CORS));
    let metadata = ContainerSettings::of(&config).metadata;
    assert_eq!(Vec::from_iter(metadata.keys()), ["colour"]);
}

#[test]
fn the_grants_that_a_mirror_leaves_behind_are_named() {
    let config = everything().config;
    assert_eq!(
        unmirrored_settings(&config).join(", "),
        "the ACL, the Allow statements of the policy, the CORS rules, the Swift ACLs, the keys of \
         temporary URLs"
    );
    assert!(unmirrored_settings(&mirror::without_grants(&config)).is_empty());
}

#[test]
fn a_clone_has_every_restriction_of_either() {
    let [old, new] = ["old", "new"].map(|tenant| statement("Deny", tenant, "box"));
    let (allow, left_over) = (
        statement("Allow", "*", "box"),
        statement("Allow", "*", "copy"),
    );
    let then = bucket(&[
        (POLICY, &policy_of(&[&old, &allow, &left_over])),
        (PUBLIC_ACCESS, "<BlockPublicAcls>true</BlockPublicAcls>"),
        ("swift.container", r#"{"read":".r:-a.test,.r:*"}"#),
    ]);
    let now = bucket(&[
        (POLICY, &policy_of(&[&allow, &left_over, &new])),
        (PUBLIC_ACCESS, "<IgnorePublicAcls>true</IgnorePublicAcls>"),
        (OWNERSHIP, "BucketOwnerEnforced"),
        ("swift.container", r#"{"read":".r:*,.r:-b.test"}"#),
    ]);
    let config = clone(&now, &then);
    assert_eq!(policy::statements(&config.documents), [old, allow, new]);
    assert_eq!(config.documents[PUBLIC_ACCESS].matches(">true<").count(), 2);
    assert_eq!(config.documents[OWNERSHIP], "BucketOwnerEnforced");
    let read = ContainerSettings::of(&config).read;
    assert_eq!(read, ".r:*,.r:-a.test,.r:-b.test");
}

#[test]
fn a_name_that_has_changed_hands_since_the_snapshot_grants_nothing_in_the_clone() {
    let text = policy_of(&[&statement("Allow", "arn:aws:iam::partner:root", "*")]);
    let [then, now] = [r#"{"partner":2}"#, r#"{"partner":3}"#]
        .map(|ids| bucket(&[(POLICY, &text), (POLICY_TENANTS, ids)]));
    assert_eq!(review(&now.config, "box", &cluster(3)), [""; 0]);
    let warnings = review(&clone(&now, &then), "copy", &cluster(3));
    assert!(
        warnings[0].contains("grants nothing to partner"),
        "{warnings:?}"
    );
}

#[test]
fn another_owner_gets_no_signing_key_and_no_role() {
    let (rows, other) = (everything(), TenantId(5));
    let cloned = rows.config_of_clone(&rows, CloneTarget::new("copy", other, Some(OWNER)));
    let mut moved = rows.config.clone();
    ContainerSettings::under(&moved, OWNER).store(&mut moved);
    assert!(ContainerSettings::under(&moved, OWNER).depends_on_owner());
    for config in [cloned, moved] {
        let settings = ContainerSettings::under(&config, other);
        assert_eq!((settings.get("temp-url-key"), &*settings.write), (None, ""));
        assert_eq!(settings.read, ".r:*,partner:*");
    }
}

/// The ACL of a shared object, the configuration and the warnings after a restore.
fn restored(is_foreign: bool, known: Identities) -> (String, BucketConfig, String) {
    let mut restorer = GrantRestorer::new(("box", OWNER), ("box", is_foreign), known);
    let mut version = Version::marker(Stamp(1, 1), true, WallTime(0));
    (version.attributes.notes).insert("s3.acl".into(), SHARED_ACL.into());
    let row = restorer.row(&Table::Version.of_key("k"), encode(&version));
    let version: Version = read(&row.unwrap().unwrap()).unwrap();
    let config = restorer.row(&Table::Config.prefix(), encode(&everything().config));
    assert_eq!(config, Ok(None));
    let (rows, warnings) = restorer.finish(None).unwrap();
    let config = AccessRows::read(&rows).unwrap().config;
    (version.acl().unwrap().clone(), config, warnings.join("\n"))
}

#[test]
fn a_restore_keeps_a_grant_only_for_the_very_tenant() {
    let (acl, config, warnings) = restored(false, cluster(2));
    assert_eq!(
        (&*acl, &*config.documents["s3.acl"]),
        (SHARED_ACL, SHARED_ACL)
    );
    assert_eq!(review(&config, "box", &cluster(2)), [""; 0]);
    assert!(warnings.contains("comes with grants to *"), "{warnings}");

    // A namesake in another cluster, even with the same number; and a successor in this one.
    for (is_foreign, partner) in [(true, 2), (false, 3)] {
        let (acl, config, warnings) = restored(is_foreign, cluster(partner));
        assert_eq!(
            (&*acl, &*config.documents["s3.acl"]),
            (PUBLIC_ACL, PUBLIC_ACL)
        );
        assert!(!ContainerSettings::of(&config).depends_on_owner());
        for part in [
            "lost their grants to partner",
            "policy of box grants nothing to partner",
            "lost its keys of temporary URLs",
        ] {
            assert!(warnings.contains(part), "{warnings}");
        }
    }
    let (_, _, warnings) = restored(true, cluster(2));
    assert!(warnings.contains("Swift ACL of box grants nothing to partner:*"));
}

#[test]
fn a_secondary_gets_no_grant_and_a_failback_keeps_those_of_the_original() {
    let (original, empty) = (everything().config, BucketConfig::default());
    let sent = mirror::without_grants(&original);
    assert_eq!(Vec::from_iter(sent.documents.keys()), ["swift.container"]);
    let settings = ContainerSettings::of(&sent);
    let expected = ContainerSettings {
        metadata: [("colour".into(), "red".into())].into(),
        ..ContainerSettings::default()
    };
    assert_eq!(settings, expected);
    // Also if the peer sends its grants.
    assert_eq!(mirror::merged(&empty, &original), sent);

    let mut expected = original.clone();
    ContainerSettings::of(&original).store(&mut expected);
    assert_eq!(mirror::merged(&original, &sent), expected);
}

#[test]
fn a_secondary_has_its_own_restrictions_and_the_present_ones_of_its_primary() {
    let [own, old, new] = ["own", "old", "new"].map(|tenant| statement("Deny", tenant, "box"));
    let allow = statement("Allow", "*", "box");
    let round = |present: &BucketConfig, primary: &[(&str, &str)]| {
        mirror::merged(present, &mirror::without_grants(&bucket(primary).config))
    };
    let original = bucket(&[(POLICY, &policy_of(&[&own]))]).config;
    let block = (PUBLIC_ACCESS, "<IgnorePublicAcls>true</IgnorePublicAcls>");
    let first = round(&original, &[(POLICY, &policy_of(&[&allow, &old])), block]);
    assert_eq!(policy::statements(&first.documents), [own.clone(), old]);
    assert!(first.documents[PUBLIC_ACCESS].contains(block.1));
    // The gateway adds the XML declaration.
    assert!(first.documents[PUBLIC_ACCESS].starts_with("<PublicAccessBlockConfiguration "));

    let mut second = round(&first, &[(POLICY, &policy_of(&[&own, &new]))]);
    assert_eq!(policy::statements(&second.documents), [own, new.clone()]);
    assert_eq!(round(&second, &[]), original);

    // A policy that is set after a promotion is the bucket's own.
    (second.documents).insert(POLICY.into(), policy_of(&[&allow, &new]));
    assert_eq!(
        policy::statements(&round(&second, &[]).documents),
        [allow, new]
    );
}
