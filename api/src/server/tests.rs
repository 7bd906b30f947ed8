//! The server's guards, as a client on the wire meets them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use bytes::Bytes;
use hedgerow_admin::LocalNode;
use hedgerow_env::{BoxFuture, Env, Stream, StreamKind, WallTime};
use hedgerow_net::testing::MemoryNetwork;
use hedgerow_protocol::{
    AccessReply, AccessRequest, AdminReply, AdminRequest, Extensions, Principal, RefusalKind, Role,
    Sha256Hash, TokenView, decode,
};

use super::guard::BODY_BYTES_MAX;
use super::logins::FAILURES_MAX;
use super::{HEAD_BYTES_MAX, SOURCE_CONNECTIONS_MAX, Server, ServerConfig};
use crate::{Host, RootRole};

const ADDRESS: &str = "node:7480";

fn secret(digit: &str) -> String {
    format!("hrt_{}", digit.repeat(64))
}

/// A node that knows the token `secret("1")`, and answers nothing else.
#[derive(Default)]
struct OneToken {
    has_lost_quorum: AtomicBool,
    is_standby: AtomicBool,
    is_revoked: AtomicBool,
}

impl LocalNode for OneToken {
    fn admin(&self, _: Principal, request: AdminRequest) -> BoxFuture<'static, AdminReply> {
        let AdminRequest::WithErrorCodes { request } = request else {
            panic!("{request:?}");
        };
        let own = AccessRequest::Authenticate(Sha256Hash::of(secret("1").as_bytes()));
        let is_own = decode::<AdminRequest>(&request).unwrap() == AdminRequest::Access(own);
        let reply = if self.has_lost_quorum.load(Relaxed) {
            AdminReply::TryAgain("no leader".into())
        } else if is_own && !self.is_revoked.load(Relaxed) {
            AdminReply::Access(Box::new(AccessReply::Token(TokenView {
                name: "ci".into(),
                id: 1,
                role: Role::Viewer,
                tenant: None,
                created_by: "local".into(),
                created: WallTime(0),
                expires: None,
                extensions: Extensions::default(),
            })))
        } else {
            let (kind, message) = (RefusalKind::UNAUTHENTICATED, "unknown token".into());
            AdminReply::RefusedWithCode { kind, message }
        };
        Box::pin(async { reply })
    }
}

impl Host for OneToken {
    fn metrics(&self) -> BoxFuture<'static, String> {
        Box::pin(async { "up 1\n".into() })
    }

    fn is_ready(&self) -> BoxFuture<'static, bool> {
        Box::pin(std::future::ready(!self.has_lost_quorum.load(Relaxed)))
    }

    fn is_standby(&self) -> bool {
        self.is_standby.load(Relaxed)
    }

    fn root_role(&self) -> RootRole {
        RootRole::None
    }
}

struct Stage {
    env: Env,
    node: Arc<OneToken>,
    _server: Server,
}

impl Stage {
    async fn new() -> Self {
        let (env, node) = (MemoryNetwork::new(1).env(), Arc::new(OneToken::default()));
        let server = Server::start(env.clone(), ServerConfig::new(ADDRESS.into()), node.clone());
        let _server = server.await.unwrap();
        Self { env, node, _server }
    }

    async fn connect(&self) -> Stream {
        let stream = self.env.network().connect(ADDRESS, StreamKind::Client);
        stream.await.unwrap()
    }

    /// The status of the response to `line`, `headers` and `body`.
    async fn send(&self, line: &str, headers: &str, body: &str) -> u16 {
        let mut stream = self.connect().await;
        let request = format!("{line} HTTP/1.1\r\nHost: {ADDRESS}\r\n{headers}\r\n{body}");
        stream
            .writer
            .write(vec![Bytes::from(request)])
            .await
            .unwrap();
        let response = stream.reader.read(4096).await.unwrap();
        String::from_utf8_lossy(&response[9..12]).parse().unwrap()
    }

    async fn get(&self, path: &str, digit: &str) -> u16 {
        self.send(&format!("GET {path}"), &bearer(digit), "").await
    }
}

fn bearer(digit: &str) -> String {
    format!("Authorization: Bearer {}\r\n", secret(digit))
}

#[tokio::test(start_paused = true)]
async fn only_probes_and_static_files_need_no_token() {
    let stage = Stage::new().await;
    for (path, status) in [
        ("/healthz", 200),
        ("/readyz", 200),
        ("/theme.css", 200),
        ("/api/v1/openapi.json", 200),
        ("/ui/../Cargo.toml", 404),
        ("/metrics", 401),
        ("/api/v1/disks", 401),
        ("/api/v1/nothing", 401),
    ] {
        assert_eq!(
            stage.send(&format!("GET {path}"), "", "").await,
            status,
            "{path}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn failed_logins_are_limited_without_locking_out_a_token_in_use() {
    let stage = Stage::new().await;
    assert_eq!(stage.get("/api/v1/whoami", "1").await, 200);
    for _ in 0..FAILURES_MAX {
        assert_eq!(stage.get("/api/v1/whoami", "2").await, 401);
    }
    assert_eq!(stage.get("/api/v1/whoami", "3").await, 429);
    assert_eq!(stage.get("/api/v1/whoami", "1").await, 200);
    stage.node.is_revoked.store(true, Relaxed);
    assert_eq!(stage.get("/api/v1/whoami", "1").await, 401);
}

#[tokio::test(start_paused = true)]
async fn without_a_quorum_only_the_metrics_take_a_remembered_token() {
    let stage = Stage::new().await;
    assert_eq!(stage.get("/metrics", "1").await, 200);
    stage.node.has_lost_quorum.store(true, Relaxed);
    assert_eq!(stage.get("/metrics", "1").await, 200);
    assert_eq!(stage.get("/metrics", "2").await, 503);
    assert_eq!(stage.get("/api/v1/whoami", "1").await, 503);
    assert_eq!(stage.get("/readyz", "1").await, 503);
    assert_eq!(stage.get("/readyz?standby=ok", "1").await, 503);
    assert_eq!(stage.get("/healthz", "1").await, 200);
}

#[tokio::test(start_paused = true)]
async fn a_standby_is_ready_only_for_a_probe_that_accepts_standbys() {
    let stage = Stage::new().await;
    stage.node.is_standby.store(true, Relaxed);
    assert_eq!(stage.get("/readyz", "1").await, 503);
    assert_eq!(stage.get("/readyz?standby=ok", "1").await, 200);
}

#[tokio::test(start_paused = true)]
async fn a_change_from_another_origin_is_refused_whatever_its_token() {
    let stage = Stage::new().await;
    for (header, status) in [
        ("Origin: http://node:7480", 404),
        ("Origin: https://proxy\r\nSec-Fetch-Site: same-origin", 404),
        ("Origin: http://node:8080", 403),
        ("Origin: null", 403),
        ("Sec-Fetch-Site: same-site", 403),
    ] {
        let headers = format!("{}{header}\r\n", bearer("1"));
        assert_eq!(
            stage.send("DELETE /api/v1/nothing", &headers, "").await,
            status,
            "{header}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn heads_bodies_and_connections_have_limits() {
    let stage = Stage::new().await;
    let post = async |header: &str, body: &str| {
        let headers = format!("{}{header}\r\n", bearer("1"));
        stage.send("POST /api/v1/disks", &headers, body).await
    };
    assert_eq!(
        post(&format!("X: {}", "x".repeat(2 * HEAD_BYTES_MAX)), "").await,
        431
    );
    assert_eq!(post(&["X: x"; 100].join("\r\n"), "").await, 431);
    assert_eq!(post("Content-Length: 1000000000", "").await, 413);
    let length = BODY_BYTES_MAX + 1;
    let chunk = format!("{length:x}\r\n{}\r\n", " ".repeat(length));
    assert_eq!(post("Transfer-Encoding: chunked", &chunk).await, 413);
    assert_eq!(post("Content-Length: 10", "{").await, 408);

    let mut idle = Vec::new();
    for _ in 0..SOURCE_CONNECTIONS_MAX {
        idle.push(stage.connect().await);
    }
    assert_eq!(stage.get("/healthz", "1").await, 200);
    let (began, oldest) = (stage.env.now(), idle[0].reader.read(1).await);
    assert!(
        oldest.unwrap_or_default().is_empty() && stage.env.now() == began,
        "it made room"
    );
    let mut last = idle.swap_remove(SOURCE_CONNECTIONS_MAX / 2);
    assert!(
        last.reader.read(1).await.unwrap_or_default().is_empty(),
        "an idle one is closed"
    );
    assert_eq!(stage.get("/healthz", "1").await, 200);
}
