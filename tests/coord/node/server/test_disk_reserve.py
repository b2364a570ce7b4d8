"""A member never runs with a disk reserve that is too small to work."""

import pytest

from coord.config import NodeConfig
from coord.node.serve import settings_from
from coord.protocol.limits import MIB


@pytest.mark.parametrize(("given_mib", "used_mib"), [(0, 0), (1, 16), (16, 16), (17, 17)])
def test_a_small_reserve_is_raised_to_the_minimum(tmp_path, given_mib, used_mib):
    config = NodeConfig(
        name="n1",
        data_dir=tmp_path,
        listen_peer="tcp://127.0.0.1:7411",
        listen_client="tcp://127.0.0.1:7412",
        disk_reserve_bytes=given_mib * MIB,
    )
    assert settings_from(config).disk_reserve_bytes == used_mib * MIB
