// `squares.js PACKAGES BOOTSTRAP TOPIC`: a microservice that squares numbers, and a client that prints its replies.
"use strict";

const [packages, bootstrap, topic] = process.argv.slice(2);
const installed = require("node:module").createRequire(`${packages}/`);
const { Controller, Module } = installed("@nestjs/common");
const { NestFactory } = installed("@nestjs/core");
const { ClientKafka, MessagePattern, Transport } = installed("@nestjs/microservices");
const { firstValueFrom } = installed("rxjs");

class Squares {
  square({ number }) {
    return { square: number * number };
  }
}
class Application {}

// The calls that TypeScript generates for decorators.
MessagePattern(topic)(Squares.prototype, "square", Object.getOwnPropertyDescriptor(Squares.prototype, "square"));
Controller()(Squares);
Module({ controllers: [Squares] })(Application);

async function main() {
  const options = () => ({
    client: { brokers: [bootstrap] },
    consumer: { groupId: topic, maxWaitTimeInMs: 100 },
    subscribe: { fromBeginning: true },
  });
  const service = await NestFactory.createMicroservice(Application, { transport: Transport.KAFKA, options: options() });
  await service.listen();
  const client = new ClientKafka(options());
  client.subscribeToResponseOf(topic);
  await client.connect();
  const replies = await Promise.all([1, 2, 3, 4, 5].map((number) => firstValueFrom(client.send(topic, { number }))));
  console.log("replies:", ...replies.map((reply) => `${reply.square}`));
  await client.close();
  await service.close();
}

main();
