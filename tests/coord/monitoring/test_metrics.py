"""Values written down as Prometheus reads them."""

from prometheus_client.parser import text_string_to_metric_families

from coord.monitoring.histogram import Histogram
from coord.monitoring.metrics import Kind, Metric, metrics_page, read_metrics

TIMES = Histogram((0.5, 1.0))
for _time in (0.1, 0.7, 9.0):
    TIMES.observe(_time)

TABLE: tuple[Metric[int], ...] = (
    Metric("box_size", Kind.GAUGE, "How large.", lambda it: it, etcd="etcd_size"),
    Metric("box_moves_total", Kind.COUNTER, "How often.", lambda it: {'a"b': 2 * it}, ("to",)),
    Metric("box_seconds", Kind.HISTOGRAM, "How long.", lambda it: {"x": TIMES}, ("to",),
           "etcd_seconds", ("To",)),
    Metric("box_absent", Kind.GAUGE, "Nothing to say.", lambda it: None),
)  # fmt: skip


def samples() -> dict[str, float]:
    body = metrics_page(lambda: read_metrics(TABLE, 7))({}).body
    assert isinstance(body, bytes)
    return {
        f"{sample.name}{sorted(sample.labels.items())}": sample.value
        for family in text_string_to_metric_families(body.decode())
        for sample in family.samples
    }


def test_each_value_stands_under_its_name_and_under_etcds() -> None:
    found = samples()
    assert found["box_size[]"] == found["etcd_size[]"] == 7
    assert found["""box_moves_total[('to', 'a"b')]"""] == 14
    assert not any(name.startswith("box_absent") for name in found)


def test_histogram_buckets_are_cumulative() -> None:
    found = samples()
    for name, label in (("box_seconds", "to"), ("etcd_seconds", "To")):
        counts = [
            found[f"{name}_bucket{sorted({label: 'x', 'le': bound}.items())}"]
            for bound in ("0.5", "1.0", "+Inf")
        ]
        assert counts == [1, 2, 3]
        assert found[f"{name}_count[('{label}', 'x')]"] == 3
        assert found[f"{name}_sum[('{label}', 'x')]"] == 0.1 + 0.7 + 9.0


def test_the_process_tells_its_memory() -> None:
    assert samples()["process_resident_memory_bytes[]"] > 1_000_000
