"""Runs a script once under the name `__preload__`, then forks for each attempt, which runs it as `__main__`.

With the argument `reuse`, it runs the attempts in its own process instead.
Standard input is a socket to the supervisor; `fork_server.rs` describes the messages. Works with Python 3.8 and newer.
"""

# Each call would pay for the objects of pathlib.
# ruff: noqa: PTH110, PTH116, PTH118, PTH208

from __future__ import annotations

import _signal  # type: ignore[import-not-found]
import array
import atexit
import gc
import os
import resource
import site
import socket
import struct
import sys
from pathlib import Path
from types import CodeType, ModuleType

READY, STARTED, EXITED = range(3)
STREAMS = 3
REQUEST_BYTES = 64 << 10
#: A reused process ends after so many calls, or when its peak of memory has grown by so much since the first.
REUSED_CALLS = 10_000
GROWTH_BYTES = 300 << 20
ENCODING, ERRORS = sys.stdin.encoding, sys.stdin.errors


class Server:
    def __init__(self) -> None:
        self.supervisor = socket.socket(fileno=os.dup(0))
        self.null = os.open(os.devnull, os.O_RDWR)
        os.dup2(self.null, 0)
        self.folder = str(Path.cwd())
        self.script = sys.argv[1]
        self.is_reused = sys.argv[2] == "reuse"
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
        self.watch_modules()
        return code

    def watch_modules(self) -> None:
        """Notes the times of those that may be edited, such as a package that is installed as editable."""
        installed = (sys.prefix, sys.base_prefix, self.script, sys.path[0])
        edited = [file for file in module_files() - set(self.watched) if not file.startswith(installed)]
        edited = [file for file in edited if "site-packages" not in file and os.path.exists(file)]
        self.watched, self.times = self.watched + edited, self.times + times_of(edited)

    def leave_attempt(self) -> None:
        """The node reads the output of an attempt until nobody has its pipes."""
        sys.stdout.flush()
        sys.stderr.flush()
        for number in range(STREAMS):
            os.dup2(self.null, number)
        os.chdir("/")

    def receive(self) -> tuple[bytes, array.array[int]]:
        """Exits when the supervisor closes the socket, or if the imported modules are not those of the next attempt."""
        request, ancillary, _, _ = self.supervisor.recvmsg(REQUEST_BYTES, socket.CMSG_SPACE(4 * STREAMS))
        if not request or self.has_own_modules() or times_of(self.watched) != self.times:
            os._exit(0)
        return request, array.array("i", ancillary[0][2])

    def serve(self) -> None:
        """Returns in each child."""
        self.leave_attempt()
        os.close(self.null)
        # The old one has noted that it cannot seek.
        renew_stdin()
        self.open_files = len(os.listdir("/proc/self/fd")) - 1
        # A collection in the child would write to every object, and so copy every page.
        gc.freeze()
        self.send(READY)
        while True:
            request, streams = self.receive()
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
            nice, procs_file, _ = request.split(b"\0", 2)
            os.setpgid(0, 0)
            if nice != b"0":
                os.nice(int(nice))
            if procs_file:
                Path(os.fsdecode(procs_file)).write_bytes(b"0")
            self.enter_attempt(request, streams)
            self.send(STARTED, os.getpid())
            self.supervisor.close()
        except BaseException:
            os._exit(1)

    def enter_attempt(self, request: bytes, streams: array.array[int]) -> None:
        _, _, count, *words = request.split(b"\0")
        os.chdir(self.folder)
        for number, stream in enumerate(streams):
            os.dup2(stream, number)
            os.close(stream)
        for variable in words[: int(count)]:
            name, _, value = variable.partition(b"=")
            os.environb[name] = value
        sys.argv = [self.script, *map(os.fsdecode, words[int(count) :])]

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


class ReusedServer:
    """Runs one call after another in this process."""

    def __init__(self, server: Server) -> None:
        self.server = server
        server.leave_attempt()
        os.setpgid(0, 0)
        # A child of a call must not answer the supervisor.
        os.register_at_fork(after_in_child=server.supervisor.close)
        self.main_names = dict(vars(server.main))
        self.environment = dict(os.environ)
        self.search_path = list(sys.path)
        self.umask = os.umask(0)
        os.umask(self.umask)
        self.modules = len(sys.modules)
        self.first_peak_bytes = 0
        self.state = process_state()
        gc.freeze()

    def serve(self, script: CodeType) -> None:
        """Returns when the process has to end with the last call. An exception of the call ends it too."""
        server = self.server
        server.send(READY)
        for left in reversed(range(REUSED_CALLS)):
            server.enter_attempt(*server.receive())
            renew_stdin()
            if "random" in sys.modules:
                sys.modules["random"].seed()
            began_us = cpu_us()
            server.send(STARTED, os.getpid(), began_us)
            exec(script, vars(server.main))
            peak_bytes = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss << 10
            self.first_peak_bytes = self.first_peak_bytes or peak_bytes
            if not left or peak_bytes > self.first_peak_bytes + GROWTH_BYTES or not self.reset():
                return
            server.leave_attempt()
            server.send(EXITED, 0, cpu_us() - began_us, peak_bytes)

    def reset(self) -> bool:
        """Undoes what a call has changed. Returns false if it has left something that ends only with the process."""
        threading = sys.modules.get("threading")
        if (threading and threading.active_count() > 1) or has_children():
            return False
        names = vars(self.server.main)
        names.clear()
        names.update(self.main_names)
        if process_state() != self.state:
            # Files and maps may be kept open by a cycle alone.
            gc.collect()
            if process_state() != self.state:
                return False
        sys.path[:] = self.search_path
        if len(sys.modules) != self.modules:
            self.modules = len(sys.modules)
            # The next call has other files under these names.
            if any(file.startswith(os.path.join(self.server.folder, "")) for file in module_files()):
                return False
            self.server.watch_modules()
        for name in os.environ.keys() - self.environment.keys():
            del os.environ[name]
        for name, value in self.environment.items():
            if os.environ.get(name) != value:
                os.environ[name] = value
        os.umask(self.umask)
        _signal.alarm(0)
        return True


def process_state() -> list[object]:
    """What a call may change, and a reused process cannot take back."""
    # The module `signal` would make an enum of each.
    handlers = [_signal.getsignal(number) for number in range(1, 32)]
    return [os.getpid(), os.nice(0), os.listdir("/proc/self/fd"), sys.stdout, sys.stderr, handlers]


def cpu_us() -> int:
    used = map(resource.getrusage, (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN))
    return round(sum(one.ru_utime + one.ru_stime for one in used) * 1e6)


def renew_stdin() -> None:
    sys.stdin = sys.__stdin__ = open(0, encoding=ENCODING, errors=ERRORS, closefd=False)  # type: ignore[misc]  # noqa: SIM115


def module_files() -> set[str]:
    files = (getattr(module, "__dict__", {}).get("__file__") for module in list(sys.modules.values()))
    return {file for file in files if isinstance(file, str)}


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
if server.is_reused:
    ReusedServer(server).serve(script)
else:
    server.serve()
    exec(script, vars(server.main))
    server.has_succeeded = True
