"""What pyproject.toml cannot say: the version, which packaging/version finds, and the package's modules have, too."""

import runpy
from pathlib import Path

from setuptools import setup
from setuptools.command.build_py import build_py

SOURCES = runpy.run_path("packaging/version")


class BuildWithVersion(build_py):
    def run(self) -> None:
        super().run()
        module = Path(self.build_lib, "gossipd/__init__.py")
        if module.exists():  # not of an editable installation
            SOURCES["write"](module)


setup(version=SOURCES["version"](), license="Apache-2.0", cmdclass={"build_py": BuildWithVersion})
