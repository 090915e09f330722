"""`pip` in an environment without pip. Runs the pip of the Python that the environment was made from.

It runs in the environment's interpreter, and so acts on the environment.
"""

import contextlib
import fcntl
import importlib.machinery
import importlib.util
import os
import runpy
import site
import sys
import sysconfig
from pathlib import Path

#: Set for the programs that pip starts, which may call pip again.
HAS_LOCK = "_UNDERSTUDY_PIP_LOCK"


class PipFinder:
    """Finds only pip. With its folder in `sys.path`, the packages beside it would count as installed."""

    @staticmethod
    def find_spec(name: str, *_: object) -> "importlib.machinery.ModuleSpec | None":
        if name != "pip":
            return None
        wheels = sysconfig.get_config_var("WHEEL_PKG_DIR") or Path(sysconfig.get_path("stdlib"), "ensurepip/_bundled")
        places = [site.getusersitepackages(), *site.getsitepackages([sys.base_prefix])]
        places += map(str, Path(wheels).glob("pip-*.whl"))
        return importlib.machinery.PathFinder.find_spec(name, places)


sys.meta_path.append(PipFinder)
if not importlib.util.find_spec("pip"):
    sys.exit("understudy: the Python of this node has no pip; add pip to the requirements")
# Jobs share the environment, and two pips that change it at once would damage it.
if {"install", "uninstall"} & set(sys.argv) and HAS_LOCK not in os.environ:
    os.environ[HAS_LOCK] = "1"
    # An isolated job cannot write there.
    with contextlib.suppress(OSError):
        fcntl.flock(os.open(Path(sys.prefix, ".pip-lock"), os.O_WRONLY | os.O_CREAT, 0o600), fcntl.LOCK_EX)
os.environ.setdefault("PIP_DISABLE_PIP_VERSION_CHECK", "1")
runpy.run_module("pip", run_name="__main__")
