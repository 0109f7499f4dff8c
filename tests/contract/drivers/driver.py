"""Runs the requests of `../client.py` with the Python package: in threads, or with `--asyncio` in tasks."""

import asyncio
import json
import sys
from concurrent.futures import ThreadPoolExecutor

import tagged

import embergrid

IS_ASYNC = "--asyncio" in sys.argv
CLASSES = {
    embergrid.InvalidError: "invalid",
    embergrid.NotFoundError: "not_found",
    embergrid.ConflictError: "conflict",
    embergrid.UnavailableError: "unavailable",
    embergrid.DeadlineError: "deadline",
    embergrid.UnauthenticatedError: "unauthenticated",
    embergrid.DeniedError: "denied",
}
objects = [None]


class Supplier:
    token = None
    calls = 0

    def __call__(self):
        self.calls += 1
        return self.token

    async def supply(self, token):
        """Returns once the client has polled the token: the second call shows that the first has ended."""
        self.token = token
        calls = self.calls
        while self.calls < calls + 2:
            await asyncio.sleep(0.01)


SUPPLIER = Supplier()


async def run(method, *arguments, **options):
    return await (method(*arguments, **options) if IS_ASYNC else asyncio.to_thread(method, *arguments, **options))


def keep(made):
    objects.append(made)
    return {"object": len(objects) - 1}


def stored(row):
    return None if row is None else {"version": row.version, "value": row}


def class_of(error):
    return CLASSES.get(type(error), repr(error))


async def each(batch, encode):
    try:
        results, errors = await batch, {}
    except embergrid.BatchError as error:
        results, errors = error.results, error.errors
    return [class_of(errors[at]) if at in errors else encode(result) for at, result in enumerate(results)]


async def write_all(method, rows):
    if isinstance(rows[0][1], bytes):
        return await each(run(method, dict(rows)), bool)
    try:
        absent, errors = getattr(await run(method, [row | {"id": key} for key, row in rows]), "absent", []), {}
    except (embergrid.PutAllError, embergrid.UpdateAllError) as error:
        absent, errors = [], error.errors
    results = ["not_found" if key in absent else True for key, _ in rows]
    return [class_of(errors[at]) if at in errors else result for at, result in enumerate(results)]


async def dispatch(target, call, arguments):
    match call:
        case "connect":
            if arguments.pop("supplier", False):
                SUPPLIER.token, arguments["token"] = arguments["token"], SUPPLIER
            return keep(await run(embergrid.connect_async if IS_ASYNC else embergrid.connect, **arguments))
        case "supply":
            return await SUPPLIER.supply(**arguments)
        case "token":
            return target.token
        case "with_idempotency_key":
            return keep(target.with_idempotency_key(arguments["name"]))
        case "put_all" | "update_all":
            return await write_all(getattr(target, call), **arguments)
    result = run(getattr(target, call), **arguments)
    match call:
        case "map" | "subscribe":
            return keep(await result)
        case "put":
            return (await result).version
        case "get" | "execute":
            return stored(await result)
        case "get_all" | "execute_all":
            return await each(result, stored)
        case "query":
            return len(await result)
        case "remove":
            return bool(await result)
        case "next":
            return (event := await result) and [event.kind, stored(event.row)]
    return await result


async def answer(id, on, call, **given):
    arguments = {
        name.removesuffix("_ms"): value / 1_000 if name.endswith("_ms") else value for name, value in given.items()
    }
    try:
        reply = {"result": tagged.encode(await dispatch(objects[on], call, arguments))}
    except Exception as error:
        reply = {"error": class_of(error), "message": str(error)}
    print(json.dumps(reply | {"id": id}), flush=True)


async def main():
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(32))
    tasks = []
    while line := await asyncio.to_thread(sys.stdin.readline):
        tasks.append(asyncio.create_task(answer(**json.loads(line, object_hook=tagged.decode))))


asyncio.run(main())
