"""A member of the previous release starts on data that this release has written."""

import pytest

import coord
from simulation.chaos.node_fleet import NodeFleet
from tests.releases.shop_site import PATIENCE_S, PREVIOUS

pytestmark = [pytest.mark.integration, pytest.mark.timeout(300)]


@pytest.mark.parametrize("is_borrowed", [False, True])
def test_an_old_member_opens_a_folder_with_the_reserve_marker(
    previous_release, tmp_path, is_borrowed
):
    fleet = NodeFleet(tmp_path)
    try:
        fleet.found("n1")
        with coord.connect(fleet.endpoints(), timeout=PATIENCE_S) as client:
            client.put("key", "value")
            fleet.stop("n1")
            (marker,) = tmp_path.rglob("reserve-created")
            if is_borrowed:
                marker.with_name("reserve").unlink()
            fleet.run_code("n1", previous_release)
            fleet.start("n1")
            assert client.get("key").kvs[0].value == b"value"
            assert client.status(fleet.client("n1")).version == PREVIOUS.name
    finally:
        fleet.end()
