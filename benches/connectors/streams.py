"""Payments at a fixed rate from Kafka through the map to Kafka: their latency, and their delay when a node is killed."""

import contextlib
import gc
import json
import time
from functools import partial
from typing import NamedTuple

import numpy
from clients import producer
from confluent_kafka import OFFSET_BEGINNING, Consumer, TopicPartition
from harness import PATIENCE_S
from measure import alternate, median, print_row
from rig import TOPIC_PARTITIONS

WARM_UP_S = 1


class Delays(NamedTuple):
    """From the time at which a payment was due to be sent until a `read_committed` consumer has it, after the warm-up."""

    p50_ms: float
    p99_ms: float
    longest_s: float
    # The longest time without any record.
    pause_s: float


class Stream:
    """An open loop: one thread sends the payments that are due and takes those that have arrived, about every millisecond."""

    def __init__(self, rig, rate, into, out_of):
        self.rate, self.into, self.warm_up = rate, into, WARM_UP_S * rate
        self.payments = list(rig.payments.first(self.warm_up + rig.sizes.stream_s * rate))
        self.producer = producer(rig.kafka, **{"linger.ms": 1, "socket.nagle.disable": True})
        settings = {"group.id": "bench", "enable.auto.commit": False, "isolation.level": "read_committed"}
        settings |= {"fetch.wait.max.ms": 100, "socket.nagle.disable": True}
        self.consumer = Consumer({"bootstrap.servers": rig.kafka.address, **settings})
        self.consumer.assign([TopicPartition(out_of, partition, OFFSET_BEGINNING) for partition in range(TOPIC_PARTITIONS)])
        self.sent, self.arrivals = 0, []

    def close(self):
        self.producer.flush(PATIENCE_S)
        self.consumer.close()

    def step(self, due):
        for card, text in self.payments[self.sent : due]:
            self.producer.produce(self.into, text, card)
            self.sent += 1
        self.producer.poll(0)
        messages, now = self.consumer.consume(1_000, 0.001), time.monotonic()
        self.arrivals += [(now, message.value()) for message in messages]

    def run(self, interruption=None):
        """Returns the delays, and the records by id. Calls `interruption` when the warm-up ends."""
        deadline = time.monotonic() + PATIENCE_S
        # The clock starts once the first payment has come through.
        while not self.arrivals:
            self.step(1)
            assert time.monotonic() < deadline, "no record has come"
        begun = time.monotonic()
        gc.disable()
        while len(self.arrivals) < len(self.payments):
            self.step(int((time.monotonic() - begun) * self.rate) + 1)
            if interruption and self.sent >= self.warm_up:
                interruption()
                interruption = None
            assert time.monotonic() < deadline, f"only {len(self.arrivals):,} of {len(self.payments):,} records have come"
        gc.enable()
        return self.results(begun)

    def results(self, begun):
        arrivals = sorted(((at, json.loads(text)) for at, text in self.arrivals), key=lambda arrival: arrival[1]["id"])
        times, records = zip(*arrivals)
        assert [record["id"] for record in records] == list(range(len(self.payments))), "records are missing or repeated"
        times = numpy.array(times) - begun
        delays = (times - numpy.arange(len(times)) / self.rate)[self.warm_up :]
        times.sort()
        pause_s = numpy.diff(times)[times[1:] > WARM_UP_S].max()
        return Delays(*numpy.percentile(delays, [50, 99]) * 1e3, delays.max(), pause_s), records


def through_broker(rig, rate):
    """The floor: the consumer reads the producer's topic."""
    topic = rig.topic()
    with contextlib.closing(Stream(rig, rate, topic, topic)) as stream:
        return stream.run()[0]


def through_map(rig, rate, delivery, nodes=1, fault=None):
    """`fault(cluster)` returns the interruption of the stream."""
    into, out_of, expected = rig.topic(), rig.topic(), rig.expected_scores
    sink = f'[sink.scores]\nconnection = "kafka"\nmap = "payments"\ntopic = "{out_of}"\ndelivery = "{delivery}"\n'
    with rig.cluster(nodes) as cluster, contextlib.closing(Stream(rig, rate, into, out_of)) as stream:
        cluster.apply(rig.kafka_source(into) + sink)
        delays, records = stream.run(fault and fault(cluster))
    found = numpy.array([record["fraud"] for record in records], numpy.float32)
    assert numpy.array_equal(found, expected[: len(found)]), "the scores differ from those of a load"
    return delays


def latency(rig):
    rate, goals = rig.sizes.latency_rate, {"at_least_once": "25 ms", "exactly_once": "150 ms"}
    sides = [partial(through_map, rig, rate, delivery) for delivery in goals]
    floor, *results = alternate(rig.sizes.rounds, partial(through_broker, rig, rate), *sides)
    for (delivery, goal), runs in zip(goals.items(), results):
        name = f"Kafka to score to Kafka, {rate:,} a second, {delivery.replace('_', ' ')} / one topic alone"
        print_row(f"{name}: p50", *(f"{median(side, 'p50_ms'):,.1f} ms" for side in (runs, floor)))
        print_row(f"{name}: p99", *(f"{median(side, 'p99_ms'):,.1f} ms" for side in (runs, floor)), goal=goal)


def failover(rig):
    def kill_sinks_node(cluster):
        (name,) = cluster.until_state("scores", "running")["nodes"]
        return next(node for node in cluster.nodes if node.name == name).process.kill

    (runs,) = alternate(rig.sizes.rounds, partial(through_map, rig, rig.sizes.failover_rate, "exactly_once", 3, kill_sinks_node))
    for label, field, goal in ("pause of the records", "pause_s", "3 s"), ("longest delay of a record", "longest_s", ""):
        worst = max(getattr(run, field) for run in runs)
        print_row(f"the sink's node is killed: {label}", f"{median(runs, field):.2f} s, at worst {worst:.2f} s", goal=goal)
