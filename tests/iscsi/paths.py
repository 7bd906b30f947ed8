"""Hosts that send single SCSI commands through libiscsi, for the end-to-end tests of portals.

Usage: paths.py TARGET. Each line of input is `HOST PORTAL COMMAND NUMBER...`, and is answered with
a line `answer RESULT`. A host keeps its session at a portal until the command `leave`, and always
has the same ISID. Unit attentions are skipped.
"""

import ctypes
import struct
import sys
from ctypes import POINTER, byref, c_char_p, c_int, c_void_p

from counter import (
    BLOCK_BYTES,
    CHECK_CONDITION,
    COMMAND_TIMEOUT_S,
    GOOD,
    LIB,
    NORMAL_SESSION,
    UNANSWERED,
    UNIT_ATTENTION,
    Task,
)

NO_DATA, DATA_IN, DATA_OUT = 0, 1, 2
REPLY_BYTES = 1024
RESERVATION_CONFLICT = 0x18
WRITE_EXCLUSIVE, EXCLUSIVE_ACCESS = 1, 3
APTPL = 1
SERVICE_ACTIONS = {"register": 0, "reserve": 1, "exclude": 1, "clear": 3, "preempt": 5}
SIX_BYTE_OPCODES = {"reserve6": 0x16, "release6": 0x17}
ACCESS_STATES = {0x0: "active", 0x1: "non-optimized", 0x2: "standby", 0x3: "unavailable"}

LIB.scsi_create_task.restype = POINTER(Task)
LIB.iscsi_scsi_command_sync.restype = POINTER(Task)


class DataOut(ctypes.Structure):
    """`struct iscsi_data`."""

    _fields_ = (("size", ctypes.c_size_t), ("data", c_char_p))


class CommandError(Exception):
    """The command did not end with GOOD. The text says how it did."""


class Session:
    """One host at one portal."""

    def __init__(self, host: str, portal: str, target: str) -> None:
        self.context = c_void_p(LIB.iscsi_create_context(f"iqn.2026-11.test:{host}".encode()))
        LIB.iscsi_set_targetname(self.context, target.encode())
        LIB.iscsi_set_session_type(self.context, NORMAL_SESSION)
        LIB.iscsi_set_isid_random(self.context, 1, 1)
        LIB.iscsi_set_noautoreconnect(self.context, 1)
        LIB.iscsi_set_timeout(self.context, COMMAND_TIMEOUT_S)
        if LIB.iscsi_connect_sync(self.context, portal.encode()) or LIB.iscsi_login_sync(
            self.context
        ):
            self.close()
            raise CommandError("no session")

    def close(self) -> None:
        LIB.iscsi_destroy_context(self.context)

    def send(self, cdb: bytes, out: bytes = b"", in_bytes: int = 0) -> bytes:
        direction = DATA_OUT if out else DATA_IN if in_bytes else NO_DATA
        data = DataOut(len(out), out)
        while True:
            task = LIB.scsi_create_task(len(cdb), cdb, direction, len(out) or in_bytes)
            payload = byref(data) if out else None
            task = LIB.iscsi_scsi_command_sync(self.context, c_int(0), task, payload)
            if not task or task.contents.status >= UNANSWERED:
                raise CommandError("no session")
            done = task.contents
            status, key, code = done.status, done.sense.key, done.sense.ascq
            reply = ctypes.string_at(done.datain.data or 0, done.datain.size)
            LIB.scsi_free_scsi_task(task)
            if status == GOOD:
                return reply
            if status == RESERVATION_CONFLICT:
                raise CommandError("conflict")
            if (status, key) != (CHECK_CONDITION, UNIT_ATTENTION):
                raise CommandError(f"status {status:x} sense {key:x}/{code:04x}")

    def groups(self) -> dict[int, str]:
        """REPORT TARGET PORT GROUPS, where each group has one port."""
        reply = self.send(struct.pack(">BB4xI2x", 0xA3, 0x0A, REPLY_BYTES), in_bytes=REPLY_BYTES)
        listed = reply[4 : 4 + int.from_bytes(reply[:4])]
        found = struct.iter_unpack(">BxH8x", listed)
        return {group: ACCESS_STATES[state & 0x0F] for state, group in found}

    def perform(self, command: str, numbers: list[int]) -> str:
        if command == "read":
            return str(self.send(struct.pack(">B6xHx", 0x28, 1), in_bytes=BLOCK_BYTES)[0])
        if command == "state":
            return self.groups()[numbers[0]]
        if command == "preference":
            groups = self.groups()
            optimized = sorted(group for group, state in groups.items() if state == "active")
            others = list(groups.values()).count("non-optimized")
            return f"optimized {optimized}, {others} non-optimized"
        if command == "keys":
            reply = self.send(struct.pack(">B6xHx", 0x5E, REPLY_BYTES), in_bytes=REPLY_BYTES)
            listed = reply[8 : 8 + int.from_bytes(reply[4:8])]
            return str(sorted(key for (key,) in struct.iter_unpack(">Q", listed)))
        if command == "write":
            self.send(struct.pack(">B6xHx", 0x2A, 1), bytes(numbers) * BLOCK_BYTES)
        elif command == "activate":
            self.send(struct.pack(">BB4xI2x", 0xA4, 0x0A, 8), struct.pack(">6xH", *numbers))
        elif command in SIX_BYTE_OPCODES:
            self.send(struct.pack(">B5x", SIX_BYTE_OPCODES[command]))
        else:
            kind = EXCLUSIVE_ACCESS if command == "exclude" else WRITE_EXCLUSIVE
            cdb = struct.pack(">BBB2xIx", 0x5F, SERVICE_ACTIONS[command], kind, 24)
            self.send(cdb, struct.pack(">QQ4xB3x", *numbers, APTPL))
        return "good"


def main() -> None:
    sessions: dict[tuple[str, str], Session] = {}
    for line in sys.stdin:
        host, portal, command, *numbers = line.split()
        nexus = (host, portal)
        try:
            if command == "leave":
                sessions.pop(nexus).close()
                answer = "good"
            else:
                if nexus not in sessions:
                    sessions[nexus] = Session(host, portal, sys.argv[1])
                answer = sessions[nexus].perform(command, [int(number) for number in numbers])
        except CommandError as error:
            answer = str(error)
            if answer == "no session" and nexus in sessions:
                sessions.pop(nexus).close()
        print("answer", answer, flush=True)


if __name__ == "__main__":
    main()
