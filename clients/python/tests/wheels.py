"""Wheels for tests of `packages`, so that uv needs no network."""

import importlib.metadata
import zipfile

from packaging.requirements import Requirement


def write_wheel(folder, name, version, files, tag="py3-none-any"):
    """`files` has the contents by their paths, and may bring metadata of its own."""
    stem = f"{name.replace('-', '_')}-{version}"
    info = next((path.partition("/")[0] for path in files if path.endswith(".dist-info/WHEEL")), f"{stem}.dist-info")
    files = {
        f"{info}/METADATA": f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n",
        f"{info}/WHEEL": f"Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: {tag}\n",
        **files,
    }
    files[f"{info}/RECORD"] = "".join(f"{path},,\n" for path in files)
    with zipfile.ZipFile(folder / f"{stem}-{tag}.whl", "w") as packed:
        for path, content in files.items():
            packed.writestr(path, content)


def pack_installed(folder, names):
    """Makes wheels of these installed packages and of all that they need. Returns a requirement for each."""
    pins, pending = {}, list(names)
    while pending:
        installed = importlib.metadata.distribution(pending.pop())
        if installed.name in pins:
            continue
        pins[installed.name] = f"{installed.name}=={installed.version}"
        paths = [path for path in installed.files if path.suffix != ".pyc" and ".." not in path.parts]
        tag = installed.read_text("WHEEL").split("Tag: ")[-1].split()[0]
        files = {str(path): path.read_binary() for path in paths}
        write_wheel(folder, installed.name, installed.version, files, tag)
        for needed in map(Requirement, installed.requires or []):
            if not needed.marker or needed.marker.evaluate({"extra": ""}):
                pending.append(needed.name)
    return sorted(pins.values())
