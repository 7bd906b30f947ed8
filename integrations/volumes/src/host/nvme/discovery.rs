//! Reads a node's discovery log, which is how a host without a token learns of a disk's portals.
//!
//! It speaks NVMe/TCP itself, one command at a time and without digests, because the kernel offers
//! the log only through an ioctl. Invariant: it returns a whole log of one generation, or an error.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::fabrics::Identity;
use crate::error::{Kind, Result};

/// A node answers from memory, so one that takes longer is paused or cut off.
const TIMEOUT: Duration = Duration::from_secs(5);
const DISCOVERY_NQN: &str = "nqn.2014-08.org.nvmexpress.discovery";
/// The size of the log's header, of each of its entries, and of Connect's data.
const RECORD_BYTES: usize = 1024;
/// One command reads 64 KiB.
const ENTRIES_PER_READ: usize = 64;
/// A thousand visible disks at 64 portals.
const ENTRIES_MAX: u64 = 1 << 16;
/// The data of one read, and the largest offset that a PDU's header can give it.
const PDU_BYTES_MAX: usize = ENTRIES_PER_READ * RECORD_BYTES + 255;

/// Types of PDU.
const IC_REQUEST: u8 = 0;
const IC_RESPONSE: u8 = 1;
const COMMAND: u8 = 4;
const RESPONSE: u8 = 5;
const DATA: u8 = 7;
const COMMON_HEADER_BYTES: usize = 8;
const IC_BYTES: u8 = 128;
const COMMAND_HEADER_BYTES: u8 = 72;
/// Of a response, and of the header of a PDU with data.
const REPLY_HEADER_BYTES: usize = 24;
/// The flag of a PDU with data after which no response follows.
const SUCCESS: u8 = 0x08;

/// Opcodes, and the types of fabrics command.
const GET_LOG_PAGE: u8 = 0x02;
const FABRICS: u8 = 0x7f;
const PROPERTY_SET: u8 = 0;
const CONNECT: u8 = 1;
/// A command's flag for scatter gather lists, and the two kinds of descriptor.
const USES_SGL: u8 = 0x40;
const IN_CAPSULE: u8 = 0x01;
const BY_TRANSPORT: u8 = 0x5a;
/// 32 entries, the least for an admin queue.
const QUEUE_SIZE: u16 = 31;
const ANY_CONTROLLER: u16 = 0xffff;
/// The offset of the property CC, and its value: enabled, with the standard sizes of queue entries.
const CONFIGURATION: u8 = 0x14;
const ENABLED: u32 = 0x0046_0001;
const DISCOVERY_LOG: u8 = 0x70;
const TRANSPORT_TCP: u8 = 3;

type Command = [u8; 64];

/// One portal of one subsystem.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) nqn: String,
    /// `HOST:PORT`, as its node advertises it. The host may be a name.
    pub(super) address: String,
}

/// The portals of all disks that `host` may use, as the node at `portal` knows them.
pub(super) async fn discover(host: &Identity, portal: SocketAddr) -> Result<Vec<Entry>> {
    let reading = async {
        let stream = TcpStream::connect(portal).await?;
        stream.set_nodelay(true)?;
        Queue::connect(stream, host).await?.entries().await
    };
    let read = tokio::time::timeout(TIMEOUT, reading).await;
    let read = read.unwrap_or_else(|late| Err(late.into()));
    read.map_err(|error| Kind::Unavailable.because(format!("discovery at {portal}: {error:#}")))
}

/// The admin queue of a discovery controller.
struct Queue<S>(S);

impl<S: AsyncRead + AsyncWrite + Unpin> Queue<S> {
    async fn connect(stream: S, host: &Identity) -> anyhow::Result<Self> {
        let mut queue = Self(stream);
        let mut request = vec![IC_REQUEST, 0, IC_BYTES, 0, IC_BYTES];
        request.resize(IC_BYTES.into(), 0);
        queue.0.write_all(&request).await?;
        let response = queue.receive().await?;
        // The bytes are the format's version, the alignment of data, and the digests.
        let is_plain = response[0] == IC_RESPONSE && response[8..12] == [0; 4];
        ensure!(is_plain, "an unsupported answer to the connection request");

        let (mut connect, mut data) = (command(FABRICS, CONNECT), [0; RECORD_BYTES]);
        put(&mut connect, 44, &QUEUE_SIZE.to_le_bytes());
        put(&mut data, 0, &host.id);
        put(&mut data, 16, &ANY_CONTROLLER.to_le_bytes());
        put(&mut data, 256, DISCOVERY_NQN.as_bytes());
        put(&mut data, 512, host.nqn.as_bytes());
        queue.execute(connect, &data, 0).await.context("Connect")?;

        let mut enable = command(FABRICS, PROPERTY_SET);
        enable[44] = CONFIGURATION;
        put(&mut enable, 48, &ENABLED.to_le_bytes());
        queue.execute(enable, &[], 0).await?;
        Ok(queue)
    }

    async fn entries(&mut self) -> anyhow::Result<Vec<Entry>> {
        let header = self.read_log(0, 1).await?;
        let count = u64::from_le_bytes(header[8..16].try_into()?);
        ensure!(count <= ENTRIES_MAX, "the log has {count} entries");
        let (count, mut entries) = (usize::try_from(count)?, Vec::new());
        for done in (0..count).step_by(ENTRIES_PER_READ) {
            let records = ENTRIES_PER_READ.min(count - done);
            let bytes = self.read_log(1 + done, records).await?;
            entries.extend(bytes.chunks(RECORD_BYTES).filter_map(entry));
        }
        // The header begins with the generation.
        let is_same = self.read_log(0, 1).await?[..16] == header[..16];
        ensure!(is_same, "the log changed while it was read");
        Ok(entries)
    }

    /// The header is record 0.
    async fn read_log(&mut self, first: usize, records: usize) -> anyhow::Result<Vec<u8>> {
        let (mut read, bytes) = (command(GET_LOG_PAGE, 0), records * RECORD_BYTES);
        read[40] = DISCOVERY_LOG;
        put(&mut read, 42, &u32::try_from(bytes / 4 - 1)?.to_le_bytes());
        let offset = u64::try_from(first * RECORD_BYTES)?;
        put(&mut read, 48, &offset.to_le_bytes());
        self.execute(read, &[], bytes).await
    }

    /// Sends `command` with `data` in its capsule, and returns the `wanted_bytes` that it reads.
    async fn execute(
        &mut self,
        mut command: Command,
        data: &[u8],
        wanted_bytes: usize,
    ) -> anyhow::Result<Vec<u8>> {
        let (descriptor, data_offset) = match data.is_empty() {
            true => (BY_TRANSPORT, 0),
            false => (IN_CAPSULE, COMMAND_HEADER_BYTES),
        };
        let transfer_bytes = u32::try_from(data.len() + wanted_bytes)?;
        put(&mut command, 32, &transfer_bytes.to_le_bytes());
        command[39] = descriptor;
        let length = u32::from(COMMAND_HEADER_BYTES) + u32::try_from(data.len())?;
        let header = [COMMAND, 0, COMMAND_HEADER_BYTES, data_offset];
        let capsule = [&header[..], &length.to_le_bytes(), &command, data].concat();
        self.0.write_all(&capsule).await?;

        let mut read = Vec::new();
        loop {
            let pdu = self.receive().await?;
            match pdu[0] {
                DATA if read.len() < wanted_bytes => {
                    read.extend(pdu.get(pdu[3].into()..).context("a malformed PDU")?);
                    if pdu[1] & SUCCESS != 0 {
                        break;
                    }
                }
                RESPONSE => {
                    let status = u16::from_le_bytes([pdu[22], pdu[23]]) >> 1;
                    ensure!(status == 0, "status {status:#x}");
                    break;
                }
                other => bail!("an unexpected PDU of type {other}"),
            }
        }
        let count = read.len();
        ensure!(count == wanted_bytes, "{count} of {wanted_bytes} bytes");
        Ok(read)
    }

    /// A whole PDU, of at least [`REPLY_HEADER_BYTES`].
    async fn receive(&mut self) -> anyhow::Result<Vec<u8>> {
        let mut pdu = vec![0; COMMON_HEADER_BYTES];
        self.0.read_exact(&mut pdu).await?;
        let length = usize::try_from(u32::from_le_bytes(pdu[4..].try_into()?))?;
        let is_bounded = (REPLY_HEADER_BYTES..=PDU_BYTES_MAX).contains(&length);
        ensure!(is_bounded, "a PDU of {length} bytes");
        pdu.resize(length, 0);
        self.0.read_exact(&mut pdu[COMMON_HEADER_BYTES..]).await?;
        Ok(pdu)
    }
}

fn command(opcode: u8, fabrics_type: u8) -> Command {
    let mut command = [0; 64];
    put(&mut command, 0, &[opcode, USES_SGL, 0, 0, fabrics_type]);
    command
}

fn put(bytes: &mut [u8], offset: usize, field: &[u8]) {
    bytes[offset..offset + field.len()].copy_from_slice(field);
}

/// `None` unless it is for TCP.
fn entry(record: &[u8]) -> Option<Entry> {
    let text = |offset: usize, bytes: usize| {
        let field = std::str::from_utf8(&record[offset..offset + bytes]).ok()?;
        Some(field.trim_end_matches(['\0', ' ']))
    };
    let (port, nqn, host) = (text(32, 32)?, text(256, 256)?, text(512, 256)?);
    let address = match host.contains(':') {
        true => format!("[{host}]:{port}"),
        false => format!("{host}:{port}"),
    };
    (record[0] == TRANSPORT_TCP).then(|| Entry {
        nqn: nqn.to_owned(),
        address,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pdu(kind: u8, flags: u8, data: &[u8]) -> Vec<u8> {
        let mut header = vec![kind, flags, 24, 24];
        header.extend(u32::try_from(24 + data.len()).unwrap().to_le_bytes());
        header.resize(24, 0);
        [&header, data].concat()
    }

    fn header(generation: u8, count: u64) -> Vec<u8> {
        let mut header = [0; RECORD_BYTES];
        header[0] = generation;
        put(&mut header, 8, &count.to_le_bytes());
        pdu(DATA, SUCCESS, &header)
    }

    fn records(address: &str, count: usize) -> Vec<u8> {
        let mut record = [0; RECORD_BYTES];
        record[0] = TRANSPORT_TCP;
        put(&mut record, 32, b"4420  ");
        put(&mut record, 256, b"nqn.a:db");
        put(&mut record, 512, address.as_bytes());
        [pdu(DATA, 0, &record.repeat(count)), pdu(RESPONSE, 0, &[])].concat()
    }

    /// Reads the log from a node that sends `replies`.
    async fn read(replies: &[Vec<u8>]) -> anyhow::Result<Vec<Entry>> {
        let replies = replies.concat();
        let mut queue = Queue(tokio::io::join(&replies[..], tokio::io::sink()));
        queue.entries().await
    }

    #[tokio::test]
    async fn a_long_log_is_read_in_pieces() {
        let (first, second) = (records("node-1", 64), records("fd00::2", 1));
        let entries = read(&[header(1, 65), first, second, header(1, 65)]).await;
        let entries = entries.unwrap();
        assert_eq!((entries.len(), &*entries[0].nqn), (65, "nqn.a:db"));
        assert_eq!(entries[0].address, "node-1:4420");
        assert_eq!(entries[64].address, "[fd00::2]:4420");
    }

    #[tokio::test]
    async fn a_log_that_changes_or_is_short_or_oversized_is_an_error() {
        let (one, mut failed) = (records("10.0.0.1", 1), pdu(RESPONSE, 0, &[]));
        failed[22] = 0x02 << 1;
        for (replies, cause) in [
            (vec![header(1, 1), one.clone(), header(2, 1)], "changed"),
            (vec![header(1, 2), one], "1024 of 2048 bytes"),
            (vec![header(1, u64::MAX)], "entries"),
            (vec![vec![0xff; 8]], "a PDU of"),
            (vec![failed], "status 0x2"),
        ] {
            let error = read(&replies).await.unwrap_err().to_string();
            assert!(error.contains(cause), "{cause}: {error}");
        }
    }
}
