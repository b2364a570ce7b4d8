#!/bin/sh
# Install Python 3.15 into /opt/python3.15 on Debian or Ubuntu, or update it there. Run this as root.
#
# The distribution's own Python is older, and stays as it is. The new one is conda-forge's build.
# py-rattler, the conda project's installer library, downloads it and checks its checksums.
set -eu
umask 022 # the users of the services must be able to read it
apt-get update -qq
DEBIAN_FRONTEND=noninteractive apt-get install -qq --no-install-recommends python3-venv ca-certificates tzdata

installer=$(mktemp -d -p /opt) # /tmp is often mounted with noexec
trap 'rm -rf "$installer"' EXIT
/usr/bin/python3 -m venv "$installer"
# The installer runs as root, so only these files are accepted: the wheels for x86-64 and ARM64.
cat >"$installer/requirements.txt" <<'END'
py-rattler==0.30.2 \
    --hash=sha256:6dfcae2273c57529c87c8a54c3a6cf3c4c0dcb152ce5ad1d912837acbaab40ba \
    --hash=sha256:9a6310f18273e77d0710940b036b119d40587e9551baf9f60c96fad5491de030
END
"$installer/bin/python" -m pip install --quiet --require-hashes --only-binary :all: -r "$installer/requirements.txt"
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
# Use the system's time zones too, which apt keeps up to date. Python searches share/zoneinfo, and
# then share/tzinfo. Only the second can be a link, because an update writes into the first.
ln -sfn /usr/share/zoneinfo /opt/python3.15/share/tzinfo
rm -rf /opt/python3.15/share/zoneinfo
/opt/python3.15/bin/python3 --version
