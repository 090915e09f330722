"""Functions of `test_feedback`. Through joblib, a node imports their module, so it needs no package."""

import json
import subprocess
import sys
import threading
import urllib.error
import warnings
from pathlib import Path

RAN = []


def report_version():
    sys.modules["_understudy._messages"].report("package-version", json.dumps([["lab", "2.0", "1.0"]]).encode())


def careless(number):
    report_version()
    Path(f"part{number}.csv").write_text("1")
    warnings.warn("no minimum", stacklevel=1)
    print(f"step {number}", file=sys.stderr)
    print("result", number)
    return number


def failing(_):
    report_version()
    return 1 / 0


def unreadable(_):
    report_version()
    return threading.Event


class Diverged(ArithmeticError):
    def __init__(self, step, *, node):
        RAN.append(step)
        super().__init__(f"at step {step}")
        self.node, self.job = node, "fit"

    def __reduce__(self):
        return ArithmeticError.__new__, (Diverged, *self.args), vars(self)


def fail(kind):
    if kind == "process":
        subprocess.run("echo no >&2; exit 3", shell=True, capture_output=True, check=True)
    if kind == "url":
        raise urllib.error.URLError(ConnectionRefusedError(111, "refused"))
    if kind == "own":
        raise Diverged(17, node=4)
    return {"key": lambda: {}["a", 1], "text": b"\xff".decode, "file": Path("/absent").read_text}[kind]()
