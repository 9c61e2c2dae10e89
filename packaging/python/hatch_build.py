"""Adds the `ottla` binary to the wheel as a script, which installers put on the PATH.

Cargo builds the binary, unless these variables supply one:

    OTTLA_WHEEL_BIN      the binary to pack
    OTTLA_WHEEL_STATIC   its architecture (x86_64 or aarch64) if it is a static Linux binary; otherwise the wheel is for this platform only
    OTTLA_WHEEL_NOTICES  the output of packaging/third-party-notices.sh; required with OTTLA_WHEEL_STATIC, whose wheel is for distribution
"""
import json
import os
import shutil
import subprocess
import sys
import sysconfig
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

CARGO_BUILD = ["cargo", "build", "--release", "--locked", "--bin", "ottla", "--message-format=json-render-diagnostics"]


class BinaryHook(BuildHookInterface):
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        binary, notices, static = file_from("OTTLA_WHEEL_BIN"), file_from("OTTLA_WHEEL_NOTICES"), os.environ.get("OTTLA_WHEEL_STATIC")
        if not static:
            platform = sysconfig.get_platform().replace("-", "_").replace(".", "_")
        elif static in ("x86_64", "aarch64") and binary and notices:
            platform = f"manylinux2014_{static}.manylinux_2_17_{static}.musllinux_1_1_{static}"
        else:
            sys.exit("OTTLA_WHEEL_STATIC must be x86_64 or aarch64, and requires OTTLA_WHEEL_BIN and OTTLA_WHEEL_NOTICES")
        build_data.update(tag=f"py3-none-{platform}", pure_python=False)
        build_data["shared_scripts"][binary or cargo_build(self.root)] = "ottla"
        if notices:
            build_data["extra_metadata"][notices] = "THIRD-PARTY-NOTICES"


def file_from(variable: str) -> str | None:
    path = os.environ.get(variable)
    if path and not os.path.isfile(path):
        sys.exit(f"{variable}: {os.path.abspath(path)} is not a file")
    return os.path.abspath(path) if path else None


def cargo_build(root: str) -> str:
    """Returns the path that Cargo reports, which depends on CARGO_TARGET_DIR and on Cargo's configuration."""
    if sys.platform not in ("linux", "darwin"):
        sys.exit(f"ottla has no binary for {sysconfig.get_platform()}: it builds on Linux and macOS only")
    if not shutil.which("cargo"):
        sys.exit("Installing ottla from source requires Rust and a C compiler, but cargo is not on the PATH. Install Rust, or install a built wheel")
    build = subprocess.run(CARGO_BUILD, cwd=root, stdout=subprocess.PIPE, encoding="utf-8")
    if build.returncode != 0:
        sys.exit(f"`{' '.join(CARGO_BUILD)}` exited with status {build.returncode}")
    for message in (json.loads(line) for line in build.stdout.splitlines() if line.startswith("{")):
        if message.get("executable") and message["target"]["name"] == "ottla":
            return message["executable"]
    sys.exit("Cargo reported no executable named ottla")
