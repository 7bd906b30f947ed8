//! Tokens, ACLs and temporary URLs.

use hedgerow_env::{StreamKind, WallTime};
use hedgerow_namespace::ObjectService as _;
use hedgerow_protocol::Versioning;
use hmac::{Hmac, KeyInit as _, Mac as _};

use super::{SECRET, Site};
use crate::auth::token;
use crate::{KeystoneConfig, SwiftConfig};

#[tokio::test]
async fn a_token_works_until_it_expires_or_its_key_is_deleted() {
    let (site, owner) = Site::new().await;
    let nobody = site.user("");
    let wrong = [("x-auth-user", "ACME"), ("x-auth-key", "secreT")];
    nobody.check("GET /auth/v1.0", &wrong, "", 401).await;
    for (user, account) in [("ACME", "acme"), ("NONE", "none"), ("rival:ACME", "rival")] {
        let right = [("x-auth-user", user), ("x-auth-key", SECRET)];
        let reply = nobody.check("GET /auth/v1.0", &right, "", 200).await;
        let url = format!("http://swift.test/v1/AUTH_{account}");
        assert_eq!(reply.header("x-storage-url"), url);
    }
    let key = site.cluster.access_key("ACME").await.unwrap().unwrap();
    let expired = token::sign((&key.view.id, &key.secret), 0);
    let prolonged = expired.replace("_0_", "_99_");
    let borrowed = (site.login("RIVAL").await.token).replace("RIVAL", "ACME");
    for token in [&expired, &prolonged, &borrowed, "AUTH_tk", "other"] {
        site.user(token).check("HEAD /box", &[], "", 401).await;
    }
    owner.check("HEAD /box", &[], "", 204).await;
    site.cluster.state().keys_are_deleted = true;
    owner.check("HEAD /box", &[], "", 401).await;
}

#[tokio::test]
async fn a_stranger_cannot_tell_what_exists() {
    let (site, _owner) = Site::new().await;
    for (user, status) in [(site.user(""), 401), (site.login("NONE").await, 403)] {
        let expected = user.check("GET /", &[], "", status).await;
        for line in [
            "GET /box",
            "GET /no/a",
            "PUT /box/a",
            "DELETE /box",
            "GET /v1/AUTH_no",
        ] {
            assert_eq!(user.check(line, &[], "", status).await.body, expected.body);
        }
    }
}

#[tokio::test]
async fn a_read_only_key_changes_nothing_and_sees_no_signing_key() {
    let (site, owner) = Site::new().await;
    let (account, container) = (
        "x-account-meta-temp-url-key",
        "x-container-meta-temp-url-key",
    );
    owner.check("POST /", &[(account, "k")], "", 204).await;
    let settings = [(container, "k"), ("x-container-write", "*:*")];
    owner.check("POST /box", &settings, "", 204).await;
    owner.put("/box/a", "1").await;
    let reader = site.login("ACMEREADER").await;
    assert_eq!(reader.get("/box/a").await, "1");
    for line in [
        "POST /",
        "PUT /new",
        "POST /box",
        "PUT /box/a",
        "DELETE /box/a",
    ] {
        reader.check(line, &[], "", 403).await;
    }
    for (line, header) in [("HEAD /", account), ("HEAD /box", container)] {
        assert_eq!(owner.check(line, &[], "", 204).await.header(header), "k");
        assert_eq!(reader.check(line, &[], "", 204).await.header(header), "");
    }
}

#[tokio::test]
async fn acls_grant_only_what_they_name() {
    let (site, owner) = Site::new().await;
    let (nobody, rival) = (site.user(""), site.login("RIVAL").await);
    owner.put("/box/a", "1").await;
    let acls = [
        ("x-container-read", ".r:*"),
        ("x-container-write", "rival:*"),
    ];
    owner.check("POST /box", &acls, "", 204).await;
    assert_eq!(nobody.get("/box/a").await, "1");
    nobody.check("GET /box", &[], "", 401).await;
    nobody.check("PUT /box/b", &[], "", 401).await;
    rival.put("/box/b", "2").await;
    rival.check("GET /box", &[], "", 403).await;
    rival.check("POST /box", &acls, "", 403).await;
    (site.login("NONE").await.check("PUT /box/c", &[], "", 403)).await;

    let block = "<BlockPublicAcls>true</BlockPublicAcls>";
    set_document(&site, "s3.public-access", block);
    nobody.check("GET /box/a", &[], "", 401).await;
}

#[tokio::test]
async fn a_deny_of_s3_is_not_bypassed_even_through_a_manifest() {
    let (site, owner) = Site::new().await;
    owner.put("/box/a", "1").await;
    owner.put("/other", "").await;
    let manifest = r#"[{"path": "box/a"}]"#;
    (owner.put("/other/m?multipart-manifest=put", manifest)).await;
    set_document(&site, "s3.policy", r#"{"Statement": {"Effect": "Allow"}}"#);
    assert_eq!(owner.get("/other/m").await, "1");
    let deny = r#"{"Statement": [{"Effect": "Allow"}, {"Effect": "Den\u0079"}]}"#;
    set_document(&site, "s3.policy", deny);
    for line in [
        "GET /box/a",
        "GET /box",
        "PUT /box",
        "PUT /box/b",
        "DELETE /box/a",
    ] {
        owner.check(line, &[], "", 403).await;
    }
    owner.check("GET /other/m", &[], "", 409).await;
    let source = [("x-copy-from", "box/a")];
    owner.check("PUT /other/a", &source, "", 403).await;
}

#[tokio::test]
async fn a_guest_cannot_destroy_a_version_by_letting_it_expire() {
    let (site, owner) = Site::new().await;
    let (guest, expiry) = (site.login("RIVAL").await, [("x-delete-after", "1")]);
    let acl = [("x-container-write", "rival:*")];
    owner.check("POST /box", &acl, "", 204).await;
    owner.put("/box/a", "1").await;
    guest.check("POST /box/a", &expiry, "", 202).await;
    (site.cluster.state().buckets.get_mut("box").unwrap().config).versioning = Versioning::Enabled;
    guest.check("POST /box/a", &expiry, "", 403).await;
    owner.check("POST /box/a", &expiry, "", 202).await;
}

fn set_document(site: &Site, name: &str, document: &str) {
    let mut state = site.cluster.state();
    let config = &mut state.buckets.get_mut("box").unwrap().config;
    config.documents.insert(name.into(), document.into());
}

fn signature(key: &str, message: &str) -> String {
    let mut mac = Hmac::<sha2::Sha256>::new_from_slice(key.as_bytes()).unwrap();
    mac.update(message.as_bytes());
    let digits = hex::encode(mac.finalize().into_bytes());
    format!("temp_url_expires=9&temp_url_sig={digits}")
}

#[tokio::test]
async fn a_temporary_url_opens_one_object_for_one_method() {
    let (site, owner) = Site::new().await;
    let nobody = site.user("");
    let key = [("x-account-meta-temp-url-key-2", "k")];
    owner.check("POST /", &key, "", 204).await;
    let metadata = [("x-object-meta-a", "1"), ("x-object-meta-public-a", "2")];
    owner.check("PUT /box/a", &metadata, "data", 201).await;
    let get = signature("k", "GET\n9\n/v1/AUTH_acme/box/a");
    let line = format!("GET /box/a?{get}&filename=%22%0D%0Ax");
    let reply = nobody.check(&line, &[], "", 200).await;
    assert_eq!(metadata.map(|(name, _)| reply.header(name)), ["", "2"]);
    assert_eq!(
        reply.header("content-disposition"),
        "attachment; filename=\"%22%0D%0Ax\"; filename*=UTF-8''%22%0D%0Ax"
    );
    for line in [
        "GET /box/b?",
        "PUT /box/a?",
        "GET /box?",
        "GET /box/a?temp_url_prefix=a&",
    ] {
        nobody.check(&format!("{line}{get}"), &[], "", 401).await;
    }
    let put = format!(
        "PUT /box/b?{}",
        signature("k", "PUT\n9\n/v1/AUTH_acme/box/b")
    );
    nobody.check(&put, &[], "new", 201).await;
    for header in ["x-copy-from", "x-object-manifest"] {
        nobody.check(&put, &[(header, "box/a")], "", 400).await;
    }
    let manifest = format!("{put}&multipart-manifest=put");
    (nobody.check(&manifest, &[], r#"[{"path": "box/a"}]"#, 400)).await;
    for (range, status) in [("192.0.2.0/24", 200), ("192.0.2.8", 401)] {
        let signed = signature(
            "k",
            &format!("ip={range}\nGET\n9\nprefix:/v1/AUTH_acme/box/"),
        );
        let line = format!("GET /box/b?{signed}&temp_url_prefix=&temp_url_ip_range={range}");
        nobody.check(&line, &[], "", status).await;
    }
}

#[tokio::test]
async fn a_key_that_is_still_wrapped_signs_nothing_is_not_shown_and_can_be_replaced() {
    let (site, owner) = Site::new().await;
    owner.put("/box/a", "private").await;
    let (name, wrapped) = ("x-account-meta-temp-url-key", "\u{0}1:AAAA");
    let mut account = site.cluster.account(Some("acme")).await.unwrap().unwrap();
    (account.record.metadata).insert("temp-url-key".into(), wrapped.into());
    site.cluster.set_account(account).await.unwrap();
    let message = "GET\n9\n/v1/AUTH_acme/box/a";
    let line = |key| format!("GET /box/a?{}", signature(key, message));
    for key in [wrapped, "k"] {
        site.user("").check(&line(key), &[], "", 503).await;
    }
    assert_eq!(owner.check("HEAD /", &[], "", 204).await.header(name), "");
    owner.check("POST /", &[(name, "k")], "", 204).await;
    site.user("").check(&line("k"), &[], "", 200).await;
}

#[tokio::test]
async fn a_suspended_key_signs_nothing_until_that_key_is_set_again() {
    let (site, owner) = Site::new().await;
    owner.put("/box/a", "private").await;
    let mut account = site.cluster.account(Some("acme")).await.unwrap().unwrap();
    for (name, key) in [("temp-url-key", "k"), ("temp-url-key-2", "old")] {
        account.record.metadata.insert(name.into(), key.into());
        account.record.set_suspended(name, true);
    }
    site.cluster.set_account(account).await.unwrap();
    let message = "GET\n9\n/v1/AUTH_acme/box/a";
    let line = |key| format!("GET /box/a?{}", signature(key, message));
    site.user("").check(&line("k"), &[], "", 401).await;
    let again = [("x-account-meta-temp-url-key", "k")];
    owner.check("POST /", &again, "", 204).await;
    site.user("").check(&line("k"), &[], "", 200).await;
    site.user("").check(&line("old"), &[], "", 401).await;
}

#[tokio::test]
async fn a_suspended_key_of_a_container_signs_nothing_until_it_is_set_again_or_confirmed() {
    let (site, owner) = Site::new().await;
    owner.put("/box/a", "private").await;
    let keys = [
        ("x-container-meta-temp-url-key", "k"),
        ("x-container-meta-temp-url-key-2", "old"),
    ];
    owner.check("POST /box", &keys, "", 204).await;
    let message = "GET\n9\n/v1/AUTH_acme/box/a";
    let line = |key| format!("GET /box/a?{}", signature(key, message));
    for recovery in [1000, 2000] {
        site.cluster.state().suspension = Some(WallTime(recovery));
        site.user("").check(&line("k"), &[], "", 401).await;
        owner.check("POST /box", &keys[..1], "", 204).await;
        site.user("").check(&line("k"), &[], "", 200).await;
        site.user("").check(&line("old"), &[], "", 401).await;
    }
    site.cluster.state().suspension = None;
    site.user("").check(&line("old"), &[], "", 200).await;
}

#[tokio::test]
async fn the_key_of_a_container_opens_no_segment_in_another() {
    let (site, owner) = Site::new().await;
    owner.put("/box/a", "private").await;
    let key = [("x-container-meta-temp-url-key", "k")];
    owner.check("PUT /shared", &key, "", 201).await;
    let manifest = [("x-object-manifest", "box/")];
    owner.check("PUT /shared/m", &manifest, "", 201).await;
    let line = format!(
        "GET /shared/m?{}",
        signature("k", "GET\n9\n/v1/AUTH_acme/shared/m")
    );
    site.user("").check(&line, &[], "", 401).await;
    let key = [("x-account-meta-temp-url-key", "k")];
    owner.check("POST /", &key, "", 204).await;
    let reply = site.user("").check(&line, &[], "", 200).await;
    assert_eq!(reply.text(), "private");
}

#[tokio::test(start_paused = true)]
async fn a_keystone_that_hangs_is_a_reason_to_retry_and_keys_still_work() {
    let keystone = KeystoneConfig {
        url: "http://keystone.test:5000/v3".into(),
        user: "swift".into(),
        password: "password".into(),
        ..KeystoneConfig::default()
    };
    let site = Site::with(SwiftConfig {
        keystone: Some(keystone),
        public_url: None,
    });
    let env = site.network.env();
    let listening = env
        .network()
        .listen("keystone.test:5000", StreamKind::Client);
    let _never_accepts = listening.await.unwrap();
    site.user("gAAAA").check("HEAD /", &[], "", 503).await;
    site.user("AUTH_tkX").check("HEAD /", &[], "", 401).await;
    site.login("ACME").await.check("HEAD /", &[], "", 204).await;
}
