"""Runs each scenario with each client. `src/docs/reference/clients.md` is the contract that they check."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from client import PATIENCE, Driver, Remote
from node import BINARY, Node

HERE = Path(__file__).parent
JAVA = HERE.parents[1] / "java"
QUICK_JVM = "-XX:TieredStopAtLevel=1"


def java_command():
    jars = JAVA / "target/runtime.classpath"
    goals = ["compile", "dependency:build-classpath", "-DincludeScope=runtime", f"-Dmdep.outputFile={jars}"]
    subprocess.run(["mvn", "-B", "-q", *goals], cwd=JAVA, env={"MAVEN_OPTS": QUICK_JVM} | os.environ, check=True)
    return ["java", QUICK_JVM, "-cp", f"{JAVA}/target/classes:{jars.read_text()}", HERE / "drivers/Driver.java"]


COMMANDS = {
    "rust": lambda: [BINARY.parent / "examples/contract-driver"],
    "python": lambda: [sys.executable, "-m", "drivers.driver"],
    "python-asyncio": lambda: [sys.executable, "-m", "drivers.driver", "--asyncio"],
    "java": java_command,
}


@pytest.fixture(scope="session", params=COMMANDS)
def language(request):
    return request.param


@pytest.fixture(scope="session")
def driver(language):
    driver = Driver(COMMANDS[language]())
    yield driver
    driver.stop()


@pytest.fixture(scope="session")
def node():
    with Node() as node:
        yield node.start()


@pytest.fixture(scope="session")
def guarded():
    """A node with users."""
    with Node() as node:
        node.start().add_user("all")
        yield node


@pytest.fixture
def own():
    """A node for one scenario, which starts it."""
    with Node() as node:
        yield node


@pytest.fixture
def connect(driver):
    """Makes clients, and closes them after the scenario."""
    clients = []

    def connect(node, timeout_ms=PATIENCE.seconds * 1_000, **options):
        clients.append(Remote(driver).connect(address=node.address, timeout_ms=timeout_ms, **options))
        return clients[-1]

    yield connect
    for client in clients:
        client.close()


@pytest.fixture
def name(node):
    return node.create_map()


@pytest.fixture
def rows(node, connect, name):
    return connect(node).map(name=name)
