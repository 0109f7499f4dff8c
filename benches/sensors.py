"""A scored write of a sensor's reading, beside a Redis list with ONNX Runtime in the client.

    python benches/sensors.py BINARY [--rounds N] [--readings N]

An autoencoder scores each reading with the 15 before it. One Python client sends one reading at a time, to one node or one Redis.
It needs the Python package, the libraries of tests/networks/requirements.txt, `redis` with `hiredis`, and `redis-server`.
The sides alternate with the same readings, and must give the same scores. A figure is the median of the rounds' medians.
"""

import argparse
import contextlib
import signal
import sys
import tempfile
import time
from statistics import median
from typing import NamedTuple

import embergrid
import keras
import numpy as np
import onnxruntime
import pandas as pd
import redis
from embergrid import Column, Key, Rolling, Sequence
from nodes import Cluster, executable, positive
from processes import free_addresses
from redis_features import RedisFeatures

DEVICES, EARLIER = 100, 15
CHANNELS = ["temp", "rpm", "amps"]
START_MS = 1_740_000_000_000


class Reading(NamedTuple):
    id: int
    device: str
    time_ms: int
    #: One `f32` for each channel.
    values: np.ndarray


def generate(first, count, random):
    """The devices come in turn, and each reports once a second."""
    numbers = range(first, first + count)
    return [Reading(n, f"d{n % DEVICES}", START_MS + n // DEVICES * 1_000, random.normal(size=len(CHANNELS)).astype("f4")) for n in numbers]


def autoencoder():
    """48, 32, 8, 32 and 48 units, with the mean squared error as its output. Its weights are random: they do not change its cost."""
    keras.utils.set_random_seed(0)
    readings = keras.Input((EARLIER + 1, len(CHANNELS)))
    flat = hidden = keras.layers.Flatten()(readings)
    for units in 32, 8, 32:
        hidden = keras.layers.Dense(units, "relu")(hidden)
    restored = keras.layers.Dense(flat.shape[1])(hidden)
    return keras.Model(readings, keras.ops.mean(keras.ops.square(flat - restored), axis=1))


def in_grid(binary, model, random, stack):
    """The write returns the score. The row is stored with its window and its score."""
    grid = stack.enter_context(embergrid.connect(Cluster(binary, 1, "off", stack).addresses, timeout=60))
    columns = {"device": "str", "time": "timestamp"} | dict.fromkeys(CHANNELS, "f32")
    window = Sequence("window", of=CHANNELS, n=EARLIER, over="1h")
    grid.create_map(
        "readings",
        key=Key("id", "i64", affinity="device"),
        columns=[Column(name, kind) for name, kind in columns.items()],
        rolling=Rolling("device", time="time", features=[window]),
    )
    numbers = random.normal(size=(100, EARLIER + 1, len(CHANNELS))).astype("f4")
    sample = pd.DataFrame({"window": list(numbers[:, :-1].reshape(100, -1)), **dict(zip(CHANNELS, numbers[:, -1].T))})
    grid.deploy("anomaly", model, sample=sample)
    readings = grid.score_on_write("readings", key="id", model="anomaly", sample=sample)

    def write(reading):
        temp, rpm, amps = reading.values.tolist()
        row = {"device": reading.device, "time": reading.time_ms, "temp": temp, "rpm": rpm, "amps": amps}
        return readings.put(reading.id, row).scores["anomaly"]

    return write


def session_of(model):
    options = onnxruntime.SessionOptions()
    options.intra_op_num_threads = options.inter_op_num_threads = 1
    with tempfile.NamedTemporaryFile(suffix=".onnx") as file:
        model.export(file.name, format="onnx", verbose=False)
        return onnxruntime.InferenceSession(file.name, options)


def in_client(session, stores_rows, stack):
    """One round trip appends to the device's list of packed readings, and reads it. With `stores_rows`, a second stores the scored row."""
    [address], port = free_addresses(1), session.get_inputs()[0].name
    connection = RedisFeatures.start(int(address.split(":")[1]), stack)

    def call(*commands):
        connection.send_packed_command(connection.pack_commands(commands))
        return [connection.read_response() for _ in commands][-1]

    def write(reading):
        packed, key = reading.values.tobytes(), reading.device
        window = call(("RPUSH", key, packed), ("LTRIM", key, -EARLIER - 1, -1), ("LRANGE", key, 0, -1))
        if len(window) <= EARLIER:
            return None
        score = session.run(None, {port: np.frombuffer(b"".join(window), "f4").reshape(1, EARLIER + 1, -1)})[0].item()
        if stores_rows:
            call(("HSET", reading.id, "device", key, "time", reading.time_ms, "values", packed, "anomaly", score))
        return score

    return write


def measure(write, readings):
    """The scores, and the median seconds of a write."""
    scores, times = [], []
    for reading in readings:
        start = time.perf_counter()
        scores.append(write(reading))
        times.append(time.perf_counter() - start)
    return scores, median(times)


def compare(sides, options, random):
    """Prints the time of each side for one write, and ours as a multiple of it. The first side is ours."""
    warm_up, medians = generate(0, DEVICES * EARLIER, random), {name: [] for name in sides}
    for write in sides.values():
        measure(write, warm_up)
    for round in range(options.rounds):
        readings, ours = generate(len(warm_up) + round * options.readings, options.readings, random), None
        for name, write in sides.items():
            scores, took = measure(write, readings)
            medians[name].append(took)
            if None in (ours := ours or scores) or not np.allclose(scores, ours, atol=1e-5):
                sys.exit(f"{name}: the scores differ, or are missing")
    times = {name: median(each) for name, each in medians.items()}
    for at, (name, took) in enumerate(times.items()):
        ratio = f"   ours takes {next(iter(times.values())) / took:.2f} times that" if at else ""
        print(f"{name:<56}{took * 1e3:8.3f} ms{ratio}")


def main():
    # SIGTERM unwinds the stack, which stops the servers.
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=executable)
    parser.add_argument("--rounds", type=positive, default=5)
    parser.add_argument("--readings", type=positive, default=2_000, help="writes in a round")
    options, random, model = parser.parse_args(), np.random.default_rng(0), autoencoder()
    if not redis.utils.HIREDIS_AVAILABLE:
        sys.exit("redis-py is much slower without its parser in C: `pip install hiredis`")
    with contextlib.ExitStack() as stack:
        ours, session = in_grid(options.binary, model, random, stack), session_of(model)
        sides = {
            "a scored put": ours,
            "Redis list and ONNX Runtime; the scored row is stored": in_client(session, True, stack),
            "Redis list and ONNX Runtime; only the list is stored": in_client(session, False, stack),
        }
        compare(sides, options, random)


if __name__ == "__main__":
    main()
