//! Limits and sessions. The gateways' tests cover bucket policies and conditions.

use std::sync::Arc;

use hedgerow_env::WallTime;
use hedgerow_protocol::{AccessKeyRecord, AccessKeyView, KeyLimits, WebTrust};
use serde_json::{Value, json};

use crate::Action::{self, *};
use crate::{
    Caller, CredentialError, Fact, FactValue, Facts, PolicyError, Query, SessionRequest, Verdict,
    checked_limits,
};

const NOW: WallTime = WallTime(1_000_000);
const ISSUER: &str = "https://id.example.org";

/// A request that has at most a prefix.
struct Listing<'a>(Option<&'a str>);

impl Facts for Listing<'_> {
    fn value(&self, fact: &Fact) -> FactValue {
        let prefix = self.0.filter(|_| *fact == Fact::Prefix);
        prefix.map(str::to_owned).into()
    }
}

/// `path` is `BUCKET/KEY`, or `BUCKET/PREFIX` for a listing.
fn may(caller: &Caller, action: Action, path: &str) -> bool {
    let (bucket, rest) = path.split_once('/').unwrap_or((path, ""));
    let (key, prefix) = match action.is_listing() {
        true => ("", Some(rest).filter(|rest| !rest.is_empty())),
        false => (rest, None),
    };
    let facts = &Listing(prefix);
    let query = Query {
        action,
        bucket,
        key,
        facts,
    };
    caller.decide(query) == Verdict::Allow
}

fn key(edit: impl FnOnce(&mut KeyLimits)) -> Arc<AccessKeyRecord> {
    let mut view = AccessKeyView {
        id: "app-id".into(),
        name: "app".into(),
        created: WallTime(5),
        ..AccessKeyView::default()
    };
    let mut limits = KeyLimits::default();
    edit(&mut limits);
    view.set_limits(&checked_limits(limits).unwrap());
    let secret = "a secret".into();
    Arc::new(AccessKeyRecord { secret, view })
}

fn allowing(action: &str, resource: &str) -> Value {
    json!({"Effect": "Allow", "Action": action, "Resource": format!("arn:aws:s3:::{resource}")})
}

fn request(statement: Option<Value>) -> SessionRequest {
    SessionRequest {
        name: "job".into(),
        policy: statement.map(|it| format!("{:#}", json!({ "Statement": it }))),
        expires: WallTime(NOW.0 + 60_000),
        nonce: 7,
    }
}

#[test]
fn a_scope_reaches_its_prefix_and_no_setting() {
    let scoped = key(|limits| limits.scopes = vec!["lake/etl/".into(), "logs".into()]);
    let caller = Caller::of_key(scoped, NOW).unwrap();
    for (action, path, is_allowed) in [
        (PutObject, "lake/etl/a", true),
        (PutObject, "lake/etl2/a", false),
        (GetObject, "lakes/etl/a", false),
        (ListBucket, "lake/etl/day=1", true),
        (ListBucket, "lake/etl", false),
        (ListBucketVersions, "lake", false),
        (ListBucket, "logs", true),
        (GetBucketLocation, "lake", true),
        (PutObjectAcl, "logs/a", false),
        (PutBucketPolicy, "logs", false),
        (PutLifecycleConfiguration, "logs", false),
        (PutBucketNotification, "logs", false),
        (DeleteBucket, "logs", false),
    ] {
        assert_eq!(may(&caller, action, path), is_allowed, "{action:?} {path}");
    }
}

#[test]
fn limits_that_would_not_do_what_they_say_are_refused() {
    let refusal = |edit: &dyn Fn(&mut KeyLimits)| {
        let mut limits = KeyLimits::default();
        edit(&mut limits);
        checked_limits(limits).unwrap_err().to_string()
    };
    for (scope, cause) in [
        ("lake/etl", "\"lake/etl/\""),
        ("lake/*/a/", "only at its end"),
    ] {
        let text = refusal(&|limits| limits.scopes = vec![scope.into()]);
        assert!(text.contains(cause), "{text}");
    }
    for (statement, cause) in [
        (allowing("s3:GetObjekt", "*"), "no action"),
        (
            json!({"Effect": "Deny", "Action": "sts:*", "Resource": "*"}),
            "no action",
        ),
        (
            json!({"Effect": "Deny", "Action": "*", "Resource": "lake/*"}),
            "must begin",
        ),
        (
            json!({"Effect": "Allow", "Action": "*", "Resource": "*", "Principal": "*"}),
            "Principal",
        ),
        (allowing("*", &"x".repeat(4000)), "at most 3072"),
    ] {
        let policy = json!({ "Statement": statement }).to_string();
        let text = refusal(&|limits| limits.policy = Some(policy.clone()));
        assert!(text.contains(cause), "{text}");
    }
}

/// A statement with the conditions that Unity Catalog puts on `kms:Decrypt`.
fn with_kms_condition(effect: &str, (member, actions): (&str, Value)) -> Value {
    let condition = json!({"StringLike": {"kms:ViaService": "s3.*.amazonaws.com"}});
    json!({"Effect": effect, member: actions, "Resource": "*", "Condition": condition})
}

#[test]
fn the_conditions_of_another_services_allow_are_skipped() {
    let kms = with_kms_condition("Allow", ("Action", json!("kms:Decrypt")));
    let table = allowing("s3:GetObject", "lake/table/*");
    let statements = json!([table, kms]);
    let policy = json!({ "Statement": statements }).to_string();
    let limited = key(|limits| limits.policy = Some(policy.clone()));
    let unlimited = key(|_| {});
    let holder = Caller::of_key(Arc::clone(&unlimited), NOW).unwrap();
    let token = holder.assume(request(Some(statements))).unwrap().token;
    for caller in [
        Caller::of_key(limited, NOW).unwrap(),
        Caller::of_session(unlimited, &token, NOW).unwrap(),
    ] {
        assert!(may(&caller, GetObject, "lake/table/a"));
        assert!(!may(&caller, GetObject, "lake/other"));
    }
}

#[test]
fn an_unknown_condition_is_refused_in_a_statement_that_could_apply() {
    let holder = Caller::of_key(key(|_| {}), NOW).unwrap();
    for (effect, actions) in [
        ("Allow", ("Action", json!(["kms:Decrypt", "s3:GetObject"]))),
        ("Allow", ("Action", json!("*"))),
        ("Allow", ("Action", json!("*:Get*"))),
        ("Allow", ("NotAction", json!("kms:Decrypt"))),
        ("Deny", ("Action", json!("kms:Decrypt"))),
    ] {
        let statement = with_kms_condition(effect, actions);
        let refused = holder.assume(request(Some(statement.clone())));
        let is_named = |text: &str| text.contains("kms:ViaService");
        assert!(
            matches!(refused, Err(PolicyError::Unsupported(text)) if is_named(&text)),
            "{statement}"
        );
    }
}

#[test]
fn a_policy_is_stored_without_white_space_and_names_its_holder() {
    let statement = allowing("s3:*", "home/${aws:username}/a \\\" b/*");
    let written = format!("\u{feff}{:#}\r\n", json!({ "Statement": statement }));
    let key = key(|limits| limits.policy = Some(written));
    let stored = key.view.limits().unwrap().policy;
    assert_eq!(stored, Some(json!({ "Statement": statement }).to_string()));
    let caller = Caller::of_key(key, NOW).unwrap();
    assert!(may(&caller, GetObject, "home/app/a \\\" b/x"));
    assert!(!may(&caller, GetObject, "home/ann/a \\\" b/x"));
}

#[test]
fn a_session_never_allows_more_than_its_source() {
    let key = key(|limits| limits.scopes = vec!["lake/etl/".into()]);
    let derive = |source: &Caller, statement| {
        let token = source.assume(request(statement)).unwrap().token;
        Caller::of_session(Arc::clone(&key), &token, NOW).unwrap()
    };
    let holder = Caller::of_key(Arc::clone(&key), NOW).unwrap();
    let reader = derive(&holder, Some(allowing("s3:Get*", "*")));
    for caller in [
        &reader,
        &derive(&reader, Some(allowing("*", "*"))),
        &derive(&reader, None),
    ] {
        assert!(may(caller, GetObject, "lake/etl/a"));
        assert!(!may(caller, GetObject, "lake/hr/a"));
        assert!(!may(caller, PutObject, "lake/etl/a"));
    }
    let unknown = json!([
        {"Effect": "Allow", "Action": "kms:Decrypt", "Resource": "arn:aws:kms:us-east-1:1:key/*"},
        allowing("s3:GetObjectTorrent", "*"),
    ]);
    assert!(!may(
        &derive(&holder, Some(unknown)),
        GetObject,
        "lake/etl/a"
    ));
    let large = holder.assume(request(Some(allowing("*", &"x".repeat(5000)))));
    assert!(matches!(large, Err(PolicyError::TooLarge(_))));
}

#[test]
fn a_session_ends_with_its_key_and_cannot_be_edited() {
    let end = WallTime(NOW.0 + 10_000);
    let key = key(|limits| limits.expires = Some(end));
    let holder = Caller::of_key(Arc::clone(&key), NOW).unwrap();
    let issued = (holder.assume(request(Some(allowing("s3:Get*", "*"))))).unwrap();
    let open = |key: &AccessKeyRecord, token: &str, now| {
        Caller::of_session(Arc::new(key.clone()), token, now).map(|it| it.secret().to_owned())
    };
    assert_eq!(issued.expires, end);
    assert_eq!(open(&key, &issued.token, NOW), Ok(issued.secret));
    let expired = CredentialError::SessionExpired(end);
    assert_eq!(open(&key, &issued.token, end), Err(expired));
    let refused = Caller::of_key(Arc::clone(&key), end).err();
    assert_eq!(refused, Some(CredentialError::KeyExpired(end)));

    let parts: Vec<&str> = issued.token.split('.').collect();
    let without_policy = [parts[0], parts[2]].join(".");
    let invalid = Err(CredentialError::InvalidSession);
    assert_eq!(open(&key, &without_policy, NOW), invalid);
    let mut imported_again = AccessKeyRecord::clone(&key);
    imported_again.view.created.0 += 1;
    assert_eq!(open(&imported_again, &issued.token, NOW), invalid);
}

#[test]
fn a_role_is_assumed_only_by_the_identities_that_it_trusts() {
    let policy = json!({ "Statement": allowing("s3:*", "home/${jwt:sub}/*") });
    let role = key(|limits| {
        limits.policy = Some(policy.to_string());
        limits.trust = Some(WebTrust {
            issuer: ISSUER.into(),
            subjects: vec!["data:*".into()],
        });
    });
    let holder = Caller::of_key(Arc::clone(&role), NOW).unwrap();
    for identity in [
        (ISSUER, "web:etl"),
        ("https://other.example.org", "data:etl"),
    ] {
        assert!(holder.assume_for(identity, request(None)).is_none());
    }
    let issued = holder.assume_for((ISSUER, "data:etl"), request(None));
    let caller = Caller::of_session(role, &issued.unwrap().unwrap().token, NOW).unwrap();
    assert!(may(&caller, PutObject, "home/data:etl/a"));
    assert!(!may(&caller, PutObject, "home/data:hr/a"));
    assert!(!may(&holder, PutObject, "home//a"));
}

#[test]
fn the_format_of_a_token_is_stable() {
    let holder = Caller::of_key(key(|_| {}), NOW).unwrap();
    let issued = holder.assume(request(None)).unwrap();
    assert_eq!(
        [issued.id, issued.secret, issued.token],
        [
            "HTZCDSLVLBZX6BX2D3ZR",
            "VxXBvBsMSC6JWefbnnsF4TWCw73i5LPlIZw5jWg2",
            "HS1~eyJrZXkiOiJhcHAtaWQiLCJuYW1lIjoiam9iIiwiZXhwaXJlcyI6MTA2MDAwMCwibm\
             9uY2UiOjd9.8BOi6lKAT-sH4ON8LAaYO7cS3YeFr7gkOF4gjKY45PE"
        ]
    );
}

#[test]
fn a_suspended_key_takes_its_sessions_with_it() {
    let working = key(|_| {});
    let holder = Caller::of_key(Arc::clone(&working), NOW).unwrap();
    let token = holder.assume(request(None)).unwrap().token;
    let mut suspended = AccessKeyRecord::clone(&working);
    suspended.view.extensions.set_suspended(true);
    let refusal = Caller::of_session(Arc::new(suspended), &token, NOW).err();
    assert_eq!(refusal, Some(CredentialError::Suspended("app-id".into())));
}
