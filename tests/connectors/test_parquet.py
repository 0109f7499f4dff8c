"""Parquet sources, on files that DuckDB has written."""

import json
from contextlib import closing

import duckdb
import pytest
from harness import Cluster, eventually, mirror, reading, readings


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with closing(Cluster(tmp_path_factory.mktemp("parquet"), 1)) as cluster:
        cluster.apply(f'[connection.disk]\ntype = "files"\ndirectory = "{cluster.files}"\nshared = true\n')
        yield cluster


def write(node, name, query, options="compression snappy"):
    path = node.files / f"{name}.parquet"
    duckdb.sql(f"copy ({query}) to '{path}' (format parquet, {options})")
    return path


def table(name, /, **types):
    columns = ", ".join(f'{{ name = "{column}", type = "{type}", nullable = true }}' for column, type in types.items())
    return f'[map.{name}]\nkey = {{ name = "id", type = "i64" }}\ncolumns = [{columns}]\n'


def source(name, more="", **columns):
    text = f'[source.{name}]\nconnection = "disk"\npath = "{name}*.parquet"\nencoding = "parquet"\nmap = "{name}"\n{more}\n'
    return text + "".join(f"columns.{column} = {json.dumps(expression)}\n" for column, expression in columns.items())


def values(node, name, *columns):
    return sorted(tuple(row[column] for column in ["id", *columns]) for row in node.rows(name))


def test_version_2_is_read_with_every_codec(node):
    node.apply(table("loaded", name="str", x="f64"))
    for at, codec in enumerate(["uncompressed", "snappy", "gzip", "zstd", "lz4_raw", "brotli"]):
        query = f"select {at} * 300 + i as id, if(i % 7 = 0, null, repeat('é', i % 40) || i) as name, i / 7 as x from range(300) t(i)"
        node.run("map", "load", "loaded", write(node, f"second-{codec}", query, f"parquet_version v2, compression {codec}"))
    files = f"'{node.files}/second*.parquet'"
    encodings = duckdb.sql(f"select distinct encodings from parquet_metadata({files}) order by 1").fetchall()
    assert encodings == [("BYTE_STREAM_SPLIT",), ("DELTA_BINARY_PACKED",), ("DELTA_LENGTH_BYTE_ARRAY",)]
    node.apply(table("second", name="str", x="f64") + source("second"))
    node.until_size("second", 1_800)
    assert values(node, "second", "name", "x") == values(node, "loaded", "name", "x") == duckdb.sql(f"from {files} order by id").fetchall()


def test_paths_and_logical_types_give_what_duckdb_gives(node):
    path = write(node, "nested", """select i as id,
        if(i % 5 = 0, null, [{'price': (j / 4)::decimal(20, 2), 'tags': [k || 'x' for k in range(j)]} for j in range(i % 4)]) as items,
        {'ids': [9007199254740993 + i, null], 'doc': json_object('n', i)} as outer_,
        map(['k' || i % 2, 'z'], [{'a': 0, 'b': [i]}, null]) as attributes,
        time '10:00:00' + to_milliseconds(i * 250) as clock, uuid() as token, (4294967295 - i)::uinteger as big
        from range(600) t(i)""")
    columns = {
        "price": ("f64", "items[2].price * 2"),
        "tag": ("str", "items[3].tags[2]"),
        "wide": ("i64", "outer_.ids[1]"),
        "n": ("i64", "outer_.doc.n"),
        "b": ("i64", "attributes.k1.b[1]"),
        "clock": ("str", "clock"),
        "token": ("str", "token"),
        "big": ("i64", "big"),
    }
    map = table("nested", **{name: type for name, (type, _) in columns.items()})
    for struct in "outer_", "items[1]":
        assert "not a single value" in node.rejection(map + source("nested", f'where = "{struct} is null"'))
    node.apply(map + source("nested", **{name: expression for name, (_, expression) in columns.items()}))
    node.until_size("nested", 600)
    casts = ", ".join(f"({expression})::{dict(f64='double', i64='bigint', str='text')[type]}" for type, expression in columns.values())
    assert values(node, "nested", *columns) == duckdb.sql(f"select id, {casts} from '{path}' order by id").fetchall()


def test_lists_pass_through_a_sorting_source_and_a_sink(node):
    lists = """if(id % 7 = 0, null, [9007199254740993 + j for j in range(id % 4)]) as ids, [j || 'é"' for j in range(id % 3)] as tags"""
    path = write(node, "listed", f"select * replace (if(id = 9, [1, null], ids) as ids) from (select *, {lists} from ({shuffled(600)}))")
    columns = 'columns = [{ name = "ids", type = "list<i64>", nullable = true }, { name = "tags", type = "list<str>" },'
    sink = '[sink.listed-out]\nconnection = "disk"\npath = "listed-out"\nmap = "listed"\nsnapshot = true\nmax_age = "1s"\n'
    node.apply(readings("listed").replace("columns = [", columns) + source("listed") + sink)
    node.until_size("listed", 599)
    node.until_size("listed-dead", 1)
    assert "`ids`: element 2 of the list is null" in node.rows("listed-dead")[0]["error"]

    expected = duckdb.sql(f"select id, ids, tags from '{path}' where id <> 9 order by id").fetchall()
    assert values(node, "listed", "ids", "tags") == expected
    written = f"select distinct id, ids, tags from '{node.files}/listed-out/**/*.parquet' order by id"
    eventually(lambda: duckdb.sql(written).fetchall() == expected, (AssertionError, duckdb.IOException))


def shuffled(count):
    """Readings in no order, of which those of a sensor come in pairs of equal times."""
    time = f"epoch_ms({reading(0)['time']} + i // 10 * 30000)"
    return f"select i as id, 's' || i % 5 as sensor, {time} as time, i / 4 as value, '' as note from range({count}) t(i) order by hash(i)"


@pytest.mark.smoke
def test_unsorted_files_give_the_features_of_a_load(node):
    for part in range(2):
        write(node, f"unsorted{part}", f"from ({shuffled(1_500)}) where id // 10 % 2 = {part}")
    node.apply(readings("oracle") + readings("unsorted") + source("unsorted", 'where = "id % 7 <> 0"', note="@id"))
    node.run("map", "load", "oracle", write(node, "oracle", f"from ({shuffled(1_500)}) where id % 7 <> 0"))
    node.until_size("unsorted", node.size("oracle"))
    assert values(node, "unsorted", "n") == values(node, "oracle", "n")
    numbers = duckdb.sql(f"select id, file_row_number + 1 from '{node.files}/unsorted*.parquet' where id % 7 <> 0 order by id")
    assert [(id, int(note.split(":")[-1])) for id, note in values(node, "unsorted", "note")] == numbers.fetchall()


@pytest.mark.long
def test_many_unsorted_files_go_on_after_their_samples(node):
    for part in range(20):
        write(node, f"sampled{part}", f"from ({shuffled(2_000)}) where id % 20 = {part}")
    node.apply(readings("whole") + readings("sampled") + source("sampled"))
    node.run("map", "load", "whole", write(node, "whole", shuffled(2_000)))
    node.until_size("sampled", 2_000)
    assert values(node, "sampled", "n") == values(node, "whole", "n")


@pytest.mark.long
def test_many_overlapping_files_are_read_ahead(node):
    # The first file is longer than one read-ahead.
    for part, (rows, filler) in enumerate([(1_500, 20_000)] + [(1_100, 1)] * 17):
        write(node, f"many{part}", f"select *, repeat('x', {filler}) as filler from ({shuffled(18 * rows)}) where id % 18 = {part} order by id")
    node.apply(readings("many") + source("many", 'where = "id % 35 = 0"', note="substr(filler, 1, 1)"))
    ids = [id for id in range(0, 18 * 1_500, 35) if id < 18 * 1_100 or id % 18 == 0]
    node.until_size("many", len(ids))
    assert values(node, "many", "n") == [(id, n) for n, id in enumerate(ids)]


@pytest.mark.long
def test_a_file_goes_on_in_the_order_in_which_it_was_begun(node):
    for name in "ranked", "stored":
        write(node, name, f"select *, time - to_hours(id % 9) as other from ({shuffled(2_000)})")
    slow, by_split = "max_rate = 20\n", 'order = "split"\n'
    node.apply(readings("ranked") + readings("stored") + source("ranked", slow) + source("stored", slow + by_split))
    eventually(lambda: node.size("ranked") > 0 and node.size("stored") > 0)
    node.restart()
    node.apply(source("ranked", time="other") + source("stored"))
    eventually(lambda: "sort it differently" in str(node.status("ranked")))
    node.apply(source("ranked", by_split + 'where = "id < 1900"'))
    node.until_size("ranked", 1_900)
    assert values(node, "ranked", "n") == [(id, id // 5) for id in range(1_900)]
    node.until_size("stored", 2_000)


def test_the_changes_of_a_key_keep_their_order_when_a_file_is_sorted(node):
    write(node, "changes", f"""select id, 's' as sensor, epoch_ms({reading(0)['time']} + ms) as time, value, __op from (values
        (1, 5, 1, 'insert'), (1, 0, 2, 'update'), (2, 3, 1, 'insert'), (2, 3, 1, 'delete'),
        (3, 4, 1, 'snapshot'), (3, 4, -1, 'update'), (4, 9, 1, 'insert')) t(id, ms, value, __op)""")
    node.apply(mirror("changes") + source("changes", 'where = "value > 0"'))
    eventually(lambda: values(node, "changes", "value") == [(1, 2), (4, 1)])


@pytest.mark.long
def test_a_later_file_with_an_earlier_time_makes_the_event_and_is_reported(node):
    for value, ms in (1, 50_000), (2, 0):
        time = f"epoch_ms({reading(0)['time'] + ms})"
        write(node, f"corrected{value}", f"select 1 as id, 's' as sensor, {time} as time, {value} as value, '' as note")
    node.apply(readings("corrected") + source("corrected"))
    eventually(lambda: "the earliest time is the event" in str(node.status("corrected")["warnings"]))
    assert values(node, "corrected", "value", "n") == [(1, 2, 0)]


@pytest.mark.long
def test_infinity_is_read_and_a_name_in_another_case_is_rejected(node):
    write(node, "endless", "select * from (values (0, timestamp 'infinity', date '-infinity')) t(id, until, since)")
    node.apply(table("endless", until="timestamp", since="timestamp") + source("endless"))
    node.until_size("endless", 1)
    assert values(node, "endless", "until", "since") == [(0, "9999-12-31T23:59:59.999Z", "0001-01-01T00:00:00Z")]
    write(node, "capital", 'select 0 as id, 1.5::double as "X"')
    (node.files / "capital.csv").write_text("id,X\n0,1.5\n")
    for text in source("capital"), source("capital").replace("parquet", "csv"):
        assert "`X` in place of `x`" in node.rejection(table("capital", x="f64") + text)
