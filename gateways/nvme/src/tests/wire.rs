//! A host that sends exactly the bytes that a test names, with both digests.

use std::time::Duration;

use bytes::{Buf as _, Bytes, BytesMut};
use hedgerow_env::{Env, Stream, StreamKind};

use super::Stage;
use crate::command::{Answer, Command, Status, field, index};

pub(super) const READ: u8 = 0x02;
pub(super) const WRITE: u8 = 0x01;

pub(super) fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(field(bytes, at))
}

pub(super) fn length_of(data: &[u8]) -> u32 {
    data.len().try_into().unwrap()
}

/// A command with these dwords, and a transport buffer of `buffer_bytes`.
pub(super) fn command(opcode: u8, dwords: &[(usize, u32)], buffer_bytes: u32) -> Command {
    let mut bytes = [0; 64];
    for (number, value) in dwords.iter().chain(&[(8, buffer_bytes)]) {
        bytes[4 * number..][..4].copy_from_slice(&value.to_le_bytes());
    }
    (bytes[0], bytes[1], bytes[39]) = (opcode, 0x40, 0x5a);
    Command(bytes)
}

/// A read or a write of 512-byte blocks.
pub(super) fn transfer(opcode: u8, block: u32, blocks: u32) -> Command {
    let dwords = [(1, 1), (10, block), (12, blocks - 1)];
    command(opcode, &dwords, blocks * 512)
}

pub(super) fn get_log(log: u32, offset: u32, length: u32) -> Command {
    let dwords = length / 4 - 1;
    let dwords = [(10, log | dwords << 16), (11, dwords >> 16), (12, offset)];
    command(0x02, &dwords, length)
}

pub(super) fn identify(structure: u32, namespace: u32) -> Command {
    command(0x06, &[(1, namespace), (10, structure)], 4096)
}

pub(super) fn set_configuration(value: u32) -> Command {
    command(0x7f, &[(11, 0x14), (12, value)], 0)
}

/// A PDU with both digests. `fields` follow the common header.
pub(super) fn pdu(kind: u8, flags: u8, fields: &[u8], data: &[u8]) -> Vec<u8> {
    let header = u8::try_from(8 + fields.len()).unwrap();
    let mut bytes = match data {
        [] => vec![kind, flags | 1, header, 0],
        _ => vec![kind, flags | 3, header, header + 4],
    };
    let body = if data.is_empty() {
        0
    } else {
        length_of(data) + 4
    };
    bytes.extend((u32::from(header) + 4 + body).to_le_bytes());
    bytes.extend(fields);
    bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
    if !data.is_empty() {
        bytes.extend(data);
        bytes.extend(crc32c::crc32c(data).to_le_bytes());
    }
    bytes
}

/// Computes the header digest of an edited PDU again.
pub(super) fn sealed(mut pdu: Vec<u8>, header_bytes: usize) -> Vec<u8> {
    let digest = crc32c::crc32c(&pdu[..header_bytes]).to_le_bytes();
    pdu[header_bytes..][..4].copy_from_slice(&digest);
    pdu
}

pub(super) fn capsule(command: &Command, data: &[u8]) -> Vec<u8> {
    let mut command = command.0;
    if !data.is_empty() {
        command[39] = 0x01;
    }
    pdu(4, 0, &command, data)
}

/// An H2CData PDU in answer to `r2t`.
pub(super) fn data_pdu(r2t: &[u8], offset: u32, data: &[u8], is_last: bool) -> Vec<u8> {
    let numbers = [offset, length_of(data), 0].map(u32::to_le_bytes).concat();
    pdu(
        6,
        u8::from(is_last) << 2,
        &[&r2t[8..12], &numbers].concat(),
        data,
    )
}

pub(super) fn initialize_request(digests: u8) -> Vec<u8> {
    let mut bytes = vec![0, 0, 128, 0, 128, 0, 0, 0, 0, 0, 0, digests];
    bytes.resize(128, 0);
    bytes
}

/// One connection.
pub(super) struct Wire {
    env: Env,
    stream: Stream,
    unread: BytesMut,
    /// Each byte of the host id in its Connect.
    pub(super) host_id: u8,
}

impl Wire {
    pub(super) async fn open(env: &Env, address: &str) -> Self {
        let stream = env.network().connect(address, StreamKind::Client).await;
        Self {
            env: env.clone(),
            stream: stream.unwrap(),
            unread: BytesMut::new(),
            host_id: 0,
        }
    }

    pub(super) async fn initialized(mut self, digests: u8) -> Self {
        self.send(initialize_request(digests)).await;
        let response = self.receive().await.unwrap();
        assert_eq!((response[0], response[11]), (1, digests));
        self
    }

    pub(super) async fn send(&mut self, bytes: Vec<u8>) {
        // The gateway may have closed the connection, which the next `receive` shows.
        drop(self.stream.writer.write(vec![bytes.into()]).await);
    }

    /// The next PDU; `None` when the gateway has closed the connection.
    pub(super) async fn receive(&mut self) -> Option<Bytes> {
        while self.unread.len() < 8 || self.unread.len() < index(u32_at(&self.unread, 4)) {
            let reading = self.stream.reader.read(1 << 20);
            let read = self.env.timeout(Duration::from_secs(60), reading).await;
            let read = read.expect("the gateway answers or closes").ok()?;
            if read.is_empty() {
                return None;
            }
            self.unread.extend(read);
        }
        let length = index(u32_at(&self.unread, 4));
        Some(self.unread.copy_to_bytes(length))
    }

    /// The next completion, with the data before it. Digests are verified.
    pub(super) async fn answer(&mut self) -> Answer {
        let mut answer = Answer::default();
        loop {
            let pdu = self.receive().await.expect("an answer");
            assert_eq!(u32_at(&pdu, 24), crc32c::crc32c(&pdu[..24]), "{pdu:?}");
            if pdu[0] == 5 {
                answer.result = u64::from_le_bytes(field(&pdu, 8));
                answer.status = Status(u16::from_le_bytes(field(&pdu, 22)) >> 1);
                return answer;
            }
            assert_eq!((pdu[0], pdu[1]), (7, 0b111));
            answer.data = pdu.slice(usize::from(pdu[3])..pdu.len() - 4);
            assert_eq!(u32_at(&pdu, pdu.len() - 4), crc32c::crc32c(&answer.data));
        }
    }

    pub(super) async fn ask(&mut self, command: &Command, data: &[u8]) -> Answer {
        self.send(capsule(command, data)).await;
        self.answer().await
    }

    /// The status and the information of the C2HTermReq with which the connection ends.
    pub(super) async fn termination(&mut self) -> (u8, u32) {
        let pdu = self.receive().await.expect("a C2HTermReq");
        assert!(pdu[0] == 3 && pdu.len() <= 152, "{pdu:?}");
        assert_eq!(self.receive().await, None);
        (pdu[8], u32_at(&pdu, 10))
    }

    /// Connects `queue` to `controller`, which is 0xffff for a new one.
    pub(super) async fn connect(
        &mut self,
        (subsystem, host): (&str, &str),
        (queue, controller): (u32, u16),
        keep_alive_ms: u32,
    ) -> Answer {
        let dwords = [(1, 1), (10, queue << 16), (11, 127), (12, keep_alive_ms)];
        let mut data = vec![0; 1024];
        data[..16].fill(self.host_id);
        data[16..18].copy_from_slice(&controller.to_le_bytes());
        data[256..][..subsystem.len()].copy_from_slice(subsystem.as_bytes());
        data[512..][..host.len()].copy_from_slice(host.as_bytes());
        self.ask(&command(0x7f, &dwords, 1024), &data).await
    }
}

/// A controller with one I/O queue.
pub(super) struct Host {
    pub(super) id: u16,
    pub(super) admin: Wire,
    pub(super) io: Wire,
}

impl Host {
    /// Enables the controller and both of its events.
    pub(super) async fn connect(stage: &Stage, host: &str, keep_alive_ms: u32) -> Self {
        let (mut admin, mut io, names) =
            (stage.wire().await, stage.wire().await, (&*stage.nqn, host));
        let connected = admin.connect(names, (0, 0xffff), keep_alive_ms).await;
        assert_eq!(connected.status, Status::SUCCESS);
        let id = connected.result.try_into().unwrap();
        let events = command(0x09, &[(10, 0x0b), (11, 0x900)], 0);
        for step in [set_configuration(1), events] {
            assert_eq!(admin.ask(&step, &[]).await.status, Status::SUCCESS);
        }
        assert_eq!(io.connect(names, (1, id), 0).await.status, Status::SUCCESS);
        Self { id, admin, io }
    }

    pub(super) async fn write(&mut self, block: u32, byte: u8) -> Status {
        let write = transfer(WRITE, block, 1);
        self.io.ask(&write, &[byte; 512]).await.status
    }

    /// Sends a write without waiting for it.
    pub(super) async fn begin_write(&mut self, block: u32, byte: u8) {
        let write = transfer(WRITE, block, 1);
        self.io.send(capsule(&write, &[byte; 512])).await;
    }

    /// The ANA state: 1 is optimized, 3 inaccessible, 4 persistent loss.
    pub(super) async fn path_state(&mut self) -> u8 {
        self.admin.ask(&get_log(0x0c, 0, 52), &[]).await.data[32]
    }

    /// Waits for an event, and returns the number of its log page.
    pub(super) async fn event(&mut self) -> u64 {
        self.admin.ask(&command(0x0c, &[], 0), &[]).await.result >> 16
    }
}
