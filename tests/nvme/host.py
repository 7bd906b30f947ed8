"""A small NVMe/TCP host, for tests. It shares no code with the gateway.

It sends one command at a time on each queue, and asserts that every PDU it receives is well formed.
It never reconnects or changes paths: the test does that.
"""

import select
import socket
import struct
import uuid
from collections.abc import Callable
from dataclasses import dataclass
from typing import Self

from dhchap import Login, Rejected

# Only bounds a hang. It is also the keep-alive time-out, so the host sends no keep-alives.
TIMEOUT_SECONDS = 120
DISCOVERY = "nqn.2014-08.org.nvmexpress.discovery"
HOST = "nqn.2026-01.test:a"

# PDU types and flags.
IC_REQUEST, IC_RESPONSE, C2H_TERMINATE, COMMAND, RESPONSE, H2C_DATA, C2H_DATA = 0, 1, 3, 4, 5, 6, 7
R2T = 9
HEADER_DIGEST, DATA_DIGEST, LAST, SUCCESS = 1, 2, 4, 8

# Statuses, as type and code.
READ_ONLY, OUT_OF_RANGE, RESERVATION_CONFLICT = 0x20, 0x80, 0x83
NO_SUBSYSTEM, INVALID_HOST, AUTHENTICATION_REQUIRED = 0x182, 0x184, 0x191
PATH_LOST, INACCESSIBLE = 0x301, 0x302

# The result of an event request: a notice, its kind, and the log page that clears it.
NAMESPACE_CHANGED, ANA_CHANGED = 0x04_00_02, 0x0C_03_02
ANA_STATES = {1: "optimized", 2: "non-optimized", 3: "inaccessible", 4: "lost", 15: "changing"}

FABRICS = 0x7F
# The bit ATR in the result of Connect, and dword 10 of the commands that authenticate.
AUTHENTICATE, SECURITY_PROTOCOL = 1 << 17, 0xE9_01_01_00
EVENT_ID = 0xFFFE
# What every admin queue and every Connect takes in a capsule.
ADMIN_CAPSULE_BYTES = 8192


def _crc_of_byte(value: int) -> int:
    for _ in range(8):
        value = value >> 1 ^ (0x82F63B78 if value & 1 else 0)
    return value


_CRC_TABLE = [_crc_of_byte(value) for value in range(256)]


def digest(data: bytes) -> bytes:
    """CRC-32C."""
    value = 0xFFFFFFFF
    for byte in data:
        value = value >> 8 ^ _CRC_TABLE[(value ^ byte) & 0xFF]
    return struct.pack("<I", value ^ 0xFFFFFFFF)


class Failed(Exception):
    """A command completed with an error."""

    def __init__(self, field: int) -> None:
        self.status, self.is_final = field >> 1 & 0x7FF, bool(field & 0x8000)
        super().__init__(f"status {self.status:#x}{', do not retry' if self.is_final else ''}")


class Terminated(Exception):
    """The controller sent a C2HTermReq."""

    def __init__(self, status: int, information: int) -> None:
        self.status, self.information = status, information
        super().__init__(f"fatal error {status}, information {information}")


def entry(opcode: int, namespace: int = 0, *words: int) -> bytearray:
    """A submission queue entry; `words` begin at dword 10. A Fabrics type goes in `namespace`."""
    start = struct.pack("<BBHI32x", opcode, 0x40, 0, namespace)
    return bytearray((start + struct.pack(f"<{len(words)}I", *words)).ljust(64, b"\0"))


def text(field: bytes) -> str:
    return field.rstrip(b"\0 ").decode()


class Queue:
    """One TCP connection, after the exchange of ICReq and ICResp."""

    def __init__(self, portal: str, digests: bool = False, login: Login | None = None) -> None:
        self.login = login
        host, port = portal.rsplit(":", 1)
        self.socket = socket.create_connection((host, int(port)), TIMEOUT_SECONDS)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.digests, self.capsule_bytes, self.command_id = False, ADMIN_CAPSULE_BYTES, 0
        self.r2t_count, self.has_event_request = 0, False
        self.events: list[int] = []
        wanted = HEADER_DIGEST | DATA_DIGEST if digests else 0
        self.send(IC_REQUEST, struct.pack("<HBBI112x", 0, 0, wanted, 0))
        kind, _, header, _ = self.receive()
        version, alignment, granted, self.pdu_data_bytes = struct.unpack_from("<HBBI", header)
        assert (kind, version, alignment, granted) == (IC_RESPONSE, 0, 0, wanted), header
        self.digests = digests

    def send(self, kind: int, header: bytes, data: bytes = b"", flags: int = 0) -> None:
        """`header` is what follows the common header."""
        digest_bytes = 4 if self.digests else 0
        offset = length = 8 + len(header) + digest_bytes
        if data:
            length += len(data) + digest_bytes
        if self.digests:
            flags |= HEADER_DIGEST | (DATA_DIGEST if data else 0)
        common = struct.pack("<BBBBI", kind, flags, 8 + len(header), offset if data else 0, length)
        parts = [common + header, data] if data else [common + header]
        self.socket.sendall(b"".join(it + digest(it) if self.digests else it for it in parts))

    def _take(self, count: int) -> bytes:
        data = b""
        while len(data) < count:
            part = self.socket.recv(count - len(data))
            if not part:
                raise ConnectionError("the controller closed the connection")
            data += part
        return data

    def receive(self) -> tuple[int, int, bytes, bytes]:
        """The next PDU's type, flags, header without the common part, and data."""
        common = self._take(8)
        kind, flags, header_bytes, offset, length = struct.unpack("<BBBBI", common)
        pdu = common + self._take(length - 8)
        if kind == C2H_TERMINATE:
            assert (flags, header_bytes) == (0, 24) and length <= 152, pdu
            raise Terminated(*struct.unpack_from("<HI", pdu, 8))
        data = pdu[offset:] if kind == C2H_DATA else b""
        expected = (HEADER_DIGEST | (DATA_DIGEST if data else 0)) if self.digests else 0
        assert flags & (HEADER_DIGEST | DATA_DIGEST) == expected, common
        if self.digests:
            assert pdu[header_bytes : header_bytes + 4] == digest(pdu[:header_bytes])
            assert not data or data[-4:] == digest(data[:-4])
            data = data[:-4]
        return kind, flags, pdu[8:header_bytes], data

    def submit(self, command: bytearray, command_id: int, data: bytes = b"", size: int = 0) -> None:
        """Sends a capsule. The command writes `data`, or reads `size` bytes."""
        is_inside = 0 < len(data) <= self.capsule_bytes
        struct.pack_into("<H", command, 2, command_id)
        struct.pack_into("<QI3xB", command, 24, 0, len(data) or size, 0x01 if is_inside else 0x5A)
        self.send(COMMAND, bytes(command), data if is_inside else b"")

    def execute(self, command: bytearray, data: bytes = b"", size: int = 0) -> tuple[int, bytes]:
        """Returns the result in the completion, and the data that was read."""
        self.command_id = self.command_id % 1000 + 1
        self.submit(command, self.command_id, data, size)
        read, result = b"", None
        while result is None:
            kind, flags, header, part = self.receive()
            if kind == RESPONSE:
                result = self._complete(header)
                continue
            command_id, tag, offset, length = struct.unpack_from("<HHII", header)
            assert command_id == self.command_id, header
            if kind == R2T:
                self._transfer(tag, offset, length, data)
                continue
            assert (kind, offset, length) == (C2H_DATA, len(read), len(part)), header
            read += part
            assert bool(flags & LAST) == (len(read) == size)
            # That flag is allowed only without flow control, which this host leaves on.
            assert not flags & SUCCESS
        assert len(read) == size
        return result, read

    def _complete(self, header: bytes) -> int | None:
        """None if the completion is that of the event request."""
        result, _, _, command_id, status = struct.unpack("<QHHHH", header)
        assert command_id in (self.command_id, EVENT_ID), header
        if status >> 1:
            raise Failed(status)
        if command_id == EVENT_ID:
            self.has_event_request = False
            self.events.append(result & 0xFFFFFF)
            return None
        return int(result)

    def _transfer(self, tag: int, offset: int, length: int, data: bytes) -> None:
        end = offset + length
        assert offset < end <= len(data)
        self.r2t_count += 1
        for start in range(offset, end, self.pdu_data_bytes):
            part = data[start : min(end, start + self.pdu_data_bytes)]
            header = struct.pack("<HHII4x", self.command_id, tag, start, len(part))
            self.send(H2C_DATA, header, part, LAST if start + len(part) == end else 0)

    def request_event(self) -> None:
        if not self.has_event_request and not self.events:
            self.submit(entry(0x0C), EVENT_ID)
            self.has_event_request = True

    def next_event(self) -> int:
        self.request_event()
        while not self.events:
            kind, _, header, _ = self.receive()
            assert kind == RESPONSE and self._complete(header) is None
        return self.events.pop()

    def connect(self, subsystem: str, host: str, queue: int = 0, controller: int = 0xFFFF) -> int:
        """Returns the controller's id."""
        names = subsystem.encode(), host.encode()
        identity = uuid.uuid5(uuid.NAMESPACE_DNS, host).bytes
        data = struct.pack("<16sH238x256s256s256x", identity, controller, *names)
        keep_alive_ms = 0 if queue else TIMEOUT_SECONDS * 1000
        try:
            result = self.execute(entry(FABRICS, 1, queue << 16, 31, keep_alive_ms), data)[0]
            # Without a login it goes on as if it had not been asked for one.
            if result & AUTHENTICATE and self.login:
                self.login.run(host, subsystem, self._send_message, self._get_message)
        except (Failed, Rejected):
            self.socket.close()
            raise
        return result & 0xFFFF

    def _send_message(self, message: bytes) -> None:
        self.execute(entry(FABRICS, 5, SECURITY_PROTOCOL, len(message)), message)

    def _get_message(self) -> bytes:
        return self.execute(entry(FABRICS, 6, SECURITY_PROTOCOL, 4096), size=4096)[1]


@dataclass(frozen=True)
class Record:
    """An entry of the discovery log."""

    portal: str
    subsystem: str


class Controller:
    """An admin queue and, unless it is for discovery, one I/O queue."""

    def __init__(
        self,
        portal: str,
        subsystem: str,
        host: str = HOST,
        digests: bool = False,
        login: Login | None = None,
    ) -> None:
        self.portal, self.admin = portal, Queue(portal, digests, login)
        self.queues = [self.admin]
        self.id = self.admin.connect(subsystem, host)
        self._configure(0x46_0001, ready=0x1)
        identity = self.identify(1)
        assert text(identity[768:1024]) == subsystem
        assert struct.unpack_from("<H", identity, 78) == (self.id,)
        if subsystem == DISCOVERY:
            return
        # The number of queues, and notices of namespace and ANA changes.
        self.admin.execute(entry(0x09, 0, 0x07, 0))
        self.admin.execute(entry(0x09, 0, 0x0B, 1 << 8 | 1 << 11))
        self.io = Queue(portal, digests, login)
        self.queues.append(self.io)
        self.io.connect(subsystem, host, 1, self.id)
        self.io.capsule_bytes = struct.unpack_from("<I", identity, 1792)[0] * 16 - 64
        self.block_bytes = 1 << self.identify(0, 1)[130]
        self.state = self.read_state()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.disconnect()

    def disconnect(self) -> None:
        """Shuts the controller down, as `nvme disconnect` does, so that the host has left."""
        try:
            self._configure(0x46_4001, ready=0x8)
        except ConnectionError:
            # The node has closed the controller already.
            pass
        finally:
            for queue in self.queues:
                queue.socket.close()

    def _configure(self, value: int, ready: int) -> None:
        """Sets the property CC, and waits for the bit `ready` of CSTS."""
        self.admin.execute(entry(FABRICS, 0, 0, 0x14, value))
        while not self.admin.execute(entry(FABRICS, 4, 0, 0x1C))[0] & ready:
            pass

    def identify(self, structure: int, namespace: int = 0) -> bytes:
        return self.admin.execute(entry(0x06, namespace, structure), size=4096)[1]

    def log(self, page: int, size: int, offset: int = 0) -> bytes:
        last = size // 4 - 1
        command = entry(0x02, 0, page | (last & 0xFFFF) << 16, last >> 16, offset)
        return self.admin.execute(command, size=size)[1]

    def size(self) -> int:
        return int.from_bytes(self.identify(0, 1)[:8], "little") * self.block_bytes

    def read_state(self) -> str:
        """The ANA state of this path."""
        return ANA_STATES[self.log(0x0C, 52)[32] & 0xF]

    def handle_event(self) -> int:
        """Waits for an event and reads its log, which unmasks the next event of its kind."""
        event = self.admin.next_event()
        if event == ANA_CHANGED:
            self.state = self.read_state()
        else:
            assert event == NAMESPACE_CHANGED, hex(event)
            assert self.log(0x04, 4096)[:8] == struct.pack("<II", 1, 0)
        return event

    def await_event(self, wanted: int) -> None:
        while self.handle_event() != wanted:
            pass

    def await_optimized(self) -> None:
        while self.state != "optimized":
            self.await_event(ANA_CHANGED)

    def _blocks(self, opcode: int, offset: int, size: int) -> bytearray:
        first, count = offset // self.block_bytes, size // self.block_bytes
        return entry(opcode, 1, first & 0xFFFFFFFF, first >> 32, count - 1)

    def read(self, offset: int, size: int) -> bytes:
        return self.io.execute(self._blocks(0x02, offset, size), size=size)[1]

    def write(self, offset: int, data: bytes) -> None:
        self.io.execute(self._blocks(0x01, offset, len(data)), data)

    def write_zeroes(self, offset: int, size: int) -> None:
        self.io.execute(self._blocks(0x08, offset, size))

    def deallocate(self, offset: int, size: int) -> None:
        extent = struct.pack("<IIQ", 0, size // self.block_bytes, offset // self.block_bytes)
        self.io.execute(entry(0x09, 1, 0, 1 << 2), extent)

    def flush(self) -> None:
        self.io.execute(entry(0x00, 1))


def first_with_event(controllers: list[Controller]) -> Controller:
    for controller in controllers:
        if controller.admin.events:
            return controller
        controller.admin.request_event()
    by_socket = {controller.admin.socket: controller for controller in controllers}
    ready, _, _ = select.select(list(by_socket), [], [], TIMEOUT_SECONDS)
    assert ready, "no controller has sent an event"
    return by_socket[ready[0]]


def discover(portal: str, host: str = HOST) -> list[Record]:
    """The disks' entries in the discovery log, read one at a time."""
    with Controller(portal, DISCOVERY, host) as controller:
        count = struct.unpack_from("<Q", controller.log(0x70, 1024), 8)[0]
        entries = [controller.log(0x70, 1024, 1024 * (1 + index)) for index in range(count)]
    assert all(it[0] == 3 for it in entries), "the transport is TCP"
    return [
        Record(f"{text(it[512:768])}:{text(it[32:64])}", text(it[256:512]))
        for it in entries
        if it[2] == 2
    ]


def status_of(action: Callable[..., object], *arguments: object) -> int:
    """The status with which `action` fails."""
    try:
        action(*arguments)
    except Failed as failure:
        return failure.status
    raise AssertionError(f"{action.__qualname__} succeeded")
