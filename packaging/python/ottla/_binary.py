"""Finds the `ottla` binary without the PATH, which lacks it if the environment is not activated."""
import contextlib
import os
import sysconfig
from importlib import metadata


def find_binary() -> str:
    """Returns `OTTLA_BIN` if it is set, or else the path of the binary that was installed with this package."""
    if override := os.environ.get("OTTLA_BIN"):
        return override
    with contextlib.suppress(metadata.PackageNotFoundError):
        installed = metadata.distribution("ottla")
        recorded = [str(file) for file in installed.files or [] if file.name == "ottla"]
        # `pip install --target` moves the binary into the target directory after it has recorded the path.
        for relative in ["bin/ottla", *recorded]:
            path = os.path.realpath(str(installed.locate_file(relative)))
            if os.path.isfile(path):
                return path
    raise FileNotFoundError(
        f"This ottla package has no binary for {sysconfig.get_platform()}. Install a wheel for this platform, or set OTTLA_BIN to an ottla binary"
    )
