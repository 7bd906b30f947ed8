//! The report server and the etcd client, each against a peer that speaks raw HTTP on loopback.

#![expect(clippy::disallowed_methods, reason = "the tests prepare a store")]

use std::time::Duration;

use hedgerow_env::{AbortOnDrop, Env, Stream, StreamKind};
use hedgerow_jepsen::history::Value;
use hedgerow_jepsen::report::serve::Server;
use hedgerow_jepsen::run::{Client as _, Completion, Operation};
use hedgerow_jepsen_harness::{EtcdClient, EtcdClients};
use tempfile::TempDir;

use super::tests::env;

/// Larger than one chunk of the server and than any socket buffer's default.
const LOG_BYTES: usize = 5 << 19;

/// A server whose store holds `t/1/node.log`. A file `secret` lies beside the store.
struct Served {
    env: Env,
    address: String,
    _task: AbortOnDrop,
    _folder: TempDir,
}

fn log() -> String {
    "0123456789".repeat(LOG_BYTES / 10)
}

impl Served {
    async fn start(name: &str) -> Self {
        let (env, folder) = env(name);
        let store = folder.path().join("store");
        std::fs::create_dir_all(store.join("t/1")).unwrap();
        std::fs::write(store.join("t/1/node.log"), log()).unwrap();
        std::fs::write(folder.path().join("secret"), "hidden").unwrap();
        let server = Server::listen(env.clone(), "127.0.0.1:0", &store);
        let server = server.await.unwrap();
        Self {
            address: server.address(),
            _task: env.spawn("serve", server.run()).abort_on_drop(),
            env,
            _folder: folder,
        }
    }

    /// Everything that the server sends, up to its close.
    async fn raw(&self, request: String) -> String {
        let stream = self
            .env
            .network()
            .connect(&self.address, StreamKind::Client);
        let mut stream = stream.await.unwrap();
        stream.writer.write(vec![request.into()]).await.unwrap();
        let mut response = Vec::new();
        loop {
            let bytes = stream.reader.read(1 << 20).await.unwrap();
            if bytes.is_empty() {
                return String::from_utf8(response).unwrap();
            }
            response.extend(bytes);
        }
    }

    async fn request(&self, line: &str) -> String {
        let request = format!("{line} HTTP/1.1\r\nHost: localhost:1\r\n\r\n");
        self.raw(request).await
    }
}

#[tokio::test]
async fn files_are_served_whole_and_head_sends_only_their_length() {
    let served = Served::start("files").await;
    for (method, expected) in [("GET", log()), ("HEAD", String::new())] {
        let line = format!("{method} /runs/t/1/node%2Elog?x=../..");
        let response = served.request(&line).await;
        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        for part in [
            "HTTP/1.1 200 OK",
            &format!("Content-Length: {LOG_BYTES}"),
            "Content-Type: text/plain",
            "X-Content-Type-Options: nosniff",
            "Connection: close",
        ] {
            assert!(head.contains(part), "{part}: {head}");
        }
        assert!(body == expected, "{method}: {} bytes", body.len());
    }
    let moved = served.request("GET /runs/t").await;
    assert!(moved.contains("Location: /runs/t/\r\n"), "{moved}");
}

#[tokio::test]
async fn each_request_gets_its_status_and_none_leaves_the_store() {
    let served = Served::start("statuses").await;
    let has_status = |response: &str, status| response.starts_with(&format!("HTTP/1.1 {status}"));
    for (line, status) in [
        ("GET /", 200),
        ("GET /runs.json", 200),
        ("GET /runs/t/", 200),
        ("GET /runs", 302),
        ("GET /runs/", 302),
        ("GET /secret", 404),
        ("GET /runs/../secret", 404),
        ("GET /runs/%2e%2e/secret", 404),
        ("GET /runs/..%2fsecret", 404),
        ("GET /runs/%zz", 400),
        ("GET  /", 400),
        ("GET x", 400),
        ("GET http://localhost/", 400),
        ("", 400),
        ("POST /", 405),
        ("DELETE /runs/t/1/node.log", 405),
    ] {
        let response = served.request(line).await;
        assert!(has_status(&response, status), "{line}: {response}");
    }
    for (headers, status) in [
        ("Host: elsewhere.example\r\n", 421),
        ("", 421),
        ("Host: localhost\r\nHost: elsewhere.example\r\n", 400),
        (
            &format!("Host: localhost\r\nX: {}\r\n", "a".repeat(40_000)),
            431,
        ),
    ] {
        let response = served.raw(format!("GET / HTTP/1.1\r\n{headers}\r\n")).await;
        assert!(has_status(&response, status), "{status}: {response}");
    }
}

#[tokio::test]
async fn a_request_that_never_ends_is_closed() {
    let served = Served::start("slow").await;
    let response = served.raw("GET / HTTP/1.1\r\nHo".to_owned());
    let response = served.env.timeout(Duration::from_secs(60), response).await;
    assert_eq!(response.as_deref(), Ok(""));
}

/// Reads up to the end of a request's JSON body; false if the client closed the connection instead.
async fn read_request(stream: &mut Stream) -> bool {
    let mut request = Vec::new();
    while !request.ends_with(b"}") {
        let bytes = stream.reader.read(4096).await.unwrap_or_default();
        if bytes.is_empty() {
            return false;
        }
        request.extend(bytes);
    }
    request.starts_with(b"POST /v3/kv/")
}

/// Performs each function on a mock that accepts one connection, and sends the paired responses on
/// it.
async fn against_mock(name: &str, exchanges: &[(&'static str, &str)]) -> Vec<Completion> {
    let (env, _folder) = env(name);
    let listener = env.network().listen("127.0.0.1:0", StreamKind::Client);
    let mut listener = listener.await.unwrap();
    let clients = EtcdClients {
        env: env.clone(),
        addresses: vec![listener.local_address()],
        serializable_reads: false,
    };
    let responses: Vec<String> = exchanges.iter().map(|pair| pair.1.to_owned()).collect();
    drop(env.spawn("mock", async move {
        let mut stream = listener.accept().await.unwrap();
        drop(listener);
        for response in responses {
            if !read_request(&mut stream).await {
                return;
            }
            drop(stream.writer.write(vec![response.into()]).await);
        }
    }));
    let (mut client, mut completions) = (EtcdClient::new(clients, 0), Vec::new());
    for (function, _) in exchanges {
        let operation = Operation {
            function,
            key: Some(1),
            argument: Value::Int(7),
        };
        completions.push(client.perform(&operation).await);
    }
    completions
}

fn response(status: u16, body: &str) -> String {
    let length = body.len();
    format!("HTTP/1.1 {status} X\r\nContent-Length: {length}\r\n\r\n{body}")
}

#[tokio::test]
async fn the_etcd_client_keeps_its_connection_and_reads_both_forms_of_error() {
    let chunked = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n\
                   8\r\n{\"kvs\":[\r\n12\r\n{\"value\":\"Nw==\"}]}\r\n0\r\n\r\n";
    let exchanges = [
        ("write", &*response(200, "{}")),
        ("read", chunked),
        ("write", &response(503, r#"{"error":"no leader"}"#)),
        ("write", &response(503, r#"{"code":14,"message":"late"}"#)),
    ];
    let expected = [
        Completion::Ok(Value::Int(7)),
        Completion::Ok(Value::Int(7)),
        Completion::Unknown("status 503: no leader".to_owned()),
        Completion::Unknown("status 503: late".to_owned()),
    ];
    assert_eq!(against_mock("etcd", &exchanges).await, expected);
}

#[tokio::test]
async fn a_write_to_etcd_is_unknown_once_sent_and_failed_only_before() {
    let cut_short = "HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n{}";
    let too_large = response(200, &format!("{}{{}}", " ".repeat(8 << 20)));
    for broken in ["", "SSH-2.0\r\n\r\n", cut_short, &too_large] {
        let completions = against_mock("etcd-broken", &[("write", broken)]).await;
        let is_unknown = matches!(completions[..], [Completion::Unknown(_)]);
        assert!(is_unknown, "{completions:?}");
    }
    // The mock no longer listens when the client reconnects for the second write.
    let exchanges = [("write", "SSH-2.0\r\n\r\n"), ("write", "")];
    let completions = against_mock("etcd-gone", &exchanges).await;
    assert!(
        matches!(completions[1], Completion::Fail(_)),
        "{completions:?}"
    );
}
