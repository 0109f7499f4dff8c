"""A value is never replaced by an older one."""

import asyncio
import itertools
import random
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta, timezone

import pytest
from repository import DAY, MICROSECOND, NOON, define, frame, read

#: Event times and created times, oldest first.
STAMPS = [
    (NOON.replace(year=1969), NOON + DAY),
    (NOON, None),
    (NOON, NOON.replace(year=1969)),
    (NOON, NOON),
    (NOON, NOON + MICROSECOND),
    (NOON + MICROSECOND, NOON - DAY),
]


@pytest.mark.parametrize("is_one_batch", [True, False])
def test_the_newer_record_wins_and_the_later_of_equal_ones(store, is_one_batch):
    pairs = list(itertools.product(range(len(STAMPS)), repeat=2))
    ids, times, created, turns = zip(*[(key, *STAMPS[pair[n]], n) for key, pair in enumerate(pairs) for n in (0, 1)])
    rows = frame(id=ids, time=times, created=created, n=turns)
    store.apply(define())
    for batch in [rows] if is_one_batch else [rows[0::2], rows[1::2]]:
        store.push("stats", batch)
    assert read(store, range(len(pairs))) == [int(second >= first) for first, second in pairs]


def test_materializing_keeps_a_newer_push_from_another_zone(store, tmp_path):
    frame(id=[1, 2], n=1).to_parquet(tmp_path / "stats.parquet")
    store.apply(define(path=tmp_path / "stats.parquet"))
    store.push("stats", frame(id=[1], n=2, time=(NOON + MICROSECOND).astimezone(timezone(timedelta(hours=-8)))))
    store.materialize(NOON - DAY, NOON + DAY)
    assert read(store, [1, 2]) == [2, 1]


def test_no_commit_of_racing_writers_goes_back_in_time(store, open_store, grid):
    store.apply(define())
    ids, writers, rounds, dice = range(40), [open_store() for _ in range(6)], 8, random.Random(1)
    last = rounds * len(writers) - 1

    def push(writer, ticks):
        writer.push("stats", frame(id=ids, n=ticks, time=[NOON + tick * MICROSECOND for tick in ticks]))

    with grid.map("feast_shop__stats").subscribe() as events, ThreadPoolExecutor(len(writers)) as pool:
        for first in range(0, last, len(writers)):
            ticks = [dice.sample(range(first, first + len(writers)), len(writers)) for _ in ids]
            list(pool.map(push, writers, zip(*ticks)))
            assert set(read(store, ids)) == {max(ticks[0])}
        seen = dict.fromkeys(ids, -1)
        while set(seen.values()) != {last}:
            event = events.next(120)
            assert event.row["n"] > seen[event.key]
            seen[event.key] = event.row["n"]


def test_racing_tasks(store):
    async def race():
        await store.initialize()
        ticks = random.Random(1).sample(range(20), 20)
        await asyncio.gather(*(store.push_async("stats", frame(id=[1], n=n, time=NOON + n * DAY)) for n in ticks))
        response = await store.get_online_features_async(["stats:n"], {"id": [2, 1]})
        await store.close()
        return response.to_dict()["n"]

    store.apply(define())
    assert asyncio.run(race()) == [None, 19] == read(store, [2, 1])
