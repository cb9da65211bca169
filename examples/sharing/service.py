#!/usr/bin/env python3
"""A service that shares documents. It calls pemba's JSON API with the standard library.

Usage: service.py [HOST:PORT]. docs/getting-started/tutorial-python.md explains it,
and policy.yaml has its schema.
"""
import json
import os
import re
import ssl
import sys
import threading
import urllib.error
import urllib.request
from http import HTTPStatus
from http.client import HTTPException
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import unquote, urlsplit

AUTHORITY, KEY = os.environ.get("PEMBA_TLS_CA"), os.environ.get("PEMBA_KEY")
TLS = ssl.create_default_context(cafile=AUTHORITY) if AUTHORITY else None
URL = f"{'https' if TLS else 'http'}://{os.environ.get('PEMBA_ADDR', '127.0.0.1:50051')}"
ID = re.compile(r"[A-Za-z0-9_-]{1,100}")  # of this service's users and documents


class PembaError(Exception):
    """There is no answer. It never means "denied"."""


def call(method, request):
    """Returns the response of a method of pemba.v1."""
    headers = {"Content-Type": "application/json"}
    if KEY:
        headers["Authorization"] = f"Bearer {KEY}"
    request = urllib.request.Request(f"{URL}/pemba.v1.{method}", json.dumps(request).encode(), headers)
    try:
        with urllib.request.urlopen(request, timeout=5, context=TLS) as response:
            return json.load(response)
    except urllib.error.HTTPError as error:
        raise PembaError(f"{method}: {error.read().decode()}") from error
    except (OSError, HTTPException, ValueError) as error:
        raise PembaError(f"{method}: {error}") from error


# Every question is answered from data that contains the last write. A service with several instances
# keeps the token in its database, or always asks for the latest data.
LATEST = {"latest": {}}
consistency = LATEST
writing = threading.Lock()  # so that an older token does not replace a newer one


def set_reader(document, user, is_reader):
    global consistency
    update = {
        "operation": "OPERATION_TOUCH" if is_reader else "OPERATION_DELETE",
        "tuple": {"object": {"type": "document", "id": document}, "relation": "reader", "subject": {"type": "user", "id": user}},
    }
    with writing:
        consistency = LATEST  # a write that fails may still take effect
        consistency = {"atLeast": call("TupleService/Write", {"updates": [update]})["token"]}


def question(user, permission, address):
    return {
        "subject": {"type": "user", "id": user},
        "permission": permission,
        "contextJson": json.dumps({"address": address}),
        "consistency": consistency,
    }


def is_allowed(user, permission, document, address):
    request = {"object": {"type": "document", "id": document}, **question(user, permission, address)}
    return call("PermissionService/Check", request)["decision"] == "DECISION_ALLOWED"


def visible_documents(user, address):
    request = {"type": "document", "limit": 1000, **question(user, "view", address)}
    while True:
        page = call("PermissionService/ListObjects", request)
        for row in page["objects"]:
            if row.get("error"):
                raise PembaError(f"document {row['id']}: {row['error']['message']}")
            if row["decision"] == "DECISION_ALLOWED":  # a list also has conditional rows
                yield row["id"]
        if not page["cursor"]:
            return
        request["cursor"] = page["cursor"]


def route(method, path, user, address):
    """Returns the status and the body of a response."""
    if not ID.fullmatch(user):
        return HTTPStatus.UNAUTHORIZED, None
    if not all(ID.fullmatch(part) for part in path):
        return HTTPStatus.BAD_REQUEST, None
    match method, path:
        case "GET", ["documents"]:
            return HTTPStatus.OK, sorted(visible_documents(user, address))
        case "GET", ["documents", document]:
            if not is_allowed(user, "view", document, address):
                return HTTPStatus.FORBIDDEN, None
            return HTTPStatus.OK, {"id": document}
        case (("PUT" | "DELETE"), ["documents", document, "readers", reader]):
            if not is_allowed(user, "share", document, address):
                return HTTPStatus.FORBIDDEN, None
            set_reader(document, reader, method == "PUT")
            return HTTPStatus.OK, {}
    return HTTPStatus.NOT_FOUND, None


class Handler(BaseHTTPRequestHandler):
    def respond(self):
        path = [unquote(part) for part in urlsplit(self.path).path.split("/")[1:]]
        user = self.headers.get("X-User", "")  # only a login proxy may set this header
        try:
            status, body = route(self.command, path, user, self.client_address[0])
        except PembaError as error:
            print(error, file=sys.stderr)
            status, body = HTTPStatus.SERVICE_UNAVAILABLE, None
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps({"error": status.phrase} if body is None else body).encode() + b"\n")

    do_GET = do_PUT = do_DELETE = respond

    def log_request(self, *_):
        """Keeps the terminal free of a line for each request."""


if __name__ == "__main__":
    host, port = (sys.argv[1] if len(sys.argv) > 1 else "127.0.0.1:8080").split(":")
    server = ThreadingHTTPServer((host, int(port)), Handler)
    print(f"http://{host}:{server.server_port}", flush=True)
    server.serve_forever()
