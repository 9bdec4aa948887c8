"""Apache Kafka, from the jars that bench/kafka/pom.xml names. The variable KAFKA_VERSION selects another version."""

import os

from harness import install
from harness.paths import ROOT
from harness.ports import free_port
from harness.process import run
from harness.server import Server

SOURCE = ROOT / "bench" / "kafka"
# Nodes with the same id form a cluster if their properties name each other.
CLUSTER_ID = "ZGF5Ym9vay1iZW5jaG1hcg"
READY_MESSAGE = "Kafka Server started"
# Those of Kafka's start script, so that benchmarks measure a normal installation.
HEAP_OPTIONS = "-Xmx1G -Xms1G"
JAVA_OPTIONS = ["-server", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20", "-XX:InitiatingHeapOccupancyPercent=35", "-XX:+ExplicitGCInvokesConcurrent"]


def class_path():
    """Installs the jars of the broker and its tools once."""
    if version := os.environ.get("KAFKA_VERSION"):
        return install.jars(SOURCE, f"-Dkafka.version={version}", home=install.PEERS / f"kafka-{version}")
    return install.jars(SOURCE, home=install.PEERS / "kafka")


def java(options, *words):
    return ["java", *options, "-Djava.awt.headless=true", f"-Dlog4j2.configurationFile={SOURCE / 'log4j2.properties'}", "-cp", class_path(), *words]


class Kafka(Server):
    """One node that is broker and controller. It has Kafka's defaults, except for `properties` and what a single node requires."""

    # The words before the program, such as a command that enters a namespace.
    launcher = ()
    # More arguments for the tool that formats the directory.
    format_arguments = ()

    def __init__(self, directory, properties=()):
        super().__init__(directory)
        self.address, self.controller_address = f"127.0.0.1:{self.port}", f"127.0.0.1:{free_port()}"
        self.java_options = [*os.environ.get("KAFKA_HEAP_OPTS", HEAP_OPTIONS).split(), *JAVA_OPTIONS]
        self.environment = dict(os.environ)
        self.properties = {
            "process.roles": "broker,controller",
            "node.id": 1,
            "listeners": f"PLAINTEXT://{self.address},CONTROLLER://{self.controller_address}",
            "advertised.listeners": f"PLAINTEXT://{self.address}",
            "controller.listener.names": "CONTROLLER",
            "controller.quorum.voters": f"1@{self.controller_address}",
            "log.dirs": self.directory / "log",
            "offsets.topic.replication.factor": 1,
            "transaction.state.log.replication.factor": 1,
            "transaction.state.log.min.isr": 1,
            "share.coordinator.state.topic.replication.factor": 1,
            "share.coordinator.state.topic.min.isr": 1,
        } | dict(properties)

    @classmethod
    def install(cls):
        class_path()

    def start(self):
        self.directory.mkdir(parents=True, exist_ok=True)
        config = self.directory / "server.properties"
        config.write_text("".join(f"{name}={value}\n" for name, value in self.properties.items()))
        if not (self.directory / "log" / "meta.properties").exists():
            tool = java(["-Xmx256M", "-XX:TieredStopAtLevel=1"], "kafka.tools.StorageTool")
            run(*tool, "format", "--config", config, f"--cluster-id={CLUSTER_ID}", *self.format_arguments)

        self.log.touch()
        earlier_starts = self.starts()
        self.spawn(*self.launcher, *java(self.java_options, "kafka.Kafka", config), is_ready=lambda: self.starts() > earlier_starts, env=self.environment)
        return self

    def starts(self):
        return self.log.read_text(errors="replace").count(READY_MESSAGE)
