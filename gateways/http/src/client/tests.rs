//! The client against a scripted server on the in-memory network.

use hedgerow_net::testing::MemoryNetwork;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::*;

const WHOLE: &str = "HTTP/1.1 200 OK\r\ncontent-length: 5\r\n\r\nhello";
const TRUNCATED: &str = "HTTP/1.1 200 OK\r\ncontent-length: 99\r\n\r\nhello";

/// Connects to a server that gives these responses in turn, and then closes the connection.
async fn connect(
    address: &str,
    transport: Transport,
    responses: &'static [&str],
) -> Result<Connection, HttpError> {
    let env = MemoryNetwork::new(1).env();
    let mut listener = env
        .network()
        .listen(address, StreamKind::Client)
        .await
        .unwrap();
    env.spawn("server", async move {
        let mut io = listener.accept().await.unwrap().into_io();
        for response in responses {
            assert_ne!(io.read(&mut [0; 4096]).await.unwrap(), 0);
            io.write_all(response.as_bytes()).await.unwrap();
            io.flush().await.unwrap();
        }
    });

    HttpClient::new(env, "server", None, transport)
        .connect()
        .await
}

async fn plain(responses: &'static [&str]) -> Connection {
    connect("server:80", Transport::Plain, responses)
        .await
        .unwrap()
}

#[tokio::test]
async fn a_connection_carries_requests_in_turn() {
    let mut connection = plain(&[WHOLE, WHOLE]).await;
    for _ in 0..2 {
        assert!(connection.ready().await);
        let response = connection.send(Request::default(), 5).await.unwrap();
        assert_eq!(response.body(), "hello");
    }
}

#[tokio::test]
async fn a_truncated_body_fails_only_a_caller_that_reads_that_far() {
    let whole = plain(&[TRUNCATED]).await.send(Request::default(), 5).await;
    assert!(matches!(whole, Err(HttpError::Exchange(_))));
    let limited = plain(&[TRUNCATED]).await.send(Request::default(), 4).await;
    assert_eq!(limited.unwrap().body(), "hello");
    let status = plain(&[TRUNCATED])
        .await
        .send_for_status(Request::default());
    assert_eq!(status.await.unwrap(), StatusCode::OK);
}

#[tokio::test]
async fn https_refuses_a_server_without_tls() {
    let transport = Transport::TlsWithRoots(RootCertStore::empty());
    let refused = connect("server:443", transport, &[WHOLE]).await;
    assert!(matches!(refused, Err(HttpError::Tls(_))));
}
