"""Metrics as a table of names, descriptions and functions that read their values.

Nothing is counted here: at each scrape, the values are read from their sources, and formatted by
Prometheus' client library.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from enum import Enum
from itertools import accumulate

import attrs
from prometheus_client import ProcessCollector, generate_latest
from prometheus_client.core import (
    CounterMetricFamily,
    GaugeMetricFamily,
    HistogramMetricFamily,
)
from prometheus_client.core import Metric as Family
from prometheus_client.registry import Collector

from coord.monitoring.histogram import Histogram
from coord.monitoring.server import Page, Response

CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"

Value = float | Histogram
Labelled = Mapping[str, Value] | Mapping[tuple[str, ...], Value]
Reading = Value | Labelled | None
"""A value, or a value for each combination of labels, or None for no value."""


class Kind(Enum):
    """Types of Prometheus metrics."""

    GAUGE = "gauge"  #: goes up and down
    COUNTER = "counter"  #: only grows, until the process ends
    HISTOGRAM = "histogram"


@attrs.frozen
class Metric[Source]:
    """A metric and its source.

    Attributes:
        name: name with its unit, by Prometheus' conventions.
        kind: its type.
        help: description in one sentence.
        read: returns its value; called on a thread that is not the source's own.
        labels: names of its labels, if any.
        etcd: etcd's name, under which it is also exported.
        etcd_labels: etcd's names of the labels.
    """

    name: str
    kind: Kind
    help: str
    read: Callable[[Source], Reading]
    labels: tuple[str, ...] = ()
    etcd: str = ""
    etcd_labels: tuple[str, ...] = ()


def metrics_page(find: Callable[[], Iterable[Family]]) -> Page:
    """Return the page `/metrics`: the metrics from `find`, and those of the process."""
    process = ProcessCollector(registry=None)

    def answer(_query: Mapping[str, Sequence[str]]) -> Response:
        collector = _Found([*find(), *process.collect()])
        return Response(generate_latest(collector), content_type=CONTENT_TYPE)

    return answer


def read_metrics[Source](metrics: Iterable[Metric[Source]], source: Source) -> Iterator[Family]:
    """Yield the current value of each metric, also under etcd's name."""
    for metric in metrics:
        reading = metric.read(source)
        if reading is None:
            continue
        yield _family(metric.name, metric.labels, metric, reading)
        if metric.etcd:
            yield _family(metric.etcd, metric.etcd_labels, metric, reading)


class _Found(Collector):
    """Passes finished metrics to the library."""

    def __init__(self, families: list[Family]) -> None:
        self._families = families

    def collect(self) -> list[Family]:
        return self._families


def _family[Source](
    name: str, labels: tuple[str, ...], metric: Metric[Source], reading: Value | Labelled
) -> Family:
    values = reading if isinstance(reading, Mapping) else {(): reading}
    if metric.kind is Kind.HISTOGRAM:
        histograms = HistogramMetricFamily(name, metric.help, labels=labels)
        for named, value in values.items():
            assert isinstance(value, Histogram), name
            histograms.add_metric(_values(named), _buckets(value), value.total)
        return histograms
    kind = CounterMetricFamily if metric.kind is Kind.COUNTER else GaugeMetricFamily
    family = kind(name, metric.help, labels=labels)
    for named, value in values.items():
        assert not isinstance(value, Histogram), name
        family.add_metric(_values(named), value)
    return family


def _values(labels: str | tuple[str, ...]) -> tuple[str, ...]:
    return (labels,) if isinstance(labels, str) else labels


def _buckets(histogram: Histogram) -> list[tuple[str, float]]:
    """Return how many values are at most as large as each bound."""
    bounds = [*map(str, histogram.bounds), "+Inf"]
    return list(zip(bounds, accumulate(list(histogram.counts)), strict=True))
