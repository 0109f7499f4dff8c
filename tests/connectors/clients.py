"""Other projects' clients, through which the tests write to the servers and read from them."""

import json

import duckdb
import psycopg
from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from harness import PASSWORD, PATIENCE_S, eventually


def create_topic(kafka, topic, partitions=1, **config):
    admin = AdminClient({"bootstrap.servers": kafka.address})
    eventually(lambda: admin.create_topics([NewTopic(topic, partitions, 1, config=config)])[topic].result(), KafkaException)
    eventually(lambda: topic in admin.list_topics(timeout=PATIENCE_S).topics)


def producer(kafka, **settings):
    return Producer({"bootstrap.servers": kafka.address, "enable.idempotence": True, **settings})


def produce(kafka, topic, records, key=None):
    """Sends bytes as they are, and anything else as JSON."""
    client = producer(kafka, **{"queue.buffering.max.messages": 1_000_000})
    for record in records:
        client.produce(topic, record if isinstance(record, bytes) else json.dumps(record), key and record[key])
    assert client.flush(PATIENCE_S) == 0


def consume(kafka, topic):
    """The committed records of a topic, each partition's in order."""
    settings = {"group.id": "tests", "isolation.level": "read_committed", "enable.partition.eof": True}
    client = Consumer({"bootstrap.servers": kafka.address, "enable.auto.commit": False, "fetch.wait.max.ms": 20, **settings})
    unread = set(client.list_topics(topic, PATIENCE_S).topics[topic].partitions)
    client.assign([TopicPartition(topic, partition, -2) for partition in unread])
    records = []
    while unread:
        message = client.poll(PATIENCE_S)
        if not message.error():
            records.append(message)
        elif message.error().code() == KafkaError._PARTITION_EOF:
            unread.discard(message.partition())
    client.close()
    return records


def connect(postgres):
    settings = dict(host="127.0.0.1", port=postgres.port, user="grid", password=PASSWORD, dbname="postgres", autocommit=True)
    return eventually(lambda: psycopg.connect(**settings, sslmode="disable", row_factory=psycopg.rows.dict_row), psycopg.OperationalError)


def sql(postgres, statement):
    with connect(postgres) as connection:
        cursor = connection.execute(statement)
        return cursor.fetchall() if cursor.description else None


def parquet_rows(directory, columns):
    """The rows of all files, in their order."""
    files = sorted(map(str, directory.glob("*.parquet")))
    return duckdb.sql(f"select {columns} from read_parquet({files})").fetchall() if files else []
