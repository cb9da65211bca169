"""What belongs to one process, and must not be used by a child after a fork."""

import os
import socket
import threading
import weakref
from typing import Any


class Process:
    """Stands for one process. A pool of connections remembers the Process that has opened it, and is replaced in any other."""

    def __init__(self) -> None:
        self.pid = os.getpid()
        # The only lock of this package. A child has a new one, because the thread that holds its parent's lock does not exist there.
        self.lock = threading.RLock()
        # The socket of each connection of the HTTP libraries.
        self.sockets: weakref.WeakKeyDictionary[object, Any] = weakref.WeakKeyDictionary()


_current = Process()


def current_process() -> Process:
    # Servers that are written in C, such as uWSGI, can fork without running the hooks of Python.
    if _current.pid != os.getpid():
        _enter_child()
    return _current


def _enter_child() -> None:
    """Makes the descriptors of the parent's connections refer to a socket that is not connected.

    It is not enough to forget these connections. An open stream or an inherited event loop would still read them. The garbage collector
    would end their TLS sessions, and remove them from the epoll instance that both processes share. Closing the descriptors would not do
    either, because the libraries would then use the next files that get their numbers.
    """
    global _current
    parent, _current = _current, Process()
    if descriptors := [fd for inherited in list(parent.sockets.values()) if (fd := inherited.fileno()) >= 0]:
        with socket.socket() as unconnected:
            for fd in descriptors:
                os.dup2(unconnected.fileno(), fd, inheritable=False)


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_enter_child)
