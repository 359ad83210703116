"""Installs conda-forge packages into a directory, without conda or root.

Usage: python conda_install.py DIRECTORY SPEC...
"""

import asyncio
import sys
import tempfile
from pathlib import Path

import rattler

TIMEOUT_SECONDS = 600


async def install(prefix: Path, specs: list[str]) -> None:
    # The downloads go beside the prefix so that files are linked instead of copied.
    with tempfile.TemporaryDirectory(dir=prefix.parent) as downloads:
        records = await rattler.solve(
            ["conda-forge"],
            specs,
            gateway=rattler.Gateway(cache_dir=Path(downloads, "index")),
            virtual_packages=rattler.VirtualPackage.detect(),
        )
        await rattler.install(
            records, prefix, cache_dir=Path(downloads, "packages"), show_progress=False
        )


if __name__ == "__main__":
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    asyncio.run(
        asyncio.wait_for(install(Path(sys.argv[1]), sys.argv[2:]), TIMEOUT_SECONDS)
    )
