"""The faults that a source with one task must outlast. Each takes a cluster of three nodes whose source is called `in`."""

from contextlib import contextmanager

from harness import Node, eventually


def node_of(cluster, connector="in"):
    """The node that runs a connector, once it is the only one."""

    def check():
        names = cluster.status(connector)["nodes"]
        assert len(names) == 1, names
        return next(node for node in cluster.nodes if node.name == names[0])

    return eventually(check)


@contextmanager
def taken_over(cluster, connector="in", stop=Node.pause, start=Node.resume):
    """Stops the node of a connector until the end of the block, which begins when another node has it. Yields a node that is up."""
    stale = node_of(cluster, connector)
    other = next(node for node in cluster.nodes if node is not stale)
    stop(stale)
    try:
        eventually(lambda: cluster.status(connector, other)["nodes"] not in ([], [stale.name]))
        yield other
    finally:
        start(stale)
    cluster.until_ready()


def kill_the_reader(cluster):
    node = node_of(cluster)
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
