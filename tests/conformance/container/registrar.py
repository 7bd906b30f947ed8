"""Stands in for csi-node-driver-registrar: registrar.py SOCKET DRIVER ENDPOINT.

It serves just enough of gRPC to give every call the kubelet's `PluginInfo` message. That also does
for `NotifyRegistrationStatus`, whose empty response ignores unknown fields.
"""

import socketserver
import sys

PREFACE_BYTES = 24
# Frame types and flags (RFC 9113 6).
DATA, HEADERS, SETTINGS, PING = 0, 1, 4, 6
END_STREAM, ACK, END_HEADERS = 1, 1, 4


def counted(text: str) -> bytes:
    """A string of less than 127 bytes, whose length is one byte in both HPACK and protobuf."""
    assert len(text) < 127
    return bytes([len(text)]) + text.encode()


def header(name: str, value: str) -> bytes:
    return b"\0" + counted(name) + counted(value)


class Registration(socketserver.StreamRequestHandler):
    def handle(self) -> None:
        self.rfile.read(PREFACE_BYTES)
        self.send(SETTINGS, 0, 0, b"")
        while len(head := self.rfile.read(9)) == 9:
            payload = self.rfile.read(int.from_bytes(head[:3]))
            kind, flags, stream = head[3], head[4], int.from_bytes(head[5:])
            if kind in (SETTINGS, PING) and not flags & ACK:
                self.send(kind, ACK, 0, payload if kind == PING else b"")
            elif kind == DATA and flags & END_STREAM:
                self.answer(stream)

    def answer(self, stream: int) -> None:
        fields = enumerate(["CSIPlugin", *sys.argv[2:], "1.0.0"], start=1)
        info = b"".join(bytes([number << 3 | 2]) + counted(text) for number, text in fields)
        head = header(":status", "200") + header("content-type", "application/grpc")
        self.send(HEADERS, END_HEADERS, stream, head)
        self.send(DATA, 0, stream, len(info).to_bytes(5) + info)
        self.send(HEADERS, END_HEADERS | END_STREAM, stream, header("grpc-status", "0"))

    def send(self, kind: int, flags: int, stream: int, payload: bytes) -> None:
        head = len(payload).to_bytes(3) + bytes([kind, flags]) + stream.to_bytes(4)
        self.wfile.write(head + payload)


if __name__ == "__main__":
    socketserver.ThreadingUnixStreamServer(sys.argv[1], Registration).serve_forever()
