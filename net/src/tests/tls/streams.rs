//! TLS streams and their listener.

use futures_util::FutureExt as _;
use futures_util::future::{join, join_all};
use hedgerow_env::{Stream, StreamKind};

use super::*;
use crate::tcp::TcpNetwork;
use crate::testing::TestParts;

fn real_env() -> Env {
    let network = TcpNetwork::new(tokio::runtime::Handle::current());
    Env::new(TestParts::with_network(Arc::new(network)))
}

/// Writes `data` in uneven parts while it reads the same, dropping many reads half-way.
async fn exchange(stream: Stream, data: &Bytes) {
    let Stream {
        mut reader,
        mut writer,
        ..
    } = stream;
    let sending = async {
        let parts = [0..64, 64..64, 64..300_000, 300_000..data.len()];
        writer
            .write(parts.map(|range| data.slice(range)).into())
            .await
            .unwrap();
        writer.shutdown().await.unwrap();
    };
    let receiving = async {
        let mut received = Vec::new();
        loop {
            let bytes = match reader.read(10_000).now_or_never() {
                Some(read) => read.unwrap(),
                None => reader.read(10_000).await.unwrap(),
            };
            assert!(bytes.len() <= 10_000);
            if bytes.is_empty() {
                return received;
            }
            received.extend_from_slice(&bytes);
        }
    };
    let ((), received) = join(sending, receiving).await;
    assert!(received == *data);
}

#[tokio::test]
async fn more_than_sockets_buffer_crosses_in_both_directions_at_once() {
    let (env, authority) = (real_env(), Authority::new());
    let (server, client) = (
        authority.node(1).secure(&env),
        authority.node(2).secure(&env),
    );
    let listener = server.network().listen("127.0.0.1:0", StreamKind::Rpc);
    let mut listener = listener.await.unwrap();
    let calling = client
        .network()
        .connect(&listener.local_address(), StreamKind::Rpc);
    let (calling, called) = join(calling, listener.accept()).await;
    let mut data = vec![0; 12 << 20];
    env.random("data").fill(&mut data);
    let data = Bytes::from(data);
    join(
        exchange(calling.unwrap(), &data),
        exchange(called.unwrap(), &data),
    )
    .await;
}

#[tokio::test(start_paused = true)]
async fn silent_connections_delay_nobody_and_are_closed() {
    let (cluster, authority) = (Cluster::new(), Authority::new());
    cluster.secured(&authority.node(1), 1).await;
    let connect = |_| cluster.env.network().connect("node1:1", StreamKind::Rpc);
    let silent = join_all((0..300).map(connect)).await;
    let mut silent: Vec<Stream> = silent.into_iter().map(Result::unwrap).collect();
    let tool = cluster.tool(&authority.client(5));
    assert_eq!(ask(&tool, 1, DOOR).await.unwrap(), "serial 5");
    let mut open = || {
        let reads = silent.iter_mut().map(|stream| stream.reader.read(1));
        let reads = reads.map(|read| tokio::task::unconstrained(read).now_or_never());
        reads.filter(Option::is_none).count()
    };
    assert_eq!(open(), 255, "the oldest made room");
    cluster.sleep(6 * SECOND).await;
    assert_eq!(open(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_gateway_s_stream_stays_plaintext() {
    let (cluster, authority) = (Cluster::new(), Authority::new());
    let env = authority.node(1).secure(&cluster.env);
    let mut listener = env
        .network()
        .listen("a:1", StreamKind::Client)
        .await
        .unwrap();
    let calling = cluster.env.network().connect("a:1", StreamKind::Client);
    let (mut calling, mut called) = (calling.await.unwrap(), listener.accept().await.unwrap());
    called.writer.write(vec!["NBDMAGIC".into()]).await.unwrap();
    assert_eq!(calling.reader.read(8).await.unwrap(), "NBDMAGIC");
}
