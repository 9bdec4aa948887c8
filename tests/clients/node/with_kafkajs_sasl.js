// KafkaJS with TLS and sign-in. ../python/with_sasl.py creates the users and rules.
"use strict";

const { readFileSync } = require("node:fs");
const { createRequire } = require("node:module");
process.env.KAFKAJS_NO_PARTITIONER_WARNING = "1";
const { Kafka, logLevel } = createRequire(`${process.env.NODE_PACKAGES}/`)("kafkajs");
const { equal, main, soon } = require("./scenario.js");

const pem = (name) => readFileSync(`${process.env.CLIENTS_CERTS}/${name}`);
const alice = (mechanism, password = "alice-password") => ({ mechanism, username: "alice", password });

async function oauthBearerProvider() {
  const body = new URLSearchParams({ grant_type: "client_credentials", scope: "daybook" });
  const headers = { authorization: `Basic ${btoa("service:secret")}` };
  const response = await fetch(process.env.CLIENTS_OIDC, { method: "POST", headers, body });
  return { value: (await response.json()).access_token };
}

// Writes a record and reads it in a group. Without `sasl`, uses carol's certificate.
async function roundTrip({ address, topic }, sasl) {
  const ssl = { ca: [pem("ca.pem")], ...(sasl ? {} : { cert: pem("carol.pem"), key: pem("carol.key") }) };
  const kafka = new Kafka({ brokers: [address], ssl, sasl, logLevel: logLevel.NOTHING });
  const [producer, consumer] = [kafka.producer(), kafka.consumer({ groupId: topic, maxWaitTimeInMs: 20 })];
  try {
    await producer.connect();
    await producer.send({ topic, messages: [{ value: topic }] });
    await consumer.connect();
    await consumer.subscribe({ topic, fromBeginning: true });
    const { message } = await soon(new Promise((eachMessage) => consumer.run({ eachMessage })), "the record");
    equal(topic, `${message.value}`, "the record");
  } finally {
    await Promise.all([producer.disconnect(), consumer.disconnect()]);
  }
}

main(
  {
    plain: (at) => roundTrip(at, alice("plain")),
    scram_256: (at) => roundTrip(at, alice("scram-sha-256")),
    scram_512: (at) => roundTrip(at, alice("scram-sha-512")),
    oauthbearer: (at) => roundTrip(at, { mechanism: "oauthbearer", oauthBearerProvider }),
    certificate: (at) => roundTrip(at),
    async wrong_password(at) {
      const error = await roundTrip(at, alice("scram-sha-256", "wrong")).catch((error) => error);
      equal("KafkaJSSASLAuthenticationError", error?.name, "the error");
    },
    async denied(at) {
      const error = await roundTrip({ ...at, topic: "secret" }, alice("plain")).catch((error) => error);
      equal("TOPIC_AUTHORIZATION_FAILED", error?.cause?.type, "the error");
    },
  },
  (address, name) => ({ address, topic: `team.${name}-${Date.now()}`, close: async () => {} }),
);
