"""Enough of an NFSv4.1 client to look a share up, with TLS (RFC 9289) or without."""

import os
import socket
import ssl
import struct
from pathlib import Path

from cluster import TIMEOUT_SECONDS, Refused

AUTH_NONE, AUTH_TLS = 0, 7
LOOKUP, PUTROOTFH, EXCHANGE_ID, CREATE_SESSION, SEQUENCE = 15, 24, 42, 43, 53


def words(*values):
    return struct.pack(f">{len(values)}I", *values)


def opaque(data):
    return words(len(data)) + data + bytes(-len(data) % 4)


def call(procedure, flavor=AUTH_NONE, arguments=b""):
    body = words(1, 0, 2, 100003, 4, procedure, flavor, 0, AUTH_NONE, 0) + arguments
    return words(1 << 31 | len(body)) + body


def context_of(folder):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(Path(folder, "ca-cert.pem"))
    context.set_alpn_protocols(["sunrpc"])
    if Path(folder, "client-cert.pem").exists():
        context.load_cert_chain(Path(folder, "client-cert.pem"), Path(folder, "client-key.pem"))
    return context


class Client:
    """`context` is that of TLS, or None for a connection in the clear."""

    def __init__(self, address, context=None):
        host, port = address.split(":")
        self.socket = socket.create_connection((host, int(port)), TIMEOUT_SECONDS)
        if context:
            assert self.ask(call(0, AUTH_TLS)) == words(1, 1, 0, 0) + opaque(b"STARTTLS") + words(0)
            try:
                self.socket = context.wrap_socket(self.socket, server_hostname=host)
            except ssl.SSLError as error:
                raise Refused(error) from error
            assert self.socket.selected_alpn_protocol() == "sunrpc"
        owner = bytes(8) + opaque(os.urandom(8))
        client = self.compound(words(EXCHANGE_ID) + owner + words(0, 0, 0))[8:20]
        channel = words(0, 1 << 16, 1 << 16, 4096, 8, 1, 0)
        request = words(CREATE_SESSION) + client + words(0) + channel * 2 + words(0, 0)
        self.session, self.sequence = self.compound(request)[8:24], 0

    def take(self, count):
        data = b""
        while len(data) < count:
            data += (part := self.socket.recv(count - len(data)))
            if not part:
                raise ConnectionError("the node has closed the connection")
        return data

    def ask(self, record):
        try:
            self.socket.sendall(record)
            return self.take(int.from_bytes(self.take(4)) & ~(1 << 31))
        except (ConnectionError, ssl.SSLError) as error:
            raise Refused(error) from error

    def compound(self, *operations):
        reply = self.ask(call(1, arguments=words(0, 1, len(operations)) + b"".join(operations)))
        assert reply[:24] == words(1, 1, 0, 0, 0, 0), reply
        if status := int.from_bytes(reply[24:28]):
            raise Refused(f"status {status}")
        return reply[36:]

    def look_up(self, *names):
        self.sequence += 1
        sequence = words(SEQUENCE) + self.session + words(self.sequence, 0, 0, 0)
        lookups = [words(LOOKUP) + opaque(name.encode()) for name in names]
        self.compound(sequence, words(PUTROOTFH), *lookups)


def look_up(cluster, path, folder=None):
    client = Client(cluster.nfs, folder and context_of(folder))
    with client.socket:
        client.look_up(*path.split("/"))
