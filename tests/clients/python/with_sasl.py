"""The Python Kafka clients and `daybook` with TLS and sign-in: `with_sasl.py LIBRARY --list | ADDRESS [SCENARIO…]`.

`with_sasl.py provision ADDRESS` creates what the scenarios of all Kafka clients expect: the user alice with the
password `alice-password`, and all rights on names that start with `team.` for her, for carol, who has a certificate,
and for the OAuth clients `service` and `service-brief`.
"""

import asyncio
import base64
import json
import os
import ssl
import subprocess
import sys
import time
import urllib.request

import aiokafka.abc
import confluent_kafka
import kafka
from confluent_kafka import admin as confluent_admin
from kafka.net.sasl.oauth import AbstractTokenProvider

from harness import PROGRAM
from harness.paths import bench_program
from scenario import PATIENCE_S, equal, eventually, fails, main, scenario

CERTS = os.environ.get("CLIENTS_CERTS")
PASSWORD = "alice-password"
VALUE = b"0123456789" * 10_000


def token(client_id, scope):
    basic = base64.b64encode(f"{client_id}:secret".encode()).decode()
    request = urllib.request.Request(os.environ["CLIENTS_OIDC"], f"grant_type=client_credentials&scope={scope}".encode(),
                                     {"Authorization": f"Basic {basic}"})
    return json.load(urllib.request.urlopen(request))["access_token"]


class Library:
    """`round_trip(topic, mechanism, user, secret)` writes VALUE and returns what it reads back. For OAUTHBEARER the
    secret is the scope to request. Without a mechanism, the user's certificate is used."""

    lacks = {}

    def __init__(self, bootstrap, name):
        self.bootstrap, self.topic = bootstrap, f"team.{name}-{time.time_ns()}"

    def close(self):
        pass


class Confluent(Library):
    def settings(self, mechanism, user, secret):
        settings = {"bootstrap.servers": self.bootstrap, "ssl.ca.location": f"{CERTS}/ca.pem"}
        if not mechanism:
            return settings | {"security.protocol": "SSL", "ssl.certificate.location": f"{CERTS}/{user}.pem",
                               "ssl.key.location": f"{CERTS}/{user}.key"}
        settings |= {"security.protocol": "SASL_SSL", "sasl.mechanism": mechanism}
        if mechanism != "OAUTHBEARER":
            return settings | {"sasl.username": user, "sasl.password": secret}
        oidc = {"method": "oidc", "client.id": user, "client.secret": "secret", "scope": secret,
                "token.endpoint.url": os.environ["CLIENTS_OIDC"]}
        return settings | {f"sasl.oauthbearer.{key}": value for key, value in oidc.items()}

    def round_trip(self, topic, *credentials):
        outcomes = []
        producer = confluent_kafka.Producer(self.settings(*credentials) | {"error_cb": outcomes.append})
        producer.produce(topic, VALUE, on_delivery=lambda error, _: outcomes.append(error))
        eventually("a delivery report", lambda: producer.poll(0) and outcomes)
        if outcomes[0] is not None:
            producer.purge()
            producer.close()
            raise confluent_kafka.KafkaException(outcomes[0])
        with confluent_kafka.Consumer(self.settings(*credentials) | {
                "group.id": topic, "auto.offset.reset": "earliest", "fetch.wait.max.ms": 20}) as consumer:
            consumer.subscribe([topic])
            return consumer.poll(PATIENCE_S).value()

    def error_name(self, error):
        name = error.args[0].name()
        return "SASL_AUTHENTICATION_FAILED" if name == "_AUTHENTICATION" else name


class KafkaPython(Library):
    lacks = dict.fromkeys(["wrong_password", "wrong_token"], "it reports a failed sign-in only as a failed bootstrap")

    class Token(AbstractTokenProvider):
        def __init__(self, value):
            self.value = value

        def token(self):
            return self.value

    def settings(self, mechanism, user, secret):
        context = ssl.create_default_context(cafile=f"{CERTS}/ca.pem")
        settings = {"bootstrap_servers": self.bootstrap, "ssl_context": context}
        if not mechanism:
            context.load_cert_chain(f"{CERTS}/{user}.pem", f"{CERTS}/{user}.key")
            return settings | {"security_protocol": "SSL"}
        settings |= {"security_protocol": "SASL_SSL", "sasl_mechanism": mechanism}
        if mechanism == "OAUTHBEARER":
            return settings | {"sasl_oauth_token_provider": self.Token(token(user, secret))}
        return settings | {"sasl_plain_username": user, "sasl_plain_password": secret}

    def round_trip(self, topic, *credentials):
        settings = self.settings(*credentials)
        with kafka.KafkaProducer(**settings) as producer:
            producer.send(topic, VALUE).get(PATIENCE_S)
        with kafka.KafkaConsumer(topic, group_id=topic, auto_offset_reset="earliest", fetch_max_wait_ms=20,
                                 consumer_timeout_ms=PATIENCE_S * 1000, **settings) as consumer:
            return next(consumer).value

    def error_name(self, error):
        return getattr(error, "message", repr(error))


class Aiokafka(KafkaPython):
    class Token(aiokafka.abc.AbstractTokenProvider):
        def __init__(self, value):
            self.value = value

        async def token(self):
            return self.value

    def round_trip(self, topic, *credentials):
        async def run(settings):
            async with aiokafka.AIOKafkaProducer(**settings) as producer:
                await producer.send_and_wait(topic, VALUE)
            async with aiokafka.AIOKafkaConsumer(topic, group_id=topic, auto_offset_reset="earliest", fetch_max_wait_ms=20,
                                                 **settings) as consumer:
                return (await consumer.getone()).value

        return asyncio.run(asyncio.wait_for(run(self.settings(*credentials)), PATIENCE_S))


class Daybook(Library):
    def round_trip(self, topic, mechanism, user, secret):
        words = ["--bootstrap", self.bootstrap, "--ca", f"{CERTS}/ca.pem"]
        if not mechanism:
            words += ["--client-cert", f"{CERTS}/{user}.pem", "--client-key", f"{CERTS}/{user}.key"]
        elif mechanism == "OAUTHBEARER":
            words += ["--api-token", token(user, secret)]
        else:
            words += ["--sasl-mechanism", mechanism, "--user", user, "--password", secret]
        sign_in = [bench_program(PROGRAM), "sign-in", "--seconds", "0.002"]
        for program, *command in [[PROGRAM, "produce", topic], sign_in, [PROGRAM, "consume", topic]]:
            ran = subprocess.run([program, *words, *command], input=VALUE, capture_output=True, timeout=PATIENCE_S)
            if ran.returncode != 0:
                raise RuntimeError(ran.stderr.decode())
        return ran.stdout.strip()

    def error_name(self, error):
        names = {"cannot sign in": "SASL_AUTHENTICATION_FAILED", "daybook acl allow": "TOPIC_AUTHORIZATION_FAILED"}
        return next((name for text, name in names.items() if text in str(error)), str(error))


def works(client, *credentials):
    equal(VALUE, client.round_trip(client.topic, *credentials), "the record")


def is_refused(client, *credentials):
    fails(client, "SASL_AUTHENTICATION_FAILED", str(credentials), lambda: client.round_trip(client.topic, *credentials))


@scenario
def plain(client):
    works(client, "PLAIN", "alice", PASSWORD)


@scenario
def scram_256(client):
    works(client, "SCRAM-SHA-256", "alice", PASSWORD)


@scenario
def scram_512(client):
    works(client, "SCRAM-SHA-512", "alice", PASSWORD)


@scenario
def oauthbearer(client):
    works(client, "OAUTHBEARER", "service", "daybook")


@scenario
def certificate(client):
    works(client, None, "carol", None)


@scenario
def wrong_password(client):
    is_refused(client, "SCRAM-SHA-256", "alice", "wrong")


@scenario
def wrong_token(client):
    is_refused(client, "OAUTHBEARER", "service-elsewhere", "daybook")
    is_refused(client, "OAUTHBEARER", "service", "other")


@scenario
def denied(client):
    fails(client, "TOPIC_AUTHORIZATION_FAILED", "another topic", lambda: client.round_trip("secret", "PLAIN", "alice", PASSWORD))


def provision(bootstrap):
    admin = confluent_admin.AdminClient(Confluent(bootstrap, "").settings("PLAIN", "admin", os.environ["CLIENTS_PASSWORD"]))
    for mechanism in ["SCRAM_SHA_256", "SCRAM_SHA_512"]:
        info = confluent_admin.ScramCredentialInfo(confluent_admin.ScramMechanism[mechanism], 4096)
        change = confluent_admin.UserScramCredentialUpsertion("alice", info, PASSWORD.encode())
        admin.alter_user_scram_credentials([change])["alice"].result()
    acls = [confluent_admin.AclBinding(resource, "team.", "PREFIXED", f"User:{user}", "*", "ALL", "ALLOW")
            for resource in ["TOPIC", "GROUP", "TRANSACTIONAL_ID"] for user in ["alice", "carol", "service", "service-brief"]]
    for created in admin.create_acls(acls).values():
        created.result()


if __name__ == "__main__":
    if sys.argv[1] == "provision":
        provision(sys.argv[2])
    else:
        main({"confluent": Confluent, "kafka-python": KafkaPython, "aiokafka": Aiokafka, "daybook": Daybook}[sys.argv.pop(1)])
