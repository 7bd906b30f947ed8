//! Tests of the whole server over shares in memory, on an in-memory network and a paused clock.

mod access;
mod limits;
mod malformed;
mod procedures;
mod programs;
mod retries;

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::{
    BoxFuture, Env, Listener, Network, NetworkError, Stream, StreamKind, StreamWriter, Tuning,
    VirtualDiskId,
};
use hedgerow_namespace::files::{
    CreateMode, Export, FileHandle, FileSystem, MemoryShares, NewFile, Reply, SetAttributes, Share,
    ShareService,
};
use hedgerow_net::testing::MemoryNetwork;

use crate::client::{Client, ClientError, Procedure, Status};
use crate::record::Input;
use crate::rpc::{Record, Rejection, User, decode_reply, program};
use crate::xdr::{Decoder, Encoder};
use crate::{NfsConfig, NfsServer};

const ADDRESS: &str = "10.0.0.1:2049";
const CAPACITY_BYTES: u64 = 64 << 20;
const GUARDED: NewFile = NewFile::Regular(CreateMode::Guarded);

/// A server with one share, `s`, that everybody may use.
struct Stage {
    env: Env,
    server: NfsServer,
    shares: MemoryShares,
    service: Arc<SlowShares>,
    root: FileHandle,
    source: Arc<Mutex<&'static str>>,
    clients: AtomicU64,
}

impl Stage {
    async fn new() -> Self {
        Self::with(&NfsConfig::new(ADDRESS), Tuning::MEMORY_DEFAULT).await
    }

    async fn with(config: &NfsConfig, memory_bytes: u64) -> Self {
        let (network, source) = (MemoryNetwork::default(), Arc::new(Mutex::new("10.0.0.2")));
        let mut tuning = Tuning::default();
        tuning.memory_bytes = memory_bytes;
        let env = network.env().with_tuning(tuning);
        let env = env.with_network(Arc::new(Sourced(network, Arc::clone(&source))));
        let shares = MemoryShares::new(&env);
        let share = shares.create("s", CAPACITY_BYTES, vec![Export::EVERYONE]);
        let service = Arc::new(SlowShares {
            env: env.clone(),
            shares: shares.clone(),
            delay_ms: AtomicU64::new(0),
            opens: AtomicU64::new(0),
        });
        let server = NfsServer::start(&env, config, service.clone()).await;
        Self {
            env,
            server: server.unwrap(),
            shares,
            service,
            root: FileHandle::root(share),
            source,
            clients: AtomicU64::new(0),
        }
    }

    /// Replaces the server and the share's attachment, as `kill -9` and a restart do.
    async fn restart(&mut self) {
        self.server.stop().await;
        self.shares.crash(self.root.share);
        self.sleep_ms(1).await;
        let config = NfsConfig::new(ADDRESS);
        let server = NfsServer::start(&self.env, &config, self.service.clone()).await;
        self.server = server.unwrap();
    }

    fn client(&self) -> Client {
        let number = u32::try_from(self.clients.fetch_add(1, Relaxed)).unwrap();
        Client::new(&self.env, ADDRESS, number << 20)
    }

    /// Later connections come from this address.
    fn connect_from(&self, host: &'static str) {
        *self.source.lock().unwrap() = host;
    }

    async fn raw(&self) -> Raw {
        let stream = self.env.network().connect(ADDRESS, StreamKind::Client);
        let stream = stream.await.unwrap();
        Raw(Input::new(stream.reader), stream.writer)
    }

    async fn file(&self, name: &str) -> FileHandle {
        let mut client = self.client();
        let created = client.create(self.root, name.as_bytes(), GUARDED, mode(0o644));
        created.await.unwrap().handle
    }

    async fn directory(&self, name: &str) -> FileHandle {
        let mut client = self.client();
        let created = client.create(self.root, name.as_bytes(), NewFile::Directory, mode(0o755));
        created.await.unwrap().handle
    }

    async fn sleep_ms(&self, milliseconds: u64) {
        self.env.sleep(Duration::from_millis(milliseconds)).await;
    }

    /// The sum of the series of `hedgerow_nfs_NAME_total` that have all these label values.
    fn count(&self, name: &str, values: &[&str]) -> u64 {
        let name = format!("hedgerow_nfs_{name}_total");
        let families = self.env.metrics().snapshot().counters.into_iter();
        let series = (families.filter(|family| family.name == name)).flat_map(|one| one.series);
        let matching = series.filter(|(labels, _)| {
            (values.iter()).all(|value| labels.iter().any(|(_, its)| its == value))
        });
        matching.map(|(_, count)| count).sum()
    }
}

/// A connection on which a test sends any bytes.
struct Raw(Input, Box<dyn StreamWriter>);

impl Raw {
    async fn send(&mut self, bytes: impl Into<Bytes>) {
        self.1.write(vec![bytes.into()]).await.unwrap();
    }

    /// `None` if the server has closed the connection.
    async fn record(&mut self) -> Option<Bytes> {
        let fragment = self.0.fragment().await.ok()?;
        self.0.record(fragment, |_| {}).await.ok()
    }

    async fn reply(&mut self) -> (u32, Result<Decoder, Rejection>) {
        decode_reply(self.record().await.unwrap()).unwrap()
    }
}

/// An NFSv3 call by root, with its record mark.
fn call(xid: u32, procedure: Procedure, arguments: Encoder) -> Vec<u8> {
    let target = (program::NFS, 3, procedure as u32);
    let mut record = Record::call(xid, target, Some(&User::default()));
    record.output.append(arguments);
    record.finish().concat()
}

fn mode(mode: u32) -> SetAttributes {
    SetAttributes {
        mode: Some(mode),
        ..SetAttributes::default()
    }
}

fn user(uid: u32, gid: u32, groups: &[u32]) -> Option<User> {
    let groups = groups.to_vec();
    Some(User { uid, gid, groups })
}

fn filled(byte: u8, length: usize) -> Bytes {
    vec![byte; length].into()
}

#[track_caller]
fn status<T>(result: Result<T, ClientError>) -> Status {
    match result {
        Ok(_) => Status::Ok,
        Err(ClientError::Status(status)) => status,
        Err(error) => panic!("{error}"),
    }
}

/// Shares that take a while to open.
struct SlowShares {
    env: Env,
    shares: MemoryShares,
    delay_ms: AtomicU64,
    opens: AtomicU64,
}

impl ShareService for SlowShares {
    fn shares(&self) -> Reply<'static, Vec<Arc<Share>>> {
        self.shares.shares()
    }

    fn find(&self, name: &str) -> Reply<'static, Arc<Share>> {
        self.shares.find(name)
    }

    fn share(&self, id: VirtualDiskId) -> Reply<'static, Arc<Share>> {
        self.shares.share(id)
    }

    fn share_of(&self, file: FileHandle) -> Reply<'static, Arc<Share>> {
        self.shares.share_of(file)
    }

    fn root(&self, id: VirtualDiskId) -> Reply<'static, FileHandle> {
        self.shares.root(id)
    }

    fn open(&self, id: VirtualDiskId) -> Reply<'static, FileSystem> {
        self.opens.fetch_add(1, Relaxed);
        let (env, shares) = (self.env.clone(), self.shares.clone());
        let delay = Duration::from_millis(self.delay_ms.load(Relaxed));
        Box::pin(async move {
            if !delay.is_zero() {
                env.sleep(delay).await;
            }
            shares.open(id).await
        })
    }
}

/// A network or a listener whose connections come from an address that the test sets.
struct Sourced<T>(T, Arc<Mutex<&'static str>>);

impl Network for Sourced<MemoryNetwork> {
    fn listen(
        &self,
        address: &str,
        kind: StreamKind,
    ) -> BoxFuture<'static, Result<Box<dyn Listener>, NetworkError>> {
        let (listening, source) = (self.0.listen(address, kind), Arc::clone(&self.1));
        Box::pin(async { Ok(Box::new(Sourced(listening.await?, source)) as Box<dyn Listener>) })
    }

    fn connect(
        &self,
        address: &str,
        kind: StreamKind,
    ) -> BoxFuture<'static, Result<Stream, NetworkError>> {
        self.0.connect(address, kind)
    }
}

impl Listener for Sourced<Box<dyn Listener>> {
    fn accept(&mut self) -> BoxFuture<'_, Result<Stream, NetworkError>> {
        Box::pin(async {
            let mut stream = self.0.accept().await?;
            let host = *self.1.lock().unwrap();
            stream.peer_address = stream.peer_address.replace("caller", host);
            Ok(stream)
        })
    }

    fn local_address(&self) -> String {
        self.0.local_address()
    }
}
