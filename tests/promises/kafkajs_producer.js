// Runs the commands of kafkajs_producer.py. Each line of the input is a command and a name, and is answered with a line of JSON.
"use strict";

process.env.KAFKAJS_NO_PARTITIONER_WARNING = "1";
const { Kafka, logLevel } = require("node:module").createRequire(`${process.env.NODE_PACKAGES}/`)("kafkajs");

const WAIT_MS_MAX = 120_000;
const topic = "orders";
const partitions = [...Array(Number(process.argv[3])).keys()];
const retry = { initialRetryTime: 50, maxRetryTime: 500, retries: 200 };
const kafka = new Kafka({ brokers: process.argv[2].split(","), logLevel: logLevel.NOTHING, retry });
const producer = kafka.producer();

const toAllPartitions = (name) => ({ topic, messages: partitions.map((partition) => ({ partition, value: `${name} ${partition}` })) });

async function inTransaction(name, end) {
  const transactional = kafka.producer({ transactionalId: name });
  await transactional.connect();
  const transaction = await transactional.transaction();
  await transaction.send(toAllPartitions(name));
  await transaction[end]();
  await transactional.disconnect();
}

let sending;

const commands = {
  // With open connections and known leaders, the requests are written before the next turn of the event loop.
  begin(name) {
    sending = commands.send(name);
    return new Promise((resolve) => setImmediate(resolve));
  },
  finish: () => sending,
  send: (name) => producer.send(toAllPartitions(name)),
  abort: (name) => inTransaction(name, "abort"),
  commit: (name) => inTransaction(name, "commit"),

  // Writes a last record to each partition, and returns the committed values before them.
  async read(name) {
    const consumer = kafka.consumer({ groupId: "readers", maxWaitTimeInMs: 100 });
    await consumer.subscribe({ topic, fromBeginning: true });
    await commands.send(name);

    const values = [];
    const ended = new Set();
    await new Promise((resolve, reject) => {
      const eachMessage = async ({ partition, message }) => {
        if (!String(message.value).startsWith(name)) values.push(String(message.value));
        else if (ended.add(partition).size === partitions.length) resolve();
      };
      consumer.run({ eachMessage }).catch(reject);
    });
    return values;
  },
};

async function main() {
  await producer.connect();
  for await (const line of require("node:readline").createInterface({ input: process.stdin })) {
    const [command, name] = line.split(" ");
    const deadline = setTimeout(() => fail(`"${line}" has not ended`), WAIT_MS_MAX);
    console.log(JSON.stringify((await commands[command](name)) ?? null));
    clearTimeout(deadline);
  }
  process.exit(0);
}

function fail(error) {
  console.error(error);
  process.exit(1);
}

main().catch(fail);
