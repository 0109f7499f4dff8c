"""Apply, get, list and delete."""

import asyncio
from dataclasses import replace

import pytest

import embergrid
from embergrid import Column, Key, MapSpec


@pytest.mark.smoke
def test_a_resource_from_its_creation_to_its_deletion(grid, name):
    spec = MapSpec(name, key=Key("id", "i64"), columns=[Column("x", "f64")])
    assert grid.apply(spec, dry_run=True)[0].outcome == "created"
    with pytest.raises(embergrid.NotFoundError):
        grid.get("map", name)
    (created,) = grid.apply(spec)
    assert (created.outcome, created.token) == ("created", None)
    assert created.resource == grid.get("map", name)
    assert created.resource in grid.resources("map")
    assert [each.outcome for each in grid.apply(grid.spec(MapSpec, name))] == ["unchanged"]

    (changed,) = grid.apply(replace(spec, ttl="1d"))
    assert (changed.outcome, changed.diff) == ("changed", ['+ ttl = "1d"'])
    assert repr(changed).startswith(f'map {name}: changed\n  + ttl = "1d"\n')
    grid.delete("map", name)
    assert name not in grid.maps()


def test_a_directory_is_applied_whole_or_not_at_all(address, name, tmp_path):
    async def scenario():
        async with await embergrid.connect_async(address, timeout=120) as grid:
            (tmp_path / "a.toml").write_text(f"[map.{name}]\nkind = 'plain'\n")
            (tmp_path / "b.toml").write_text(f"[map.{name}-b]\nkind = 'plain'\nttll = '1d'\n")
            (tmp_path / ".old.toml").write_text("not TOML")
            with pytest.raises(embergrid.InvalidError, match="b.toml:3"):
                await grid.apply(tmp_path)
            assert [each.outcome for each in await grid.apply(tmp_path / "a.toml")] == ["created"]
            await grid.delete("map", name)

    asyncio.run(scenario())


def test_the_text_of_a_file_is_not_taken_for_its_path(grid):
    with pytest.raises(embergrid.InvalidError, match="from_toml"):
        grid.apply("[map.cards]\nkind = 'plain'\n" * 20)


def test_any_administrative_call_is_made_by_its_name(grid):
    partitions = grid.call("Status", partitions=True)["partitions"]
    assert len(partitions["each"]) == partitions["total"]
    with pytest.raises(embergrid.InvalidError, match="did you mean `Status`"):
        grid.call("Statsu")
    with pytest.raises(embergrid.InvalidError, match="`partitions`: invalid type"):
        grid.call("Status", partitions="yes")
