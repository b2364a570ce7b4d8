#!/bin/sh
# Install Python 3.15 into /opt/python3.15 on Debian or Ubuntu, or update it there. Run this as root.
#
# The distribution's own Python is older, and stays as it is. The new one is conda-forge's build.
# py-rattler, the conda project's installer library, downloads it and checks its checksums.
set -eu
umask 022 # the users of the services must be able to read it
apt-get update -qq
DEBIAN_FRONTEND=noninteractive apt-get install -qq --no-install-recommends python3-venv ca-certificates

installer=$(mktemp -d -p /opt) # /tmp is often mounted with noexec
trap 'rm -rf "$installer"' EXIT
/usr/bin/python3 -m venv "$installer"
"$installer/bin/python" -m pip install --quiet py-rattler
RATTLER_CACHE_DIR=$installer/cache "$installer/bin/python" - <<'END'
import asyncio
import os

import rattler


async def install():
    machine = rattler.VirtualPackage.detect()
    packages = await rattler.solve(["conda-forge"], ["python=3.15"], virtual_packages=machine)
    await rattler.install(packages, "/opt/python3.15", show_progress=False)


asyncio.run(install())
os._exit(0)  # on a busy machine, rattler's threads can abort the interpreter while it shuts down
END
# Trust the certificate authorities of the system, as the distribution's Python does.
ln -sf /etc/ssl/certs/ca-certificates.crt /opt/python3.15/ssl/cert.pem
/opt/python3.15/bin/python3 --version
