//! Keys that are limited to a prefix or by a policy, keys that expire, and sessions.

use hedgerow_env::WallTime;
use hedgerow_iam::{Caller, SessionRequest, TemporaryCredentials};
use hedgerow_namespace::ObjectService as _;
use hedgerow_protocol::{KeyLimits, Versioning};
use serde_json::json;

use super::{SECRET, Site, User};

impl Site {
    /// Gives the key `ACMEAPP` these limits and no others.
    fn limit(&self, edit: impl FnOnce(&mut KeyLimits)) {
        let mut limits = KeyLimits::default();
        edit(&mut limits);
        self.cluster.state().limits.insert("ACMEAPP", limits);
    }

    async fn assume(&self, policy: Option<String>, expires_ms: u64) -> TemporaryCredentials {
        let key = self.cluster.access_key("ACME").await.unwrap().unwrap();
        let mut request = SessionRequest::default();
        (request.policy, request.expires) = (policy, WallTime(expires_ms));
        let holder = Caller::of_key(key, WallTime(0)).unwrap();
        holder.assume(request).unwrap()
    }

    async fn try_login(&self, user: &str, secret: &str, status: u16) -> User {
        let (nobody, login) = (
            self.user(""),
            [("x-auth-user", user), ("x-auth-key", secret)],
        );
        let reply = nobody.check("GET /auth/v1.0", &login, "", status).await;
        self.user(reply.header("x-auth-token"))
    }
}

/// Allows these actions on the objects below `box/own/`.
fn allowing(actions: &[&str]) -> String {
    let allow = json!({"Effect": "Allow", "Action": actions, "Resource": "arn:aws:s3:::box/own/*"});
    json!({"Version": "2012-10-17", "Statement": allow}).to_string()
}

/// The owner, and a key that is limited to `box/own/`.
async fn with_neighbours() -> (Site, User, User) {
    let (site, owner) = Site::new().await;
    owner.put("/bux", "").await;
    owner.put("/box/own/a", "own").await;
    owner.put("/box/owner/a", "private").await;
    owner.put("/bux/own/a", "private").await;
    site.limit(|it| it.scopes = vec!["box/own/".into()]);
    let app = site.login("ACMEAPP").await;
    (site, owner, app)
}

#[tokio::test]
async fn a_limited_key_reaches_only_the_objects_of_its_prefix() {
    let (_site, owner, app) = with_neighbours().await;
    for path in ["/box/owner/a", "/box/own", "/bux/own/a", "/missing/own/a"] {
        for method in ["GET", "HEAD", "PUT", "POST", "DELETE"] {
            app.check(&format!("{method} {path}"), &[], "", 403).await;
        }
        for line in [
            "GET @?version-id=null",
            "DELETE @?multipart-manifest=delete",
        ] {
            app.check(&line.replace('@', path), &[], "", 403).await;
        }
    }
    assert_eq!(owner.get("/box/owner/a").await, "private");
    app.put("/box/own/b", "new").await;
    app.check("POST /box/own/b", &[], "", 202).await;
    assert_eq!(app.get("/box/own/b").await, "new");
    app.check("DELETE /box/own/b", &[], "", 204).await;
    app.check("GET /box/own/b", &[], "", 404).await;
}

#[tokio::test]
async fn a_limited_key_lists_only_its_prefix_and_its_containers() {
    let (_site, owner, app) = with_neighbours().await;
    for query in ["prefix=own/", "prefix=own/&delimiter=/", "path=own"] {
        assert_eq!(app.get(&format!("/box?{query}")).await, "own/a\n");
    }
    for line in [
        "GET /box",
        "GET /box?prefix=own",
        "GET /box?path=owner",
        "GET /box?prefix=own/&path=owner",
        "GET /box?versions",
        "GET /bux?prefix=own/",
        "HEAD /bux",
        "HEAD /missing",
    ] {
        app.check(line, &[], "", 403).await;
    }
    for (user, containers, objects) in [(owner, "box\nbux\n", "2"), (app, "box\n", "0")] {
        assert_eq!(user.get("/").await, containers);
        let head = user.check("HEAD /box", &[], "", 204).await;
        assert_eq!(head.header("x-container-object-count"), objects);
    }
}

#[tokio::test]
async fn both_ends_of_a_copy_are_limited() {
    let (_site, owner, app) = with_neighbours().await;
    for (from, to, status) in [
        ("box/owner/a", "box/own/b", 403),
        ("bux/own/a", "box/own/b", 403),
        ("box/own/a", "box/owner/b", 403),
        ("box/own/a", "box/own/c", 201),
    ] {
        let (put, copy) = (format!("PUT /{to}"), format!("COPY /{from}"));
        app.check(&put, &[("x-copy-from", from)], "", status).await;
        app.check(&copy, &[("destination", to)], "", status).await;
    }
    assert_eq!(owner.get("/box").await, "own/a\nown/c\nowner/a\n");
}

#[tokio::test]
async fn a_bulk_delete_is_limited_name_by_name() {
    let (_site, owner, app) = with_neighbours().await;
    owner.put("/empty", "").await;
    let names = "box/owner/a\nbox/own/a\nbux/own/a\nempty\n";
    let report = app.check("POST /?bulk-delete", &[], names, 200).await;
    let report = report.text();
    assert!(report.starts_with("Number Deleted: 1\n"), "{report}");
    assert_eq!(report.matches("403 Forbidden").count(), 3, "{report}");
    assert_eq!(owner.get("/box").await, "owner/a\n");
    assert_eq!(owner.get("/bux").await, "own/a\n");
    assert_eq!(owner.get("/").await, "box\nbux\nempty\n");
}

#[tokio::test]
async fn a_limited_key_reads_no_segment_beyond_its_prefix() {
    let (_site, owner, app) = with_neighbours().await;
    let manifest = |path: &str| json!([{"path": path}]).to_string();
    let put = |name: &str| format!("/box/own/{name}?multipart-manifest=put");
    app.put(&put("allowed"), &manifest("box/own/a")).await;
    assert_eq!(app.get("/box/own/allowed").await, "own");
    let line = format!("PUT {}", put("static"));
    let refusal = app.check(&line, &[], &manifest("box/owner/a"), 400).await;
    assert!(
        refusal.text().contains("403 Forbidden"),
        "{}",
        refusal.text()
    );

    owner.put(&put("static"), &manifest("box/owner/a")).await;
    owner.put(&put("nested"), &manifest("box/own/static")).await;
    let dynamic = [("x-object-manifest", "box/owner/")];
    owner.check("PUT /box/own/dynamic", &dynamic, "", 201).await;
    for (name, status) in [("static", 409), ("nested", 409), ("dynamic", 403)] {
        let path = format!("/box/own/{name}");
        assert_eq!(owner.get(&path).await, "private");
        app.check(&format!("GET {path}"), &[], "", status).await;
        let copy = [("destination", "box/own/copy")];
        app.check(&format!("COPY {path}"), &copy, "", status).await;
    }
    let line = "DELETE /box/own/static?multipart-manifest=delete";
    let report = app.check(line, &[], "", 200).await;
    assert!(report.text().contains("403 Forbidden"), "{}", report.text());
    assert_eq!(owner.get("/box/owner/a").await, "private");
}

/// The owner, or whoever gets a link from the owner, would read the segments on its behalf.
#[tokio::test]
async fn a_limited_key_writes_no_dynamic_manifest_of_objects_that_it_may_not_read() {
    let (site, owner, app) = with_neighbours().await;
    for (line, done) in [("PUT /box/own/m", 201), ("POST /box/own/m", 202)] {
        for prefix in ["box/owner/", "box/own", "box/", "bux/own/", "box/own/a"] {
            let status = if prefix == "box/own/a" { done } else { 403 };
            app.check(line, &[("x-object-manifest", prefix)], "", status)
                .await;
        }
    }
    let foreign = [("x-object-manifest", "box/owner/")];
    owner.check("PUT /box/own/m", &foreign, "", 201).await;
    let line = "COPY /box/own/m?multipart-manifest=get";
    app.check(line, &[("destination", "box/own/n")], "", 403)
        .await;
    let policy = json!({"Statement": [
        {"Effect": "Allow", "Action": "s3:*", "Resource": "*"},
        {"Effect": "Deny", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::box/owner/a"},
    ]});
    site.limit(|it| it.policy = Some(policy.to_string()));
    app.check("PUT /box/own/n", &foreign, "", 403).await;
}

#[tokio::test]
async fn an_acl_names_an_imported_id_only_with_the_keys_own_tenant() {
    let (site, owner, _app) = with_neighbours().await;
    let guest = site.login("RIVALAPP").await;
    for (account, status) in [("acme", 403), ("*", 403), ("rival", 200)] {
        let item = format!("{account}:RIVALAPP");
        owner
            .check("POST /box", &[("x-container-read", &item)], "", 204)
            .await;
        guest.check("GET /box/own/a", &[], "", status).await;
    }
}

#[tokio::test]
async fn a_key_that_may_not_delete_lets_nothing_expire() {
    let (site, _owner, app) = with_neighbours().await;
    let actions = ["s3:PutObject", "s3:DeleteObject", "s3:DeleteObjectVersion"];
    for (versioning, count, is_allowed) in [
        (Versioning::Off, 1, false),
        (Versioning::Off, 2, true),
        (Versioning::Enabled, 2, false),
        (Versioning::Enabled, 3, true),
    ] {
        (site.cluster.state().buckets.get_mut("box").unwrap().config).versioning = versioning;
        site.limit(|it| it.policy = Some(allowing(&actions[..count])));
        for (line, done) in [("PUT /box/own/a", 201), ("POST /box/own/a", 202)] {
            app.check(line, &[], "", done).await;
            for header in ["x-delete-after", "x-delete-at"] {
                let status = if is_allowed { done } else { 403 };
                app.check(line, &[(header, "9000")], "", status).await;
            }
        }
    }
}

#[tokio::test]
async fn a_limited_key_changes_no_setting_and_opens_nothing_to_others() {
    let (site, owner, app) = with_neighbours().await;
    let config = || site.cluster.state().buckets["box"].config.clone();
    let before = config();
    for setting in [
        ("x-container-read", ".r:*"),
        ("x-container-write", "rival:*"),
        ("x-container-meta-temp-url-key", "k"),
        ("x-container-meta-quota-bytes", "1"),
        ("x-versions-enabled", "true"),
    ] {
        for line in ["POST /box", "PUT /box"] {
            app.check(line, &[setting], "", 403).await;
        }
    }
    for line in ["PUT /new", "PUT /bux", "DELETE /box", "POST /"] {
        app.check(line, &[], "", 403).await;
    }
    // Clients create their container before each upload.
    app.check("PUT /box", &[], "", 202).await;
    assert_eq!(config(), before);
    let public = [("x-container-read", ".r:*"), ("x-container-write", "*:*")];
    owner.check("POST /box", &public, "", 204).await;
    app.check("PUT /box/owner/a", &[], "", 403).await;
}

/// A temporary URL would outlive the session, and know nothing of the limits.
#[tokio::test]
async fn credentials_with_limits_or_an_end_neither_see_nor_set_a_signing_key() {
    let (site, owner, app) = with_neighbours().await;
    let session = site.assume(None, 900_000).await;
    let session = site.try_login(&session.token, &session.secret, 200).await;
    let mut expiring = KeyLimits::default();
    expiring.expires = Some(WallTime(900_000));
    site.cluster.state().limits.insert("ACMEBRIEF", expiring);
    let expiring = site.login("ACMEBRIEF").await;
    for (path, header) in [
        ("/", "x-account-meta-temp-url-key"),
        ("/box", "x-container-meta-temp-url-key"),
    ] {
        let (head, post) = (format!("HEAD {path}"), format!("POST {path}"));
        owner.check(&post, &[(header, "k")], "", 204).await;
        for user in [&app, &session, &expiring] {
            assert_eq!(user.check(&head, &[], "", 204).await.header(header), "");
            user.check(&post, &[(header, "own")], "", 403).await;
        }
        assert_eq!(owner.check(&head, &[], "", 204).await.header(header), "k");
    }
    let key = [("x-container-meta-temp-url-key-2", "own")];
    for line in ["PUT /box", "PUT /new"] {
        session.check(line, &key, "", 403).await;
    }
}

#[tokio::test]
async fn a_session_logs_in_with_its_token_and_ends_with_its_key() {
    let (site, _owner, _app) = with_neighbours().await;
    let issued = site.assume(Some(allowing(&["s3:*"])), 900_000).await;
    let ended = site.assume(None, 0).await;
    for (user, secret) in [
        (&*issued.id, &*issued.secret),
        (&issued.token, SECRET),
        ("ACME", &issued.secret),
        (&ended.token, &ended.secret),
    ] {
        site.try_login(user, secret, 401).await;
    }
    let login = [
        ("x-auth-user", &*issued.token),
        ("x-auth-key", &issued.secret),
    ];
    let reply = site.user("").check("GET /auth/v1.0", &login, "", 200).await;
    assert_eq!(reply.header("x-auth-token-expires"), "900");
    let session = site.user(reply.header("x-auth-token"));
    assert_eq!(session.get("/box/own/a").await, "own");
    session.check("GET /box/owner/a", &[], "", 403).await;
    let as_key = site.user(&session.token.replace(&issued.token, "ACME"));
    as_key.check("GET /box/owner/a", &[], "", 401).await;
    site.cluster.state().keys_are_deleted = true;
    session.check("GET /box/own/a", &[], "", 401).await;
}

#[tokio::test]
async fn an_expired_key_loses_its_login_and_its_tokens() {
    let (site, _owner, app) = with_neighbours().await;
    for (expires, status) in [(60_000, 200), (0, 401)] {
        site.limit(|it| it.expires = Some(WallTime(expires)));
        site.try_login("ACMEAPP", SECRET, status).await;
        app.check("GET /box/own/a", &[], "", status).await;
    }
}

#[tokio::test]
async fn a_suspended_key_is_told_how_to_be_confirmed() {
    let (site, _owner) = Site::new().await;
    let login = [("x-auth-user", "ACMEPAUSED"), ("x-auth-key", SECRET)];
    let reply = site.user("").check("GET /auth/v1.0", &login, "", 401).await;
    assert!(
        reply
            .text()
            .contains("recover confirm access-key ACMEPAUSED")
    );
}
