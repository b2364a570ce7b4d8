"""Health and metrics of real nodes, while one dies and while too few are left."""

import http.client
import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from prometheus_client.parser import text_string_to_metric_families

import coord
from coord.monitoring.address import host_and_port
from coord.monitoring.metrics import Kind
from coord.node.server.metrics import METRICS
from coord.testing.local_cluster import LocalProcesses, started_cluster, stop
from simulation.chaos.node_fleet import NodeFleet
from tests.host_warnings import HOST_WARNING
from tests.waiting import until

pytestmark = pytest.mark.integration


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[LocalProcesses]:
    with started_cluster(tmp_path, options=["--http"]) as running:
        yield running


def get(address: str, path: str) -> tuple[int, str]:
    connection = http.client.HTTPConnection(*host_and_port(address), timeout=20)
    try:
        connection.request("GET", path)
        response = connection.getresponse()
        return response.status, response.read().decode()
    finally:
        connection.close()


def scrape(address: str) -> dict[str, float]:
    status, body = get(address, "/metrics")
    assert status == 200
    return {
        sample.name + "".join(sorted(sample.labels.values())): sample.value
        for family in text_string_to_metric_families(body)
        for sample in family.samples
    }


def kill(cluster: LocalProcesses, name: str) -> None:
    pid = cluster.pid(name)
    assert pid is not None
    os.kill(pid, signal.SIGKILL)


def health(endpoints: str, *options: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "coord.cli", "health", "--endpoints", endpoints, *options]
    return subprocess.run(command, capture_output=True, text=True, check=False, timeout=60)


def test_metrics_and_probes_reflect_member_failures(cluster: LocalProcesses) -> None:
    addresses = {node["name"]: node["http"] for node in cluster.state["nodes"]}
    leader = cluster.leader
    with coord.connect(cluster.endpoints) as client:
        for number in range(20):
            client.put(f"seen/{number}", "x" * 100)
        until(
            lambda: all(get(each, "/readyz") == (200, "ok\n") for each in addresses.values()),
            cluster.log,
        )
        for name, address in addresses.items():
            answer = json.loads(get(address, "/health")[1])
            warnings = answer.pop("reason").split(f"; {name} ")
            assert answer == {"health": "true"}
            assert [each for each in warnings if each and not HOST_WARNING.search(each)] == []
        found = scrape(addresses[leader])
        assert found["coord_is_leader"] == 1
        assert found["coord_keys"] == 20
        assert found["coord_log_sync_duration_seconds_count"] > 0
        # A client writes through a follower until it has reached the leader.
        members = [scrape(address) for address in addresses.values()]
        assert sum(each["coord_clients"] for each in members) >= 1
        assert sum(each["coord_client_received_bytes_total"] for each in members) > 20 * 100
        assert found["coord_peer_sent_bytes_total"] > 2 * 20 * 100
        others = [name for name in addresses if name != leader]
        assert all(found[f"coord_peer_connected{name}"] == 1 for name in others)
        assert all(f"coord_peer_behind_entries{name}" in found for name in others)
        assert sum(scrape(address)["coord_is_leader"] for address in addresses.values()) == 1
        timed = f"coord_peer_round_trip_seconds_count{others[0]}"
        until(lambda: scrape(addresses[leader]).get(timed, 0) > 0, cluster.log)

    ports = {node["name"]: node["client"] for node in cluster.state["nodes"]}
    kill(cluster, others[0])
    assert health(ports[leader], "--timeout", "10").returncode == 0, "a silent neighbour does harm"
    told = health(f"{ports[leader]},{ports[others[0]]}", "--timeout", "1", "-w", "json")
    assert told.returncode == 4
    assert [one["health"] for one in json.loads(told.stdout)] == [True, False]

    kill(cluster, others[1])
    assert health(ports[leader], "--timeout", "1").returncode == 4
    assert get(addresses[leader], "/livez") == (200, "ok\n")
    status, said = get(addresses[leader], "/readyz")
    assert status == 503
    assert "[-]linearizable_read failed: request timed out\n" in said
    assert json.loads(get(addresses[leader], "/health")[1])["reason"] == "RAFT NO LEADER"
    assert get(addresses[leader], "/health?serializable=true")[0] == 200
    assert scrape(addresses[leader])["coord_has_leader"] == 0


def test_a_member_that_waits_for_the_others_is_live_and_says_for_whom(tmp_path: Path) -> None:
    fleet = NodeFleet(tmp_path)
    members = ",".join(f"{name}={fleet.peer(name)}" for name in ("n1", "n2"))
    try:
        fleet.start("n1", "--initial-cluster", members, "--listen-http", fleet.http("n1"))

        def is_told() -> bool:
            try:
                return "n2 at" in get(fleet.http("n1"), "/readyz")[1]
            except ConnectionError:
                return False

        until(is_told, lambda: fleet.log("n1"))
        assert get(fleet.http("n1"), "/livez") == (200, "ok\n")
        assert get(fleet.http("n1"), "/readyz")[0] == 503
        assert json.loads(get(fleet.http("n1"), "/health")[1])["health"] == "false"
        fleet.start("n2", "--initial-cluster", members)
        until(lambda: get(fleet.http("n1"), "/readyz") == (200, "ok\n"), lambda: fleet.log("n1"))
        assert scrape(fleet.http("n1"))["coord_has_leader"] == 1
    finally:
        fleet.end()


def test_every_metric_is_there_and_equal_under_etcds_name(cluster: LocalProcesses) -> None:
    _, body = get(cluster.state["nodes"][0]["http"], "/metrics")
    families = {family.name: family for family in text_string_to_metric_families(body)}
    for metric in METRICS:
        if metric.name.startswith("coord_snapshot_") and metric.name != "coord_snapshot_under_way":
            continue  # there is none yet
        family = families[metric.name.removesuffix("_total")]
        assert family.type == metric.kind.value
        if metric.etcd:
            is_counter = metric.kind is Kind.COUNTER
            twin = families[metric.etcd.removesuffix("_total") if is_counter else metric.etcd]
            assert [sample.value for sample in twin.samples] == [
                sample.value for sample in family.samples
            ]


def test_worker_serves_readiness_and_metrics(cluster: LocalProcesses) -> None:
    port = cluster.base_port + 5
    app = Path(__file__).parents[2] / "workers" / "worker"
    command = [sys.executable, "-m", "coord.cli", "worker", "start", "-A", "sample_app:app"]
    command += ["--listen-http", f"127.0.0.1:{port}", "--endpoints", cluster.endpoints]
    environment = os.environ | {"PYTHONPATH": f"{app}{os.pathsep}{Path(__file__).parents[3]}"}
    address = f"http://127.0.0.1:{port}"
    log = cluster.log_file.with_name("worker.log")
    with log.open("ab") as written:
        worker = subprocess.Popen(command, stdout=written, stderr=written, env=environment)
    try:
        until(lambda: is_ready(address) or worker.poll() is not None, log.read_text)
        until(lambda: scrape(address).get("coord_workers") == 1, log.read_text)
        assert scrape(address)["coord_worker_is_steward"] == 1
    finally:
        assert stop(worker) == 0


def is_ready(address: str) -> bool:
    try:
        return get(address, "/readyz") == (200, "ok\n")
    except OSError:
        return False  # it does not listen yet
