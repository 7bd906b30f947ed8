"""One of two initiators that increment a shared counter by COMPARE AND WRITE, through libiscsi.

Usage: counter.py PORTAL TARGET NUMBER, where NUMBER is 0 or 1.

The first block holds the counter and each initiator's share of it. Its share tells an initiator
whether a command without an answer took effect, and shows at once if an increment was lost.

It counts until its input ends. It answers the line `count N` with `counted` after N more
increments, `stop` with its tallies, and after that `read` with the block's three numbers.
"""

import ctypes
import select
import struct
import sys
import time
from ctypes import POINTER, c_char_p, c_int, c_size_t, c_uint32, c_uint64, c_void_p

BLOCK_BYTES = 512
NUMBERS = struct.Struct(">QQQ")
# Longer than a lease and an election on a busy machine.
COMMAND_TIMEOUT_S = 60
RETRY_PAUSE_S = 0.2
# Leaves the other initiator a chance, and the nodes time to restart.
STEP_PAUSE_S = 0.01

NORMAL_SESSION = 2
GOOD, CHECK_CONDITION, BUSY, TASK_SET_FULL = 0x00, 0x02, 0x08, 0x28
# libiscsi's own statuses, for a command without an answer, begin here.
UNANSWERED = 0x0F000000
NOT_READY, UNIT_ATTENTION, MISCOMPARE = 0x2, 0x6, 0xE


class Sense(ctypes.Structure):
    """`struct scsi_sense` of scsi-lowlevel.h."""

    _fields_ = (
        ("error_type", ctypes.c_ubyte),
        ("key", c_int),
        ("ascq", c_int),
        ("specific", c_uint32),
    )


class Data(ctypes.Structure):
    """`struct scsi_data`."""

    _fields_ = (("size", c_int), ("data", c_void_p))


class Task(ctypes.Structure):
    """The beginning of `struct scsi_task`."""

    _fields_ = (
        ("status", c_int),
        ("cdb_size", c_int),
        ("xfer_dir", c_int),
        ("expxferlen", c_int),
        ("cdb", ctypes.c_ubyte * 16),
        ("residual_status", c_int),
        ("residual", c_size_t),
        ("sense", Sense),
        ("datain", Data),
    )


LIB = ctypes.CDLL("libiscsi.so.7")
LIB.iscsi_create_context.restype = c_void_p
LIB.iscsi_read16_sync.restype = POINTER(Task)
LIB.iscsi_read16_sync.argtypes = [c_void_p, c_int, c_uint64, c_uint32, *[c_int] * 6]
LIB.iscsi_compareandwrite_sync.restype = POINTER(Task)
LIB.iscsi_compareandwrite_sync.argtypes = [c_void_p, c_int, c_uint64, c_char_p, *[c_int] * 7]
# Protection, DPO, FUA, FUA_NV and group.
NO_FLAGS = (0, 0, 0, 0, 0)


class UnknownOutcomeError(Exception):
    """The session ended before the answer."""


class MiscompareError(Exception):
    """The block was not as expected, and nothing was written."""


class NotBegunError(Exception):
    """The target asks for the command again."""


class Session:
    """Logs in again whenever needed. libiscsi itself repeats no command."""

    def __init__(self, portal: str, target: str, name: str) -> None:
        self.portal, self.target, self.name = portal.encode(), target.encode(), name.encode()
        self.context: c_void_p | None = None

    def connect(self) -> c_void_p:
        while self.context is None:
            context = c_void_p(LIB.iscsi_create_context(self.name))
            LIB.iscsi_set_targetname(context, self.target)
            LIB.iscsi_set_session_type(context, NORMAL_SESSION)
            LIB.iscsi_set_noautoreconnect(context, 1)
            LIB.iscsi_set_timeout(context, COMMAND_TIMEOUT_S)
            if LIB.iscsi_full_connect_sync(context, self.portal, 0) == 0:
                self.context = context
            else:
                LIB.iscsi_destroy_context(context)
                time.sleep(RETRY_PAUSE_S)
        return self.context

    def finish(self, task: "ctypes._Pointer[Task]") -> bytes:
        """Frees the task and returns its data. Any error that a host would see ends the program."""
        status, key, code, data = UNANSWERED, 0, 0, b""
        if task:
            done = task.contents
            status, key, code = done.status, done.sense.key, done.sense.ascq
            data = ctypes.string_at(done.datain.data or 0, done.datain.size)
            LIB.scsi_free_scsi_task(task)
        if status == GOOD:
            return data
        if status >= UNANSWERED:
            LIB.iscsi_destroy_context(self.context)
            self.context = None
            raise UnknownOutcomeError
        sense = key if status == CHECK_CONDITION else None
        if sense == MISCOMPARE:
            raise MiscompareError
        if status in (BUSY, TASK_SET_FULL) or sense in (NOT_READY, UNIT_ATTENTION):
            time.sleep(RETRY_PAUSE_S)
            raise NotBegunError
        sys.exit(f"status {status:#x}, sense key {key:#x}, code {code:#06x}")

    def read(self) -> list[int]:
        while True:
            task = LIB.iscsi_read16_sync(self.connect(), 0, 0, BLOCK_BYTES, BLOCK_BYTES, *NO_FLAGS)
            try:
                return list(NUMBERS.unpack_from(self.finish(task)))
            except (UnknownOutcomeError, NotBegunError):
                continue

    def compare_and_write(self, old: list[int], new: list[int]) -> None:
        data = b"".join(NUMBERS.pack(*one).ljust(BLOCK_BYTES, b"\0") for one in (old, new))
        arguments = (self.connect(), 0, 0, data, len(data), BLOCK_BYTES, *NO_FLAGS)
        self.finish(LIB.iscsi_compareandwrite_sync(*arguments))


class Counter:
    """What one initiator has done to the counter."""

    def __init__(self, session: Session, number: int) -> None:
        self.session, self.share = session, 1 + number
        self.increments = self.miscompares = self.unanswered = self.highest = 0

    def increment(self) -> None:
        """Adds exactly one. A delayed attempt can no longer match after that."""
        is_in_doubt = False
        while True:
            old = self.session.read()
            if old[0] < self.highest or old[0] != old[1] + old[2]:
                sys.exit(f"the block holds {old}, and the counter was {self.highest} before")
            self.highest = old[0]
            if is_in_doubt and old[self.share] == self.increments + 1:
                break
            if old[self.share] != self.increments:
                sys.exit(f"the block holds {old} after {self.increments} increments of mine")
            new = list(old)
            new[0] += 1
            new[self.share] += 1
            try:
                self.session.compare_and_write(old, new)
            except MiscompareError:
                self.miscompares += 1
            except UnknownOutcomeError:
                self.unanswered += 1
                is_in_doubt = True
            except NotBegunError:
                pass
            else:
                self.highest = new[0]
                break
        self.increments += 1


def main() -> None:
    portal, target, number = sys.argv[1:]
    session = Session(portal, target, f"iqn.2026-11.org.example:counter-{number}")
    counter = Counter(session, int(number))
    goal = None
    while True:
        if select.select([sys.stdin], [], [], STEP_PAUSE_S)[0]:
            words = sys.stdin.readline().split()
            if words[:1] != ["count"]:
                break
            goal = counter.increments + int(words[1])
        counter.increment()
        if counter.increments == goal:
            print("counted", flush=True)
    print("tallies", counter.increments, counter.miscompares, counter.unanswered, flush=True)
    if sys.stdin.readline():
        print("block", *session.read(), flush=True)


if __name__ == "__main__":
    main()
