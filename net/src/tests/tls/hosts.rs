//! The limits on hosts' handshakes. `tests/guards` has handshakes that end, with real clients.

use hedgerow_env::{HostProtocol, HostTls as _, Stream, StreamKind};

use super::*;
use crate::tls::{HostAcceptor, HostIdentifiers, OutsidePki};

/// Starts the server's side of a handshake, and returns the client's end and the server's error.
async fn begin(
    env: &Env,
    acceptor: &HostAcceptor,
    port: usize,
) -> (Stream, tokio::sync::oneshot::Receiver<String>) {
    let (address, kind) = (format!("server:{port}"), StreamKind::Client);
    let mut listener = env.network().listen(&address, kind).await.unwrap();
    let client = env.network().connect(&address, kind).await.unwrap();
    let accepting = acceptor.accept(env, listener.accept().await.unwrap(), HostProtocol::Nbd);
    let (sender, error) = tokio::sync::oneshot::channel();
    env.spawn("handshake", async move {
        drop(sender.send(accepting.await.err().unwrap().to_string()));
    });
    env.sleep(Duration::from_millis(1)).await;
    (client, error)
}

#[tokio::test(start_paused = true)]
async fn handshakes_are_limited_in_number_time_and_size() {
    let env = crate::testing::MemoryNetwork::default().env();
    let identifiers = HostIdentifiers {
        own: |_| Err(String::new()),
        outside: |_| Err(String::new()),
    };
    let (acceptor, node) = (
        HostAcceptor::new(&env, identifiers),
        Authority::new().credential('N', 1),
    );
    acceptor.configure(&node, &OutsidePki::default()).unwrap();
    let mut silent = Vec::new();
    for port in 1..=257 {
        silent.push(begin(&env, &acceptor, port).await);
    }
    let mut errors = Vec::new();
    for (_client, error) in silent {
        errors.push(error.await.unwrap());
    }
    assert_eq!(errors[0], "too many others began after it");
    assert!(errors[1..].iter().all(|error| error == "it timed out"));

    // One byte of a long ClientHello in each record.
    let (mut client, error) = begin(&env, &acceptor, 300).await;
    let hello = [1, 0, 0xff, 0xff].into_iter().chain([0; 30_000]);
    let records = Vec::from_iter(hello.flat_map(|byte| [22, 3, 3, 0, 1, byte]));
    drop(client.writer.write(vec![records.into()]).await);
    let error = error.await.unwrap();
    assert!(
        error.contains("too long") || error.contains("buffer full"),
        "{error}"
    );
}
