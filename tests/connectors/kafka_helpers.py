"""What the tests of Kafka share."""

from clients import producer
from harness import PATIENCE_S, eventually


def connection(kafka):
    return f'[connection.kafka]\ntype = "kafka"\nbrokers = ["{kafka.address}"]\n'


def source(topic, more="", name="in"):
    return f'[source.{name}]\nconnection = "kafka"\ntopic = "{topic}"\nmap = "readings"\n{more}\n'


def sink(topic, map="readings"):
    return f'[sink.out]\nconnection = "kafka"\ntopic = "{topic}"\nmap = "{map}"\n'


def send(kafka, topic, records):
    """Sends records that are given as the arguments of `Producer.produce`."""
    client = producer(kafka)
    for record in records:
        client.produce(topic, **record)
    assert client.flush(PATIENCE_S) == 0


def until_error(grid, connector, state, text):
    def check():
        status = grid.status(connector)
        assert status["state"] == state and text in status["error"], status

    eventually(check)
