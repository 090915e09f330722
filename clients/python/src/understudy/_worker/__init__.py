"""The runner: makes the calls of a job. A node imports it as `_understudy`, in a Python that may be as old as 3.8.

It imports only itself and the standard library.
"""

from ._maps import open_map
from ._process import run

__all__ = ["open_map", "run"]
