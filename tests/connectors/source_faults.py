"""The faults that a source with one task must outlast. Each takes a cluster of three nodes whose source is called `in`."""

from contextlib import contextmanager

from harness import eventually


def reading_node(cluster):
    """The node that runs the source, once it is the only one."""

    def check():
        names = cluster.status("in")["nodes"]
        assert len(names) == 1, names
        return next(node for node in cluster.nodes if node.name == names[0])

    return eventually(check)


@contextmanager
def taken_over(cluster):
    """Stops the reading node until the end of the block, which begins when another node has the source. Yields that node."""
    stale = reading_node(cluster)
    other = next(node for node in cluster.nodes if node is not stale)
    stale.pause()
    try:
        eventually(lambda: cluster.status("in", other)["nodes"] not in ([], [stale.name]))
        yield other
    finally:
        stale.resume()


def kill_the_reader(cluster):
    node = reading_node(cluster)
    node.kill()
    node.start()
    cluster.until_ready()


def kill_all(cluster):
    cluster.restart()


def pause_the_reader(cluster):
    with taken_over(cluster) as other:
        eventually(lambda: cluster.status("in", other)["state"] == "running")


def join(cluster):
    cluster.join()
    cluster.until_ready()


NODE_FAULTS = [kill_the_reader, kill_all, pause_the_reader, join]


def until_flowing(cluster):
    """Waits until the source is seen to commit records."""
    counts = []

    def check():
        status = cluster.status("in")
        counts.append(status["records"])
        assert status["state"] == "running" and len(counts) > 1 and counts[-1] > counts[-2], status

    eventually(check)
