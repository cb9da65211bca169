"""Serves ghcr.io, npm, PyPI and GitHub's release API inside the lab. All except npm have their real names.

The lab's container registry and Verdaccio store the images and the npm packages. This file adds their authentication,
imitates the few requests to PyPI and GitHub, and injects failures.
"""

import base64
import email
import hashlib
import http.client
import json
import os
import re
import ssl
import subprocess
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qs, urlsplit

from actions import TOKEN

LAB = Path(os.environ.get("LAB", ""))
STATE = Path("/var/tmp")
ADDRESS = "10.77.0.2"
NPM_HOST = "npm.example.com"
HOSTS = ["ghcr.io", NPM_HOST, "pypi.org", "upload.pypi.org", "api.github.com", "uploads.github.com"]
VERDACCIO_PORT = 4873
# The token of a person who may publish the npm package.
NPM_TOKEN = "npm-token"


def issue_certificate(stem, names):
    """Writes STEM.crt and STEM.key, signed by the CA that everything in the lab trusts."""
    subprocess.run(["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=rehearsal",
                    "-CA", LAB / "lab.crt", "-CAkey", LAB / "lab.key", "-out", f"{stem}.crt", "-keyout", f"{stem}.key",
                    "-addext", "basicConstraints=CA:FALSE", "-addext", "subjectAltName=" + ",".join(f"DNS:{name}" for name in names)],
                   check=True, capture_output=True)


def start_verdaccio():
    config = STATE / "verdaccio.yaml"
    config.write_text(json.dumps({"storage": str(STATE / "npm"), "packages": {"**": {"access": "$all", "publish": "$all"}}, "web": {"enable": False}}))
    with open(LAB / "log/verdaccio.log", "w") as log:
        process = subprocess.Popen(["verdaccio", "--config", config, "--listen", f"127.0.0.1:{VERDACCIO_PORT}"], stdout=log, stderr=log)
    while subprocess.run(["curl", "--silent", f"127.0.0.1:{VERDACCIO_PORT}/-/ping"], capture_output=True).returncode != 0:
        assert process.poll() is None, (LAB / "log/verdaccio.log").read_text()
        time.sleep(0.5)


class Registries(ThreadingHTTPServer):
    def __init__(self):
        subprocess.run(["sudo", "sh", "-ec", f"""ip address add {ADDRESS}/24 dev lab
            sysctl -qw net.ipv4.ip_unprivileged_port_start=443
            echo {ADDRESS} {" ".join(HOSTS)} >>/etc/hosts"""], check=True)
        ca = str(LAB / "lab.crt")
        os.environ.update(NODE_EXTRA_CA_CERTS=ca, REQUESTS_CA_BUNDLE=ca, PIP_CERT=ca)
        os.environ.update(npm_config_registry=f"https://{NPM_HOST}/", npm_config_fetch_retries="0", npm_config_update_notifier="false")
        start_verdaccio()

        super().__init__((ADDRESS, 443), Handler)
        issue_certificate(STATE / "registries", HOSTS)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(STATE / "registries.crt", STATE / "registries.key")
        self.socket = context.wrap_socket(self.socket, server_side=True)

        self.job = {}  # the running job, whose permissions and environment apply to TOKEN
        self.has_npm_publisher = False
        # Requests whose "METHOD HOST/PATH" matches the pattern get the status. Status 0 drops the connection.
        self.fault: tuple[str, int] | None = None
        self.writes = []  # the requests that changed something
        self.wheels = {}  # contents by file name
        self.releases = []  # GitHub releases; the ID is the index
        self.latest_releases = {}  # tags by repository
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def handle_error(self, request, client_address):
        # When one upload fails, gh abandons the others.
        if not isinstance(sys.exception(), (ssl.SSLEOFError, ConnectionError)):
            super().handle_error(request, client_address)


class Handler(BaseHTTPRequestHandler):
    server: Registries

    def log_message(self, *_):
        pass

    def serve(self):
        self.body = self.read_body()
        self.url = urlsplit(self.path)
        self.is_write = self.command not in ("GET", "HEAD") and not re.search("graphql|oidc|^/token", self.path)
        host = self.headers["Host"]
        self.summary = f"{self.command} {host}{self.path}"
        if self.server.fault and re.search(self.server.fault[0], self.summary):
            if status := self.server.fault[1]:
                self.reply(status, {"message": "injected failure"})
        elif host == "ghcr.io":
            self.ghcr()
        elif host == NPM_HOST:
            self.npm()
        elif host.endswith("pypi.org"):
            self.pypi()
        else:
            self.github()

    do_GET = do_HEAD = do_POST = do_PUT = do_PATCH = do_DELETE = serve

    def read_body(self):
        if self.headers["Transfer-Encoding"] != "chunked":
            return self.rfile.read(int(self.headers["Content-Length"] or 0))
        chunks = []
        while True:
            size = int(self.rfile.readline(), 16)
            chunks.append(self.rfile.read(size))
            self.rfile.readline()
            if size == 0:
                return b"".join(chunks)

    def reply(self, status, body=b"", headers=None):
        if self.is_write and status < 300:
            self.server.writes.append(self.summary)
        if not isinstance(body, bytes):
            body = json.dumps(body).encode()
        self.send_response(status)
        for name, value in (headers or {"Content-Type": "application/json", "Content-Length": len(body)}).items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def forward(self, connection):
        hidden = ("authorization", "transfer-encoding", "connection")
        headers = {name: ", ".join(self.headers.get_all(name)) for name in self.headers if name.lower() not in hidden}
        connection.request(self.command, self.path, self.body or None, headers | {"X-Forwarded-Proto": "https"})
        response = connection.getresponse()
        self.reply(response.status, response.read(), {name: value for name, value in response.getheaders() if name.lower() not in hidden})
        connection.close()

    def token(self):
        """Returns the request's bearer token or password."""
        scheme, _, value = self.headers.get("Authorization", "").partition(" ")
        return base64.b64decode(value).decode().partition(":")[2] if scheme == "Basic" else value

    def may_write(self, permission):
        return self.token() == TOKEN and self.server.job["permissions"].get(permission) == "write"

    def ghcr(self):
        if self.url.path == "/token":
            self.reply(200, {"token": self.token() or "anonymous"})
        elif not self.token():
            self.reply(401, b"", {"WWW-Authenticate": 'Bearer realm="https://ghcr.io/token",service="ghcr.io"'})
        elif self.is_write and not self.may_write("packages"):
            self.reply(403)
        else:
            self.forward(http.client.HTTPSConnection("images.example.com"))

    def npm(self):
        if "/oidc/token/exchange/" in self.path:
            is_trusted = self.server.has_npm_publisher and self.token() == "id-token-for-npm"
            self.reply(*((201, {"token": NPM_TOKEN}) if is_trusted else (404, {})))
        elif self.is_write and self.token() != NPM_TOKEN:
            self.reply(404, {})
        else:
            self.forward(http.client.HTTPConnection("127.0.0.1", VERDACCIO_PORT))

    def pypi(self):
        wheels = self.server.wheels
        if self.is_write:
            form = email.message_from_bytes(f"Content-Type: {self.headers['Content-Type']}\r\n\r\n".encode() + self.body)
            wheel = next(part for part in form.walk() if part.get_filename())
            if not self.may_write("id-token") or self.server.job.get("environment") != "pypi":
                return self.reply(403)
            if wheel.get_filename() in wheels:
                return self.reply(400)
            wheels[wheel.get_filename()] = wheel.get_payload(decode=True)
            self.reply(200)
        elif self.path == "/simple/pemba-client/" and wheels:
            files = [{"filename": name, "url": f"/{name}", "hashes": {"sha256": hashlib.sha256(data).hexdigest()}} for name, data in wheels.items()]
            index = {"meta": {"api-version": "1.0"}, "name": "pemba-client", "files": files}
            self.reply(200, index, {"Content-Type": "application/vnd.pypi.simple.v1+json"})
        elif self.path[1:] in wheels:
            self.reply(200, wheels[self.path[1:]], {"Content-Type": "application/octet-stream"})
        else:
            self.reply(404)

    def github(self):
        if self.token() != TOKEN or (self.is_write and not self.may_write("contents")):
            return self.reply(403, {})
        if self.url.path == "/id-token":
            return self.reply(200, {"value": f"id-token-for-{self.server.job.get('environment')}"})
        if self.url.path == "/graphql":
            return self.reply(200, {"data": {"repository": self.github_query(json.loads(self.body))}})

        repository, path = re.fullmatch(r"/repos/([^/]+/[^/]+)/releases(.*)", self.url.path).groups()
        releases = self.server.releases
        own = [release for release in releases if release["repository"] == repository]
        match self.command, *path.split("/")[1:]:
            case ["GET"]:
                self.reply(200, own)
            case ["GET", "tags", tag]:
                published = [release for release in own if release["tag_name"] == tag and not release["draft"]]
                self.reply(*((200, published[0]) if published else (404, {})))
            case ["GET", number]:
                self.reply(200, releases[int(number)])
            case ["POST"]:
                url = f"github.com/repos/{repository}/releases/{len(releases)}"
                links = {"url": f"https://api.{url}", "upload_url": f"https://uploads.{url}/assets{{?name,label}}"}
                releases.append(json.loads(self.body) | links | {"id": len(releases), "repository": repository, "assets": []})
                self.reply(201, releases[-1])
            case ["PATCH", number]:
                release, changes = releases[int(number)], json.loads(self.body)
                release.update(changes)
                if changes.get("make_latest", "true") == "true" and not release["prerelease"]:
                    self.server.latest_releases[repository] = release["tag_name"]
                self.reply(200, release)
            case ["POST", number, "assets"]:
                release, name = releases[int(number)], parse_qs(self.url.query)["name"][0]
                if any(asset["name"] == name for asset in release["assets"]):
                    return self.reply(422, {})
                asset = {"name": name, "state": "uploaded", "digest": "sha256:" + hashlib.sha256(self.body).hexdigest(), "url": f"{release['url']}/{name}"}
                release["assets"].append(asset)
                self.reply(201, asset)
            case ["DELETE", number, name]:
                assets = releases[int(number)]["assets"]
                assets.remove(next(asset for asset in assets if asset["name"] == name))
                self.reply(204)
            case _:
                self.reply(501, {})

    def github_query(self, request):
        """Answers gh's two GraphQL queries: whether a tag exists, and which draft belongs to it."""
        if "ref(" in request["query"]:
            return {"ref": {"id": "tag"}}
        variables = request["variables"]
        for release in self.server.releases:
            if (release["repository"], release["tag_name"]) == (f"{variables['owner']}/{variables['name']}", variables["tagName"]):
                return {"release": {"databaseId": release["id"], "isDraft": release["draft"]}}
        return {"release": None}
