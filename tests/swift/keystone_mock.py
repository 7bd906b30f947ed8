"""A small Keystone over HTTPS: the service user's login, and the validation of tokens."""

import json
import ssl
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

PATH = "/v3/auth/tokens"
SERVICE_LOGIN = {
    "identity": {
        "methods": ["password"],
        "password": {
            "user": {"name": "swift", "domain": {"name": "Default"}, "password": "service-secret"}
        },
    },
    "scope": {"project": {"name": "service", "domain": {"name": "Default"}}},
}


class Keystone(ThreadingHTTPServer):
    def __init__(self, port):
        super().__init__(("127.0.0.1", port), Handler)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain("keystone.crt", "keystone.key")
        self.socket = context.wrap_socket(self.socket, server_side=True)
        self.tokens = {}
        self.service_token = "service-0"
        self.validations = 0
        self.is_failing = False
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def issue(self, project, role, expires="2999-01-01T00:00:00.000000Z"):
        """A token of a new user, whose id is the token."""
        token = f"user{len(self.tokens)}"
        self.tokens[token] = {
            "user": {"id": token},
            "project": {"id": project},
            "roles": [{"name": role}],
            "expires_at": expires,
        }
        return token


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        login = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        if self.path.startswith(PATH) and login == {"auth": SERVICE_LOGIN}:
            self.answer(201, {}, self.server.service_token)
        else:
            self.answer(401, {})

    def do_GET(self):
        keystone = self.server
        keystone.validations += 1
        token = keystone.tokens.get(self.headers["X-Subject-Token"])
        if keystone.is_failing:
            self.answer(500, {})
        elif self.headers["X-Auth-Token"] != keystone.service_token:
            self.answer(401, {})
        elif token and self.path.startswith(PATH):
            self.answer(200, {"token": token})
        else:
            self.answer(404, {})

    def answer(self, status, body, token=""):
        body = json.dumps(body).encode()
        self.send_response(status)
        self.send_header("X-Subject-Token", token)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass
