"""Gives each test its own tenant on a real pemba node. It works with any test framework, and pemba.pytest_plugin wraps it in fixtures."""

import hashlib
import os
import re
import shutil
import subprocess
import tempfile
import threading
import uuid
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from ._blocking import Client
from ._client import AsyncClient
from ._errors import PembaError
from ._transport import _is_loopback

__all__ = ["Node", "SetupError", "Tenant"]

# The timeout for starting a node and for each call, in seconds. It is long because tests often run on busy machines.
_TIMEOUT = 30


class SetupError(Exception):
    """A node or a tenant could not be prepared. The message includes pemba's own output, if there is any."""


@dataclass(frozen=True)
class Tenant:
    """An isolated tenant for one test. The key selects the tenant, so a client needs only the URL and the key."""

    url: str
    key: str

    def client(self, **options: Any) -> Client:
        """Returns a new client that reads its own writes. It accepts the same options as Client."""
        return Client([self.url], **self._options() | options)

    def async_client(self, **options: Any) -> AsyncClient:
        """Returns a new asyncio client that reads its own writes and works in any event loop. It accepts the same options as AsyncClient."""
        return AsyncClient([self.url], **self._options() | options)

    @property
    def env(self) -> dict[str, str]:
        """A copy of os.environ in which PEMBA_ADDR and PEMBA_KEY select this tenant. Of the inherited PEMBA_* variables, only PEMBA_TEST_* remain."""
        url = urlsplit(self.url)
        security, port = ("PEMBA_TLS", 443) if url.scheme == "https" else ("PEMBA_INSECURE", 80)
        return _clean_env() | {"PEMBA_ADDR": url.netloc if url.port else f"{url.netloc}:{port}", "PEMBA_KEY": self.key, security: "true"}

    def _options(self) -> dict[str, Any]:
        # The key is not a secret. Still, set insecure only for a remote node, because it would also send loopback requests through
        # HTTP_PROXY.
        is_remote = not _is_loopback(urlsplit(self.url).hostname or "")
        return {"key": self.key, "insecure": is_remote, "timeout": _TIMEOUT, "read_your_writes": True}


class Node:
    """Starts "pemba serve --testing" on a free port, or uses a running node. It is a context manager, and threads may share it.

    A started node stops and deletes its data when this process exits, even after SIGKILL. Variables such as PEMBA_ADDR have no effect.

    Args:
        file: The validation file or schema that each tenant starts with. It is optional only if the node at url was started with --load.
        url: A node that runs with --testing, such as "http://127.0.0.1:50051". The default is $PEMBA_TEST_URL. If that node was started
            without --load, the binary imports file into each tenant.
        binary: The pemba binary. The default is $PEMBA_TEST_BINARY, or else "pemba" in the PATH.

    Raises:
        SetupError: The binary is missing, the file is invalid, or the node at url is unreachable, is not a test node or has loaded another file.
    """

    def __init__(self, file: str | os.PathLike[str] | None = None, *, url: str | None = None, binary: str | os.PathLike[str] | None = None) -> None:
        self._binary = os.fspath(binary or os.environ.get("PEMBA_TEST_BINARY") or "pemba")
        # The command that loads the file into a new tenant. It is empty if the node loads the file itself.
        self._import_command: list[str] = []
        self._cleanup = ExitStack()
        self._is_closed = False

        path = Path(file).absolute() if file else None
        if url := url or os.environ.get("PEMBA_TEST_URL"):
            self.url = url if "://" in url else f"http://{url}"
            self._attach(path)
        elif path:
            self.url = self._start(path)
        else:
            raise SetupError("pass a validation file, or the URL of a running node; with pytest, set pemba_file in its configuration file")

    def tenant(self) -> Tenant:
        """Returns a new tenant with the file's schema and tuples. It exists until the node stops. A failure raises SetupError."""
        if self._is_closed:
            raise SetupError("the test node is closed")
        tenant, _ = self._create_tenant()
        if self._import_command:
            result = subprocess.run(self._import_command, env=tenant.env, stdin=subprocess.DEVNULL, capture_output=True, encoding="utf-8", errors="replace")
            if result.returncode != 0:
                raise SetupError(f"pemba import failed:\n{result.stdout}{result.stderr}")
        return tenant

    def close(self) -> None:
        """Stops the node if this object started it, and waits until it has exited. Later calls do nothing."""
        self._is_closed = True
        self._cleanup.close()

    def __enter__(self) -> "Node":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _start(self, file: Path) -> str:
        """Starts a node, and returns its URL when it is ready."""
        command = [self._find_binary(), "serve", "--testing", "--exit-on-eof", f"--load={file}", "--listen=127.0.0.1:0", "--admin-addr=off"]
        command += ["--shutdown-timeout=0", "--log-level=error"]

        with tempfile.TemporaryFile() as log, ExitStack() as cleanup:
            try:
                # Start the node in its own session, so that a signal to our process group does not kill it before it has deleted its data.
                process = subprocess.Popen(command, env=_clean_env(), stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, start_new_session=True)
            except OSError as error:
                raise SetupError(f"cannot run {command[0]}: {error}") from None
            cleanup.enter_context(process)
            # Closing the pipe is not enough if a forked child has inherited it.
            cleanup.callback(process.terminate)

            assert process.stdout
            watchdog = threading.Timer(_TIMEOUT, process.kill)
            watchdog.start()
            try:
                for line in process.stdout:
                    if ready := re.match(rb"pemba serves gRPC on (\S+),", line):
                        self._cleanup = cleanup.pop_all()
                        return f"http://{ready[1].decode()}"
                status = process.wait()
            finally:
                watchdog.cancel()
                watchdog.join()

            log.seek(0)
            output = log.read().decode(errors="replace") or f"it exited silently, or was not ready within {_TIMEOUT} seconds"
        raise SetupError(f"{command[0]} did not start (exit status {status}):\n{output}")

    def _attach(self, file: Path | None) -> None:
        """Verifies an already running node, and decides how the file is loaded into its tenants."""
        try:
            wanted = hashlib.sha256(file.read_bytes()).hexdigest() if file else ""
        except OSError as error:
            raise SetupError(f"cannot read the validation file: {error}") from None
        _, loaded = self._create_tenant()
        if not loaded and not file:
            raise SetupError(f"the node at {self.url} was started without --load, so the tests must name a validation file")
        if not loaded:
            self._import_command = [self._find_binary(), "import", str(file), "--tenant=default", "--allow-epoch-expiry", f"--timeout={_TIMEOUT}s"]
        elif file and not wanted.startswith(loaded):
            raise SetupError(f"the node at {self.url} has loaded a file that differs from {file}; restart it with this file, or without --load")

    def _create_tenant(self) -> tuple[Tenant, str]:
        """Returns a new tenant, and the digest of the file that the node has loaded into it, or "" if there is none."""
        tenant = Tenant(self.url, str(uuid.uuid4()))
        try:
            with tenant.client() as client:
                caller = client.call("CallerService/WhoAmI")
        except PembaError as error:
            if error.code != "unauthenticated":
                raise SetupError(f"cannot create a test tenant at {self.url}: {error}") from None
            caller = {}

        # Only a test node confines a random key to a tenant. Other nodes reject the key or ignore it.
        name, _, digest = caller.get("name", "").partition("@")
        if caller.get("credentialType") != "CREDENTIAL_TYPE_KEY" or caller.get("tenants") != [name]:
            raise SetupError(f"refusing to run tests against {self.url}, because that node was not started with --testing")
        return tenant, digest

    def _find_binary(self) -> str:
        if path := shutil.which(self._binary):
            return os.path.abspath(path)
        raise SetupError(
            f'cannot find the executable "{self._binary}"; install pemba in the PATH, set PEMBA_TEST_BINARY to its path, '
            'or set PEMBA_TEST_URL to a node that runs with "--testing --load FILE"'
        )


def _clean_env() -> dict[str, str]:
    """Returns the environment without the developer's pemba settings, which may point at production."""
    return {name: value for name, value in os.environ.items() if not name.startswith("PEMBA_") or name.startswith("PEMBA_TEST_")}
