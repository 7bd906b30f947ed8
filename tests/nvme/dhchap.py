"""The host's side of DH-HMAC-CHAP, for tests. It shares no code with the gateway."""

import base64
import hashlib
import hmac
import os
import struct
import zlib
from collections.abc import Callable
from dataclasses import dataclass
from fractions import Fraction

HASHES = {1: "sha256", 2: "sha384", 3: "sha512"}
# For each group of RFC 7919, its bits and the offset that makes its prime safe.
GROUPS = {1: (2048, 560316), 2: (3072, 2625351), 3: (4096, 5736041)}
TRANSACTION = struct.pack("<H", 7)


class Rejected(Exception):
    """One side does not accept the other's secret."""


def new_secret(transform: int = 0) -> str:
    """As `nvme gen-dhchap-key` prints it."""
    key = os.urandom(hashlib.new(HASHES[transform or 1]).digest_size)
    text = base64.b64encode(key + struct.pack("<I", zlib.crc32(key))).decode()
    return f"DHHC-1:{transform:02}:{text}:"


def prime(group: int) -> int:
    bits, offset = GROUPS[group]
    euler, term = Fraction(0), Fraction(1)
    for index in range(1, 600):
        euler, term = euler + term, term / index
    return (1 << bits) - (1 << bits - 64) + (int(euler * (1 << bits - 130)) + offset << 64) - 1


def key_of(secret: str, nqn: str) -> bytes:
    _, transform, text, _ = secret.split(":")
    key = base64.b64decode(text)[:-4]
    if not int(transform):
        return key
    return hmac.digest(key, f"{nqn}NVMe-over-Fabrics".encode(), HASHES[int(transform)])


@dataclass(frozen=True)
class Login:
    """A host's secrets, and the one hash and the one group that it offers."""

    secret: str
    controller_secret: str | None = None
    hash: int = 1
    group: int = 1

    def run(
        self, host: str, subsystem: str, send: Callable[[bytes], object], get: Callable[[], bytes]
    ) -> None:
        name = HASHES[self.hash]
        offer = struct.pack("<BxBBB29xB29x", 1, 1, 1, self.hash, self.group)
        send(bytes(4) + TRANSACTION + b"\0\1" + offer)
        challenge = get()
        assert challenge[:6] + challenge[8:10] == b"\1\1\0\0\7\0" + bytes([self.hash, self.group])
        length, (public_bytes,) = challenge[6], struct.unpack_from("<H", challenge, 10)
        public = shared = b""
        if self.group:
            modulus, exponent = prime(self.group), int.from_bytes(os.urandom(40))
            theirs = int.from_bytes(challenge[16 + length :][:public_bytes])
            public, shared = (pow(it, exponent, modulus).to_bytes(public_bytes) for it in (2, theirs))

        def respond(secret: str, value: bytes, number: bytes, role: str, own: str, other: str) -> bytes:
            if shared:
                value = hmac.digest(hashlib.new(name, shared).digest(), value, name)
            text = value + number + TRANSACTION + f"\0{role}{own}\0{other}".encode()
            return hmac.digest(key_of(secret, own), text, name)

        value, number = challenge[16 : 16 + length], challenge[12:16]
        response = respond(self.secret, value, number, "HostHost", host, subsystem)
        value, number = os.urandom(length), b"\1\0\0\0"
        fields = struct.pack("<Bx?xH", length, bool(self.controller_secret), public_bytes)
        send(b"\1\2\0\0" + TRANSACTION + fields + number + response + value + public)
        success = get()
        if success[:2] != b"\1\3":
            raise Rejected(f"the controller answers {success[:8].hex()}")
        if self.controller_secret:
            expected = respond(self.controller_secret, value, number, "Controller", subsystem, host)
            if success[16 : 16 + length] != expected:
                raise Rejected("the controller's response is wrong")
            send(b"\1\4\0\0" + TRANSACTION + bytes(10))
