"""Runs a script once under the name `__preload__`, then forks for each attempt, which runs it as `__main__`.

Standard input is a socket to the supervisor; `fork_server.rs` describes the messages. Works with Python 3.8 and newer.
"""

# Each call would pay for the objects of pathlib.
# ruff: noqa: PTH116, PTH208

from __future__ import annotations

import array
import atexit
import gc
import os
import site
import socket
import struct
import sys
from pathlib import Path
from types import CodeType, ModuleType

READY, STARTED, EXITED = range(3)
STREAMS = 3
REQUEST_BYTES = 64 << 10


class Server:
    def __init__(self) -> None:
        self.supervisor = socket.socket(fileno=os.dup(0))
        self.null = os.open(os.devnull, os.O_RDWR)
        os.dup2(self.null, 0)
        self.folder = str(Path.cwd())
        self.script = sys.argv[1]
        self.has_succeeded = False
        # The first handler runs last.
        atexit.register(self.exit_early)

    def send(self, kind: int, first: int = 0, second: int = 0, third: int = 0) -> None:
        self.supervisor.sendall(struct.pack("<4q", kind, first, second, third))

    def preload(self) -> CodeType:
        """Exits if a fork would not have all that the script has started."""
        # The first entry is the folder of the script. Installing a package changes the time of one of the others.
        self.watched = [sys.executable, site.getusersitepackages(), *sys.path[1:]]
        self.times = times_of(self.watched)
        self.main = sys.modules["__main__"] = ModuleType("__main__")
        self.main.__file__ = self.script
        sys.argv = [self.script]
        code = compile(Path(self.script).read_bytes(), self.script, "exec", dont_inherit=True)
        exec(code, {"__name__": "__preload__", "__file__": self.script})
        threading = sys.modules.get("threading")
        if (threading and threading.active_count() > 1) or has_children():
            os._exit(1)
        # Such as a package that is installed as editable.
        files = {getattr(module, "__dict__", {}).get("__file__") for module in list(sys.modules.values())}
        installed = (sys.prefix, sys.base_prefix, self.script)
        edited = [file for file in files if isinstance(file, str) and not file.startswith(installed)]
        edited = [file for file in edited if "site-packages" not in file and not file.startswith(sys.path[0])]
        self.watched, self.times = self.watched + edited, self.times + times_of(edited)
        return code

    def serve(self) -> None:
        """Returns in each child. The server exits when its supervisor closes the socket."""
        sys.stdout.flush()
        for number in range(STREAMS):
            os.dup2(self.null, number)
        os.close(self.null)
        # The old one has noted that it cannot seek.
        sys.stdin = sys.__stdin__ = open(0, encoding=sys.stdin.encoding, errors=sys.stdin.errors, closefd=False)  # type: ignore[misc]  # noqa: SIM115
        os.chdir("/")
        self.open_files = len(os.listdir("/proc/self/fd")) - 1
        # A collection in the child would write to every object, and so copy every page.
        gc.freeze()
        self.send(READY)
        while True:
            request, ancillary, _, _ = self.supervisor.recvmsg(REQUEST_BYTES, socket.CMSG_SPACE(4 * STREAMS))
            if not request or self.has_own_modules() or times_of(self.watched) != self.times:
                os._exit(0)
            streams = array.array("i", ancillary[0][2])
            if not (child := os.fork()):
                return self.become_attempt(request, streams)
            for stream in streams:
                os.close(stream)
            _, status, used = os.wait4(child, 0)
            self.send(EXITED, status, round((used.ru_utime + used.ru_stime) * 1e6), used.ru_maxrss << 10)

    def has_own_modules(self) -> bool:
        """Whether the job has modules or settings that an interpreter of its own would import in place of ours."""
        for name in os.listdir(self.folder):
            if name in (".config", ".local") or (name.endswith(".py") and name[:-3] in sys.modules):
                return True
            if name in sys.modules and Path(self.folder, name, "__init__.py").exists():
                return True
        return False

    def become_attempt(self, request: bytes, streams: array.array[int]) -> None:
        try:
            nice, procs_file, count, *words = request.split(b"\0")
            os.setpgid(0, 0)
            if nice != b"0":
                os.nice(int(nice))
            if procs_file:
                Path(os.fsdecode(procs_file)).write_bytes(b"0")
            os.chdir(self.folder)
            for number, stream in enumerate(streams):
                os.dup2(stream, number)
                os.close(stream)
            for variable in words[: int(count)]:
                name, _, value = variable.partition(b"=")
                os.environb[name] = value
            sys.argv += map(os.fsdecode, words[int(count) :])
            self.send(STARTED, os.getpid())
            self.supervisor.close()
        except BaseException:
            os._exit(1)

    def exit_early(self) -> None:
        """Freeing all modules takes longer than a short call. It matters only if a buffer is still to be written."""
        is_unbuffered = os.environ.get("PYTHONUNBUFFERED") and (sys.stdout, sys.stderr) == (
            sys.__stdout__,
            sys.__stderr__,
        )
        if self.has_succeeded and is_unbuffered and len(os.listdir("/proc/self/fd")) == self.open_files:
            sys.stdout.flush()
            sys.stderr.flush()
            os._exit(0)


def times_of(paths: list[str]) -> list[int]:
    times = []
    for path in paths:
        try:
            times.append(os.stat(path).st_mtime_ns)
        except OSError:
            times.append(0)
    return times


def has_children() -> bool:
    try:
        os.waitpid(-1, os.WNOHANG)
    except ChildProcessError:
        return False
    return True


server = Server()
try:
    script = server.preload()
except BaseException:
    # The attempt gets an interpreter of its own, which shows the error.
    os._exit(1)
server.serve()
exec(script, vars(server.main))
server.has_succeeded = True
