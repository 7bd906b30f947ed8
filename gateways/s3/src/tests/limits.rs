//! Keys that are limited to a prefix or by a policy, or that expire.

use hedgerow_env::WallTime;
use serde_json::json;

use super::access::{DENIED, body_for};
use super::client::Fixture;
use super::sessions::{assume, policy_for};
use crate::routes::requests;

/// `INTERN` is limited to `box/own/`. The neighbour's prefix begins with the same letters.
async fn with_neighbours() -> Fixture {
    let s3 = Fixture::new();
    for line in ["PUT /box/own/k", "PUT /box/owner/k", "PUT /bux/own/k"] {
        s3.by("OWNER", line).body("data").gets("200").await;
    }
    s3.limit("INTERN", |it| it.scopes = vec!["box/own/".into()]);
    s3
}

#[tokio::test]
async fn no_operation_reaches_a_neighbouring_prefix_or_a_setting_even_of_a_public_bucket() {
    let s3 = with_neighbours().await;
    let open = json!({"Statement": {
        "Effect": "Allow", "Principal": "*", "Action": "*", "Resource": "*",
    }});
    let put = s3.by("OWNER", "PUT /box?policy").body(&open.to_string());
    put.gets("204").await;
    let acl = s3.by("OWNER", "PUT /box?acl");
    (acl.header("x-amz-acl", "public-read-write").gets("200")).await;
    s3.by("OWNER", "PUT /box/own").gets("200").await;
    let stored = || {
        let state = s3.store.state();
        (state.objects.clone(), state.configs.clone())
    };
    let before = stored();
    let inherits = assume(s3.by("INTERN", "POST /"), Some(&policy_for("*"))).await;
    let narrowed = assume(s3.by("OWNER", "POST /"), Some(&policy_for("box/own/*"))).await;
    for (bucket, key) in [("box", "owner/k"), ("box", "own"), ("bux", "own/k")] {
        for line in requests(bucket, key) {
            let (of_scope, of_policy) = match line.as_str() {
                "POST /box" | "POST /bux" => continue,
                "GET /" => ("200", "200"),
                "POST /box?delete" | "POST /bux?delete" => ("200 AccessDenied", "200 AccessDenied"),
                "HEAD /box" | "GET /box?location" | "GET /box?versioning" => ("200", DENIED),
                "PUT /box" => ("409 BucketAlreadyOwnedByYou", DENIED),
                "GET /box?object-lock" => ("404 ObjectLockConfigurationNotFoundError", DENIED),
                _ => (DENIED, DENIED),
            };
            let body = &body_for(&line, key);
            s3.by("INTERN", &line).body(body).gets(of_scope).await;
            s3.during(&inherits, &line).body(body).gets(of_scope).await;
            s3.during(&narrowed, &line).body(body).gets(of_policy).await;
        }
    }
    assert_eq!(stored(), before);
}

#[tokio::test]
async fn within_its_prefix_a_key_does_what_the_owner_does_but_shares_nothing() {
    for line in requests("box", "own/k").filter(|line| line.contains("own/k")) {
        let outcome = async |key| {
            let s3 = with_neighbours().await;
            let request = s3.by(key, &line).body(&body_for(&line, "own/k"));
            request.send().await.outcome
        };
        let expected = match line.as_str() {
            "PUT /box/own/k?acl" => DENIED.into(),
            _ => outcome("OWNER").await,
        };
        assert_eq!(outcome("INTERN").await, expected, "{line}");
    }
    let s3 = with_neighbours().await;
    for line in [
        "PUT /box/own/k",
        "POST /box/own/k?uploads",
        "PUT /box/own/k?acl",
    ] {
        for (name, value) in [
            ("x-amz-acl", "public-read"),
            ("x-amz-grant-read", "id=globex"),
        ] {
            s3.by("INTERN", line).header(name, value).gets(DENIED).await;
        }
    }
}

#[tokio::test]
async fn a_key_learns_what_is_missing_only_of_its_prefix_and_its_folders_name() {
    let s3 = with_neighbours().await;
    for line in ["GET /box/own/missing", "HEAD /box/own"] {
        s3.by("INTERN", line).gets("404 NoSuchKey").await;
    }
    for method in ["GET", "HEAD"] {
        let ask = |key| {
            s3.by("INTERN", &format!("{method} /box/owner/{key}"))
                .gets(DENIED)
        };
        let (existing, missing) = (ask("k").await, ask("missing").await);
        assert_eq!(existing.element("Message"), missing.element("Message"));
    }
}

#[tokio::test]
async fn listings_stay_within_the_limits() {
    let s3 = with_neighbours().await;
    for kind in ["", "list-type=2&", "versions&", "uploads&"] {
        for prefix in ["", "own", "owner/"] {
            let line = format!("GET /box?{kind}prefix={prefix}");
            s3.by("INTERN", &line).gets(DENIED).await;
        }
    }
    for line in ["GET /box?prefix=own/", "GET /box?list-type=2&prefix=own/a"] {
        s3.by("INTERN", line).gets("200").await;
    }
    for (key, sees_both) in [("OWNER", true), ("INTERN", false)] {
        let buckets = s3.by(key, "GET /").gets("200").await.body;
        let shown = ["box", "bux"].map(|name| buckets.contains(&format!("<Name>{name}<")));
        assert_eq!(shown, [true, sees_both]);
    }
}

#[tokio::test]
async fn both_ends_of_a_copy_and_of_a_part_are_limited() {
    let s3 = with_neighbours().await;
    let part = async |key: &str| {
        let create = s3.by("OWNER", &format!("POST /box/{key}?uploads"));
        let created = create.gets("200").await;
        let id = created.element("UploadId").unwrap();
        format!("/box/{key}?uploadId={id}")
    };
    let copy = |line: &str, source| s3.by("INTERN", line).header("x-amz-copy-source", source);
    let own = format!("PUT {}&partNumber=1", part("own/new").await);
    for line in ["PUT /box/own/new", &own] {
        for source in [
            "box/owner/k",
            "/box/own%65r%2Fk",
            "box/owner/k?versionId=null",
            "box/owner/missing",
            "bux/own/k",
        ] {
            copy(line, source).gets(DENIED).await;
        }
        (copy(line, "box/own/../owner/k").gets("404 NoSuchKey")).await;
        copy(line, "box/own/k").gets("200").await;
    }
    let foreign = part("owner/new").await;
    let put = format!("PUT {foreign}&partNumber=1");
    for line in ["PUT /box/owner/new", &put] {
        copy(line, "box/own/k").gets(DENIED).await;
    }
    s3.by("INTERN", &put).gets(DENIED).await;
    for method in ["GET", "POST", "DELETE"] {
        (s3.by("INTERN", &format!("{method} {foreign}")).gets(DENIED)).await;
    }
    assert_eq!(s3.keys(), ["own/k", "own/new", "owner/k", "own/k"]);
}

#[tokio::test]
async fn a_list_of_keys_to_delete_is_limited_key_by_key() {
    let s3 = with_neighbours().await;
    let list = "<Delete><Object><Key>owner/k</Key></Object><Object><Key>own/k</Key></Object>\
                <Object><Key>owner/k</Key><VersionId>null</VersionId></Object></Delete>";
    let delete = s3.by("INTERN", "POST /box?delete").body(list);
    let report = delete.gets("200 AccessDenied").await.body;
    assert_eq!(
        report.matches("<Error><Key>owner/k<").count(),
        2,
        "{report}"
    );
    assert!(report.contains("<Deleted><Key>own/k<"), "{report}");
    let left = Vec::from_iter(s3.store.state().objects.keys().cloned());
    let expected = [("box", "owner/k"), ("bux", "own/k")];
    assert_eq!(
        left,
        expected.map(|(bucket, key)| (bucket.into(), key.into()))
    );
}

#[tokio::test]
async fn a_keys_policy_knows_its_name_and_grants_nothing_by_itself() {
    let s3 = with_neighbours().await;
    for key in ["INTERN", "NAMESAKE"] {
        s3.limit(key, |it| {
            it.policy = Some(policy_for("box/${aws:username}/*"))
        });
    }
    s3.by("INTERN", "PUT /box/INTERN/k").gets("200").await;
    s3.by("INTERN", "PUT /box/OWNER/k").gets(DENIED).await;
    s3.by("NAMESAKE", "GET /box/INTERN/k").gets(DENIED).await;
}

#[tokio::test]
async fn an_expired_key_is_refused_with_its_links_and_sessions() {
    let s3 = with_neighbours().await;
    s3.limit("INTERN", |it| it.expires = Some(WallTime(60_000)));
    let session = assume(s3.by("INTERN", "POST /"), None).await;
    for (expires, outcome) in [(60_000, "200"), (0, "403 InvalidAccessKeyId")] {
        s3.limit("INTERN", |it| it.expires = Some(WallTime(expires)));
        for request in [
            s3.by("INTERN", "GET /box/own/k"),
            s3.by("INTERN", "GET /box/own/k").presigned(0),
            s3.by("INTERN", "POST /").sts(&[("Action", "AssumeRole")]),
            s3.during(&session, "GET /box/own/k"),
        ] {
            request.gets(outcome).await;
        }
    }
}
