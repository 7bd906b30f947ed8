"""The command `hedgerow-vsphere`. Secrets come from the environment, never from arguments."""

import argparse
import contextlib
import getpass
import http.client
import os
import ssl
import sys
from collections.abc import Iterator
from typing import Any
from urllib.parse import urlsplit

from pyVim.connect import Disconnect, SmartConnect
from pyVmomi import vmodl

from hedgerow_vsphere import VERSION, Failure, datastore, plugin
from hedgerow_vsphere.node import Node

# Rescanning and formatting take minutes on a host with many devices.
VCENTER_TIMEOUT_SECONDS = 600


def _parser() -> argparse.ArgumentParser:
    vcenter = argparse.ArgumentParser(add_help=False)
    vcenter.add_argument("--vcenter", required=True, metavar="HOST[:PORT]")
    vcenter.add_argument("--user", required=True, help="its password is $VSPHERE_PASSWORD")
    vcenter.add_argument("--vcenter-ca", metavar="FILE", help="default: the system's CAs")
    cluster = argparse.ArgumentParser(add_help=False, parents=[vcenter])
    cluster.add_argument("--api", required=True, metavar="URL", help="https://node-1:7480")
    cluster.add_argument("--ca", metavar="FILE", help="the cluster's ca.pem")

    parser = argparse.ArgumentParser(prog="hedgerow-vsphere")
    parser.add_argument("--version", action="version", version=VERSION)
    commands = parser.add_subparsers(dest="command", required=True)
    commands.add_parser("register", parents=[cluster], help="add or update the plug-in")
    commands.add_parser("unregister", parents=[vcenter], help="remove the plug-in")
    add = commands.add_parser(
        "add-datastore",
        parents=[cluster],
        help="mount a disk or share on hosts",
        epilog="It needs $HEDGEROW_TOKEN, and $HEDGEROW_CHAP_SECRET for a disk with CHAP.",
    )
    add.add_argument("disk", help="the name of a disk or share")
    add.add_argument("--host", required=True, action="append", help="a host or cluster; repeatable")
    add.add_argument("--name", help="the datastore's name; default: the disk's")
    add.add_argument("--server", metavar="ADDRESS", help="the gateway to use, if there are several")
    return parser


def _secret(variable: str) -> str | None:
    """Without the byte order mark and the carriage return that `$(cat FILE)` keeps."""
    value = os.environ.get(variable)
    return value and value.removeprefix("\ufeff").removesuffix("\r")


def _tls(ca_file: str | None) -> ssl.SSLContext:
    try:
        return ssl.create_default_context(cafile=ca_file)
    except OSError as error:
        raise Failure(f"{ca_file}: {error}") from error


@contextlib.contextmanager
def _session(arguments: argparse.Namespace) -> Iterator[Any]:
    """vCenter's service content. Its faults become failures."""
    password = _secret("VSPHERE_PASSWORD")
    if password is None and not sys.stdin.isatty():
        raise Failure("set VSPHERE_PASSWORD")
    password = password or getpass.getpass(f"Password of {arguments.user}: ")
    try:
        address = urlsplit("//" + arguments.vcenter.removeprefix("https://"))
        instance = SmartConnect(
            host=address.hostname,
            port=address.port or 443,
            user=arguments.user,
            pwd=password,
            sslContext=_tls(arguments.vcenter_ca),
            httpConnectionTimeout=VCENTER_TIMEOUT_SECONDS,
        )
        try:
            yield instance.RetrieveContent()
        finally:
            Disconnect(instance)
    except vmodl.MethodFault as fault:
        raise Failure(f"vCenter: {fault.msg} ({type(fault).__name__})") from fault
    except (OSError, ValueError, http.client.HTTPException) as error:
        raise Failure(f"vCenter at {arguments.vcenter}: {error}") from error


def _run(arguments: argparse.Namespace) -> None:
    with _session(arguments) as content:
        if arguments.command == "unregister":
            plugin.unregister(content)
            return
        node = Node(arguments.api, _tls(arguments.ca))
        if arguments.command == "register":
            plugin.register(content, node)
            return
        token = (_secret("HEDGEROW_TOKEN") or "").strip()
        if not (token and token.isascii() and token.isprintable()):
            raise Failure("set HEDGEROW_TOKEN to a token")
        request = datastore.Request(
            disk=arguments.disk,
            name=arguments.name or arguments.disk,
            hosts=arguments.host,
            server=arguments.server,
            chap_secret=_secret("HEDGEROW_CHAP_SECRET"),
        )
        datastore.add(content, node, token, request)


def main() -> None:
    try:
        _run(_parser().parse_args())
    except Failure as failure:
        sys.exit(f"hedgerow-vsphere: {failure}")
