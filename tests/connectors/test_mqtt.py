"""The MQTT source against mosquitto."""

import json

from harness import PASSWORD, check_readings, reading, readings
from paho.mqtt import publish


def connection(mqtt, secret="password"):
    return f'[connection.mqtt]\ntype = "mqtt"\nhost = "127.0.0.1"\nport = {mqtt.port}\nuser = "grid"\npassword = {{ secret = "{secret}" }}\n'


def send(mqtt, payloads):
    messages = [{"topic": "plant/1", "payload": payload, "qos": 1} for payload in payloads]
    publish.multiple(messages, "127.0.0.1", mqtt.port, auth={"username": "grid", "password": PASSWORD})


def test_no_message_is_lost_and_a_repeat_is_no_event(three, mqtt):
    def send_readings(first, end):
        send(mqtt, [json.dumps(reading(number)) for number in range(first, end)])

    assert "password" in three.refusal(connection(mqtt, "wrong"))
    three.apply(readings() + connection(mqtt) + '[source.in]\nconnection = "mqtt"\ntopic = "plant/#"\nmap = "readings"\n')
    send_readings(0, 1000)
    for node in three.nodes:
        node.kill()
    send_readings(1000, 2000)
    three.restart()
    send(mqtt, ["not JSON"])
    send_readings(1900, 3000)
    three.until_size("readings", 3000)
    check_readings(three.rows("readings"), 3000)
    assert three.size("in-dead") >= 1
