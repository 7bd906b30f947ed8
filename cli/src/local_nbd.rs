//! Serves one read-only disk over NBD, on a Unix socket of this machine.
//!
//! Invariant: only the socket's owner can connect, since NBD has no login.

use std::io;
use std::ops::Range;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::{BufMut as _, Bytes, BytesMut};
use futures_util::future::BoxFuture;
use hedgerow_env::{Env, Listener, NetworkError, Stream, StreamReader, StreamWriter};
use hedgerow_nbd::NbdServer;
use hedgerow_ports::{
    AllocationExtent, BlockCatalog, BlockDevice, BlockError, BlockSession, DiskInfo, Geometry,
    OpenError, OperationTag,
};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{UnixListener, UnixSocket};

/// Any disk's size is a multiple of it, and clients may read any sector.
const SECTOR_BYTES: u32 = 512;
/// Requests are small, since nothing is written.
const READ_BYTES_MAX: usize = 16 << 10;
const BACKLOG: u32 = 64;
/// What a path escapes in the query of a URL.
const QUERY: &AsciiSet = &(NON_ALPHANUMERIC.remove(b'/').remove(b'.').remove(b'-')).remove(b'_');

/// What is served. An error becomes an I/O error.
pub(crate) trait ReadOnlyDisk: Send + Sync {
    fn size_bytes(&self) -> u64;

    fn read(&self, range: Range<u64>) -> BoxFuture<'_, Result<Bytes, String>>;

    /// Whether the byte at `offset` may be other than zero, and an offset up to which that stays so.
    fn allocation(&self, offset: u64) -> BoxFuture<'_, Result<(bool, u64), String>>;
}

/// A running server. Dropping it removes the socket.
pub(crate) struct Server {
    nbd: NbdServer,
    url: String,
    _socket: tempfile::TempPath,
}

impl Server {
    /// The export has the empty name, and also `name`.
    pub(crate) fn start(
        env: &Env,
        disk: Arc<dyn ReadOnlyDisk>,
        name: &str,
        path: &Path,
    ) -> io::Result<Self> {
        let (socket, path) = (UnixSocket::new_stream()?, std::path::absolute(path)?);
        socket.bind(&path)?;
        let removed = tempfile::TempPath::try_from_path(&path)?;
        // Nobody can connect before it listens.
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600))?;
        let escaped = percent_encode(path.as_os_str().as_bytes(), QUERY);
        let url = format!("nbd+unix:///?socket={escaped}");
        let (listener, name) = (Socket(socket.listen(BACKLOG)?, path), name.to_owned());
        Ok(Self {
            nbd: NbdServer::serve(env, Box::new(listener), Arc::new(Export { disk, name })),
            url,
            _socket: removed,
        })
    }

    pub(crate) fn url(&self) -> &str {
        &self.url
    }

    pub(crate) async fn stop(self) {
        self.nbd.stop().await;
    }
}

#[derive(Clone)]
struct Export {
    disk: Arc<dyn ReadOnlyDisk>,
    name: String,
}

type Answer<T> = BoxFuture<'static, Result<T, BlockError>>;

fn ready<T: Send + 'static>(value: T) -> BoxFuture<'static, T> {
    Box::pin(std::future::ready(value))
}

impl BlockCatalog for Export {
    fn list(&self) -> BoxFuture<'static, Result<Vec<DiskInfo>, OpenError>> {
        let export = |name: &str| DiskInfo {
            name: name.into(),
            description: String::new(),
            geometry: self.geometry(),
        };
        ready(Ok(vec![export(""), export(&self.name)]))
    }

    fn open(&self, name: &str, _: &str) -> BoxFuture<'static, Result<BlockSession, OpenError>> {
        let session = BlockSession {
            device: Arc::new(self.clone()),
            withdrawn: Box::pin(std::future::pending()),
        };
        let is_known = name.is_empty() || name == self.name;
        ready(is_known.then_some(session).ok_or(OpenError::NotFound))
    }
}

impl BlockDevice for Export {
    fn geometry(&self) -> Geometry {
        Geometry {
            read_only: true,
            ..Geometry::new(
                SECTOR_BYTES,
                self.disk.size_bytes() / u64::from(SECTOR_BYTES),
            )
        }
    }

    fn read(&self, first_byte: u64, length: u32) -> Answer<Bytes> {
        let (disk, range) = (
            Arc::clone(&self.disk),
            first_byte..first_byte + u64::from(length),
        );
        Box::pin(async move { disk.read(range).await.map_err(BlockError::Medium) })
    }

    fn allocation(&self, first_byte: u64, length_bytes: u64) -> Answer<Vec<AllocationExtent>> {
        let disk = Arc::clone(&self.disk);
        Box::pin(async move {
            let found = disk.allocation(first_byte).await;
            let (allocated, end) = found.map_err(BlockError::Medium)?;
            let length_bytes = length_bytes.min(end - first_byte);
            Ok(vec![AllocationExtent {
                length_bytes,
                allocated,
            }])
        })
    }

    fn write(&self, _: u64, _: Bytes, _: OperationTag) -> Answer<()> {
        ready(Err(BlockError::ReadOnly))
    }

    fn write_zeroes(&self, _: u64, _: u64, _: bool, _: OperationTag) -> Answer<()> {
        ready(Err(BlockError::ReadOnly))
    }

    fn flush(&self) -> Answer<()> {
        ready(Ok(()))
    }

    fn cancel(&self, _: OperationTag) -> BoxFuture<'static, ()> {
        ready(())
    }
}

struct Socket(UnixListener, PathBuf);
struct Reader(OwnedReadHalf);
struct Writer(OwnedWriteHalf);

fn closed(error: &io::Error) -> NetworkError {
    let reason = error.to_string();
    NetworkError::Closed { reason }
}

impl Listener for Socket {
    fn accept(&mut self) -> BoxFuture<'_, Result<Stream, NetworkError>> {
        Box::pin(async move {
            let (stream, _) = self.0.accept().await.map_err(|error| closed(&error))?;
            let (reader, writer) = stream.into_split();
            Ok(Stream {
                reader: Box::new(Reader(reader)),
                writer: Box::new(Writer(writer)),
                local_address: self.local_address(),
                peer_address: "local".into(),
            })
        })
    }

    fn local_address(&self) -> String {
        self.1.display().to_string()
    }
}

impl StreamReader for Reader {
    fn read(&mut self, maximum: usize) -> BoxFuture<'_, Result<Bytes, NetworkError>> {
        Box::pin(async move {
            let wanted = maximum.min(READ_BYTES_MAX);
            let mut buffer = BytesMut::with_capacity(wanted).limit(wanted);
            let read = self.0.read_buf(&mut buffer).await;
            read.map_err(|error| closed(&error))?;
            Ok(buffer.into_inner().freeze())
        })
    }
}

impl StreamWriter for Writer {
    fn write(&mut self, parts: Vec<Bytes>) -> BoxFuture<'_, Result<(), NetworkError>> {
        Box::pin(async move {
            for part in parts {
                (self.0.write_all(&part).await).map_err(|error| closed(&error))?;
            }
            Ok(())
        })
    }

    fn shutdown(&mut self) -> BoxFuture<'_, Result<(), NetworkError>> {
        Box::pin(async move { self.0.shutdown().await.map_err(|error| closed(&error)) })
    }
}
