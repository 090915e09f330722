"""Writes a wheel with the module `rates` and the script `rate`. Arguments: folder, name, version, bytes of filling."""

import sys
import zipfile

folder, package, version, filling = sys.argv[1:]
info = f"{package}-{version}.dist-info"
files = {
    "rates/__init__.py": f"def main():\n    print('{version}')\n",
    "rates/filling": "x" * int(filling),
    f"{info}/METADATA": f"Metadata-Version: 2.1\nName: {package}\nVersion: {version}\n",
    f"{info}/WHEEL": "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n",
    f"{info}/entry_points.txt": "[console_scripts]\nrate = rates:main\n",
}
files[f"{info}/RECORD"] = "".join(f"{name},,\n" for name in [*files, f"{info}/RECORD"])
with zipfile.ZipFile(f"{folder}/{package}-{version}-py3-none-any.whl", "w", zipfile.ZIP_DEFLATED) as wheel:
    for name, text in files.items():
        wheel.writestr(name, text)
