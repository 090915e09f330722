"""Chooses the modules that a node imports once, in an interpreter from which it forks each call."""

from __future__ import annotations

import functools
import importlib.util
import pkgutil
import sys
from collections.abc import Iterable

from ._environment import ENVIRONMENT_NAMES
from ._modules import OwnCode, Uses
from ._replay import Encoding

#: Tells a node that the script imports its modules, and does nothing else, if its name is `__preload__`.
FIRST_LINE = "# understudy: preload"
#: They work in a forked process, and their only random generator is that of NumPy, which each call seeds.
_PACKAGES = {"numpy", "scipy", "pandas", "sklearn", "joblib", "dask", "threadpoolctl"}
_STANDARD = sys.stdlib_module_names - {"antigravity", "idlelib", "readline", "this", "tkinter", "turtle"}
#: They import a submodule when it is used as an attribute.
_LAZY = ("numpy", "scipy", "sklearn")
_NOT_FOR_CALLS = {"compat", "conftest", "core", "distutils", "f2py", "matlib", "misc", "setup", "testing", "tests"}


class Preload:
    """Of one `Cluster`. A node needs an interpreter for each list of modules, so the calls share one that grows."""

    def __init__(self, wanted: bool | Iterable[str]) -> None:
        self._is_on = wanted is not False
        further = [] if isinstance(wanted, bool) else [wanted] if isinstance(wanted, str) else wanted
        self._packages = _STANDARD | _PACKAGES | {name.partition(".")[0] for name in further}
        self._so_far: frozenset[str] = frozenset()

    def modules(
        self, loaded: set[str], sent: Uses, own: OwnCode, is_compared: bool, needs_client: bool, encoding: Encoding
    ) -> list[str] | None:
        """Unpickling imports `loaded`, and the code in the pickle uses `sent`. `None` if nothing may be preloaded."""
        local = own.uses
        if not self._is_on or not self._packages.isdisjoint(own.packages):
            return None
        # Libraries read variables such as OMP_NUM_THREADS when they are imported.
        if _prepares_imports(local, encoding):
            return []
        names = set(loaded)
        if not _prepares_imports(sent, encoding):
            names |= sent.imports | local.imports
            for package in {name.partition(".")[0] for name in names}.intersection(_LAZY):
                names.update(f"{package}.{name}" for name in _submodules(package) & (sent.names | local.names))
        chosen = frozenset(name for name in names if name.partition(".")[0] in self._packages)
        if needs_client:
            chosen |= {"understudy"}
        if not is_compared and not _prepares_imports(sent, encoding):
            self._so_far = chosen = self._so_far | chosen
        return sorted(chosen)


def _prepares_imports(uses: Uses, encoding: Encoding) -> bool:
    """For older keys, reading the environment counts too."""
    return uses.prepares_imports or (encoding < Encoding.V0_7 and not uses.names.isdisjoint(ENVIRONMENT_NAMES))


@functools.cache
def _submodules(package: str) -> set[str]:
    spec = importlib.util.find_spec(package)
    found = pkgutil.iter_modules((spec and spec.submodule_search_locations) or [])
    return {module.name for module in found if not module.name.startswith("_")} - _NOT_FOR_CALLS
