//! A path with jumbo frames at its ends, and a smaller MTU between them.

use hedgerow_env::{Listener, Network, NetworkError, Stream, StreamKind, StreamWriter};

use super::*;

/// What IPv4 and TCP add to each packet.
const OVERHEAD: u64 = 52;

/// The streams that it opens lose a write above the path's MTU, and so all that follows it.
struct Narrow(MemoryNetwork, Arc<AtomicU64>);

struct NarrowWriter {
    inner: Box<dyn StreamWriter>,
    mtu: Arc<AtomicU64>,
    is_stuck: bool,
}

impl Network for Narrow {
    fn listen(
        &self,
        address: &str,
        kind: StreamKind,
    ) -> BoxFuture<'static, Result<Box<dyn Listener>, NetworkError>> {
        self.0.listen(address, kind)
    }

    fn connect(
        &self,
        address: &str,
        kind: StreamKind,
    ) -> BoxFuture<'static, Result<Stream, NetworkError>> {
        let (connecting, mtu) = (self.0.connect(address, kind), Arc::clone(&self.1));
        Box::pin(async move {
            let stream = connecting.await?;
            let (inner, is_stuck) = (stream.writer, false);
            let writer = Box::new(NarrowWriter {
                inner,
                mtu,
                is_stuck,
            });
            Ok(Stream { writer, ..stream })
        })
    }
}

impl StreamWriter for NarrowWriter {
    fn write(&mut self, parts: Vec<Bytes>) -> BoxFuture<'_, Result<(), NetworkError>> {
        let bytes: u64 = parts.iter().map(|part| part.len() as u64).sum();
        self.is_stuck |= (bytes + OVERHEAD).min(9000) > self.mtu.load(Ordering::Relaxed);
        match self.is_stuck {
            true => Box::pin(async { Ok(()) }),
            false => self.inner.write(parts),
        }
    }

    fn shutdown(&mut self) -> BoxFuture<'_, Result<(), NetworkError>> {
        self.inner.shutdown()
    }

    fn segment_bytes(&self) -> Option<u32> {
        Some(8948)
    }
}

#[tokio::test(start_paused = true)]
async fn a_path_that_drops_large_packets_passes_no_call_and_is_measured() {
    let (cluster, mtu) = (Cluster::new(), Arc::new(AtomicU64::new(9000)));
    let (_server, to) = cluster.serving(1, Arc::new(Echo::default())).await;
    let env = (cluster.env).with_network(Arc::new(Narrow(cluster.network.clone(), mtu.clone())));
    let node = Rpc::start_client(env, member(2), RpcConfig::default()).unwrap();
    // Whether each of the last of some small calls was answered.
    let answered = async || {
        let mut answers = Vec::new();
        for _ in 0..20 {
            answers.push(node.call(&to, ECHO, message("small"), SECOND).await.is_ok());
            cluster.sleep(SECOND / 2).await;
        }
        answers.split_off(14)
    };
    for (limit, likely) in [
        (9000, None),
        (1500, Some(1500)),
        (9000, None),
        (1450, Some(1450)),
    ] {
        mtu.store(limit, Ordering::Relaxed);
        assert_eq!(answered().await, [likely.is_none(); 6], "{limit}");
        let found = Vec::from_iter(likely.map(|mtu| (NodeId(1), mtu)));
        assert_eq!(node.black_holes(), found);
    }
}
