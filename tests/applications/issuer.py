"""An OpenID Connect issuer on loopback that publishes as little as a Kubernetes cluster does."""

import base64
import json
import subprocess
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

KEYS_PATH = "/openid/v1/jwks"


def encoded(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def openssl(line: str, data: bytes = b"") -> bytes:
    command = ["openssl", *line.split()]
    return subprocess.run(command, input=data, capture_output=True, check=True).stdout


class Issuer(ThreadingHTTPServer):
    def __init__(self, port: int) -> None:
        super().__init__(("127.0.0.1", port), Handler)
        self.url, self.rotations = f"http://127.0.0.1:{port}", 0
        self.rotate()
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def rotate(self) -> None:
        """Replaces its signing key, and withdraws the old one."""
        self.rotations += 1
        openssl("genrsa -out issuer.key 2048")
        modulus = openssl("rsa -in issuer.key -noout -modulus").decode().split("=")[1]
        self.key = {"use": "sig", "kty": "RSA", "kid": f"key-{self.rotations}", "alg": "RS256"}
        self.key |= {"n": encoded(bytes.fromhex(modulus)), "e": "AQAB"}

    def token(self, subject: str) -> str:
        now = int(time.time())
        claims = {"aud": ["hedgerow"], "iss": self.url, "sub": subject, "kubernetes.io": {}}
        claims |= {"iat": now, "nbf": now, "exp": now + 3600}
        header = {"alg": "RS256", "kid": self.key["kid"]}
        text = ".".join(encoded(json.dumps(part).encode()) for part in [header, claims])
        return f"{text}.{encoded(openssl('dgst -sha256 -sign issuer.key', text.encode()))}"

    def documents(self) -> dict[str, Any]:
        discovery = {
            "issuer": self.url,
            "jwks_uri": self.url + KEYS_PATH,
            "response_types_supported": ["id_token"],
            "subject_types_supported": ["public"],
            "id_token_signing_alg_values_supported": ["RS256"],
        }
        return {"/.well-known/openid-configuration": discovery, KEYS_PATH: {"keys": [self.key]}}


class Handler(BaseHTTPRequestHandler):
    server: Issuer

    def do_GET(self) -> None:
        body = json.dumps(self.server.documents()[self.path]).encode()
        self.send_response(200)
        is_keys = self.path == KEYS_PATH
        self.send_header("Content-Type", f"application/{'jwk-set+' if is_keys else ''}json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)
