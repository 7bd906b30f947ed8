"""Read the secrets of a cluster and make tokens, in a task with no_log."""

from __future__ import annotations

import uuid

from ..module_utils import server as files
from ..module_utils.server import Json, Server, main_of, read

DOCUMENTATION = """
module: server_secrets
short_description: Read the secrets of a cluster and make tokens, in a task with no_log
description: Read the secrets of a cluster and make tokens, in a task with no_log.
author: The Hedgerow authors
options:
  joining: {description: The hosts that need a join token., type: list, elements: str, default: []}
  rest_token_name:
    description: The name of the REST token that the controller has. Unless it is valid, make one.
    type: str
"""


def collect(server: Server) -> Json:
    found = {
        "ca.pem": files.authority(),
        "credential.pem": read(files.ADMIN_CREDENTIAL),
        "authority.pem": read(files.DATA / "tls/authority.pem"),
        "master.keys": read(files.KEY_FILE),
    }
    tokens = server.ask("token", "list")["tokens"]
    valid = [one["name"] for one in tokens if not one["expired"] and not one.get("suspended")]
    if server.params["rest_token_name"] not in valid:
        name = f"ansible-{uuid.uuid4().hex[:8]}"
        token = server.ask("token", "create", name, "--role", "admin")
        # The name is saved last, so an interrupted run makes a token again.
        found.update({"token": token["secret"] + "\n", "token-name": name + "\n"})
    joining = server.params["joining"]
    return {
        "changed": bool(joining) or "token" in found,
        "files": {name: text for name, text in found.items() if text},
        "join_tokens": {host: server.ask("cluster", "join-token")["token"] for host in joining},
    }


def main() -> None:
    options = {
        "joining": {"type": "list", "elements": "str", "default": []},
        "rest_token_name": {"no_log": False},
    }
    main_of(options, collect)


if __name__ == "__main__":
    main()
