//! Keystone's tokens, against a stand-in that answers as Keystone does.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use hedgerow_env::StreamKind;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::*;
use crate::KeystoneConfig;

#[derive(Default)]
struct Keystone {
    logins: AtomicUsize,
    refuses_logins: AtomicBool,
}

impl Keystone {
    /// A site whose account `AUTH_acme` has the container `box`.
    async fn start() -> (Arc<Self>, Site) {
        let config = KeystoneConfig {
            url: "http://keystone:5000/v3".into(),
            user: "swift".into(),
            password: "secret".into(),
            tenants: [("acme-id".into(), "acme".into())].into(),
            ..KeystoneConfig::default()
        };
        let site = Site::with(SwiftConfig {
            public_url: None,
            keystone: Some(config),
        });
        let owner = site.login("ACME").await;
        owner.check("PUT /box", &[], "", 201).await;
        let (env, keystone) = (site.network.env(), Arc::new(Self::default()));
        let listening = env.network().listen("keystone:5000", StreamKind::Client);
        let (mut listener, server) = (listening.await.unwrap(), Arc::clone(&keystone));
        let serving = async move {
            while let Ok(stream) = listener.accept().await {
                let (mut stream, mut head) = (stream.into_io(), String::new());
                while !head.ends_with("\r\n\r\n") {
                    head.push(stream.read_u8().await.unwrap().into());
                }
                let (status, body) = server.answer(&head);
                let body = json!({ "token": body }).to_string();
                let fields = format!("x-subject-token: own\r\ncontent-length: {}", body.len());
                let response = format!("HTTP/1.1 {status} -\r\n{fields}\r\n\r\n{body}");
                stream.write_all(response.as_bytes()).await.unwrap();
                stream.flush().await.unwrap();
                stream.read_to_end(&mut Vec::new()).await.ok();
            }
        };
        drop(env.spawn("keystone", serving));
        (keystone, site)
    }

    /// Each token is what its name says.
    fn answer(&self, head: &str) -> (u16, Value) {
        if head.starts_with("POST") {
            self.logins.fetch_add(1, Relaxed);
            let is_refused = self.refuses_logins.load(Relaxed);
            return (if is_refused { 401 } else { 201 }, Value::Null);
        }
        let mut token = json!({
            "user": { "id": "user" },
            "project": { "id": "acme-id" },
            "roles": [{ "name": "admin" }],
            "expires_at": "2999-01-01T00:00:00.000000Z",
        });
        let subject = (head.lines()).find_map(|line| line.strip_prefix("x-subject-token: "));
        match subject.unwrap() {
            "valid" => {}
            "service" => token["roles"] = json!([{ "name": "service" }]),
            "expired" if head.contains("allow_expired=1") => {
                token["expires_at"] = json!("2001-01-01T00:00:00.000000Z");
            }
            "restricted" if head.contains("openstack-identity-access-rules: 1") => {
                token["application_credential"]["access_rules"] = json!([
                    { "service": "object-store", "method": "PUT", "path": "/v1/*/box/logs/**" },
                    { "service": "compute", "method": "DELETE", "path": "**" },
                ]);
            }
            _ => return (404, Value::Null),
        }
        (200, token)
    }
}

#[tokio::test(start_paused = true)]
async fn an_expired_token_works_only_beside_the_token_of_a_service() {
    let (_, site) = Keystone::start().await;
    let user = site.user("expired");
    user.check("PUT /box/a", &[], "", 401).await;
    for (service, status) in [("service", 201), ("valid", 401), ("expired", 401)] {
        let headers = [("x-service-token", service)];
        user.check("PUT /box/a", &headers, "", status).await;
    }
    user.check("PUT /box/a", &[], "", 401).await;
    let headers = [("x-service-token", "service")];
    (site.user("revoked").check("PUT /box/a", &headers, "", 401)).await;
    let headers = [("x-service-token", "revoked")];
    (site.user("valid").check("PUT /box/a", &headers, "", 201)).await;
}

#[tokio::test(start_paused = true)]
async fn a_restricted_credential_makes_only_the_requests_of_its_rules() {
    let (_, site) = Keystone::start().await;
    let user = site.user("restricted");
    user.check("PUT /box/logs/a/b", &[], "", 201).await;
    user.check("PUT /box/other", &[], "", 401).await;
    user.check("DELETE /box/logs/a/b", &[], "", 401).await;
    for (service, status) in [("valid", 401), ("service", 201)] {
        let headers = [("x-service-token", service)];
        user.check("PUT /box/other", &headers, "", status).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_refused_login_is_repeated_ever_more_rarely() {
    let (keystone, site) = Keystone::start().await;
    let (env, user) = (site.network.env(), site.user("valid"));
    keystone.refuses_logins.store(true, Relaxed);
    for _ in 0..360 {
        user.check("PUT /box/a", &[], "", 503).await;
        env.sleep(Duration::from_secs(10)).await;
    }
    assert_eq!(keystone.logins.load(Relaxed), 4);
    keystone.refuses_logins.store(false, Relaxed);
    env.sleep(Duration::from_secs(3600)).await;
    user.check("PUT /box/a", &[], "", 201).await;
}
