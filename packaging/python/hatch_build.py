"""Adds the program in BALSA_WHEEL_PROGRAM to the wheel, and tags the wheel with its architecture.

Without that variable the wheel has no program, and uses the `balsa` on the path.
"""

import os
import subprocess

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

MACHINES = {"X86-64": "x86_64", "AArch64": "aarch64"}


class ProgramHook(BuildHookInterface):
    def initialize(self, version, build_data):
        program = os.environ.get("BALSA_WHEEL_PROGRAM")
        if not program:
            build_data["extra_metadata"][os.path.join(self.root, "../../LICENSE")] = "LICENSE"
            return
        if "THIRD-PARTY-NOTICES" not in self.metadata.core.license_files:
            raise SystemExit("a wheel with the program needs its third-party notices; build it with build.sh")
        headers = subprocess.check_output(["readelf", "--file-header", "--program-headers", program], text=True)
        machine = next((tag for name, tag in MACHINES.items() if name in headers), None)
        if machine is None or "INTERP" in headers:
            raise SystemExit(f"{program} is not a static program for x86_64 or aarch64")
        # A static program needs no C library, so it runs beside either.
        build_data["tag"] = f"py3-none-manylinux_2_17_{machine}.musllinux_1_1_{machine}"
        build_data["pure_python"] = False
        build_data["shared_scripts"][program] = "balsa"
