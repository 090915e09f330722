"""The logins that `understudy login` has saved."""

from __future__ import annotations

import os
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from ._http import as_text


class Login(NamedTuple):
    servers: list[str]
    token_file: Path
    ca_file: Path


def find_login(name: str, servers: Sequence[str]) -> Login | None:
    """The login with this name, or else the one for these servers, or else the default.

    A token goes only to the servers of its own login, unless that is named.
    """
    config = os.environ.get("XDG_CONFIG_HOME", "")
    root = Path(config if config.startswith("/") else os.path.expanduser("~/.config"), "understudy")  # noqa: PTH111
    if name:
        if login := _saved(root, name):
            return login
        raise ValueError(f"there is no login {name!r}; `understudy login` lists them")
    asked = {one.strip().rstrip("/") for given in servers for one in given.split(",") if one.strip()}
    others = sorted(file.parent.name for file in root.glob("logins/*/servers")) if asked else []
    logins = (_saved(root, name) for name in [*_words(root / "default-login"), *others])
    return next((login for login in logins if login and asked <= set(login.servers)), None)


def _saved(root: Path, name: str) -> Login | None:
    folder = root / "logins" / name
    servers = _words(folder / "servers")
    return Login(servers, folder / "token", folder / "ca.pem") if servers else None


def _words(file: Path) -> list[str]:
    try:
        return as_text(file.read_bytes()).split()
    except OSError:
        return []
