// Confluent's serializers for Node. ../python/with_serializers.py describes the input and the output.
"use strict";

const packages = require("node:module").createRequire(`${process.env.NODE_PACKAGES}/../serializers/package.json`);
const registry = packages("@confluentinc/schemaregistry");
const { create, createFileRegistry, fromBinary } = packages("@bufbuild/protobuf");
const { FileDescriptorProtoSchema } = packages("@bufbuild/protobuf/wkt");

const CLASSES = { AVRO: "Avro", JSON: "Json", PROTOBUF: "Protobuf" };
const { VALUE } = registry.SerdeType;

async function run({ topic, format, schema, row, value }) {
  const client = new registry.SchemaRegistryClient({ baseURLs: process.argv[2].split(","), retriesWaitMs: 10, retriesMaxWaitMs: 50 });
  if (value) {
    return new registry[`${CLASSES[format]}Deserializer`](client, VALUE, {}).deserialize(topic, Buffer.from(value, "base64"));
  }

  if (format === "PROTOBUF") {
    const file = fromBinary(FileDescriptorProtoSchema, Buffer.from(schema, "base64"));
    const order = createFileRegistry(file, () => undefined).getMessage("shop.Order");
    const serializer = new registry.ProtobufSerializer(client, VALUE, { autoRegisterSchemas: true });
    serializer.registry.add(order);
    return (await serializer.serialize(topic, create(order, row))).toString("base64");
  }

  await client.register(`${topic}-value`, { schemaType: format, schema });
  const serializer = new registry[`${CLASSES[format]}Serializer`](client, VALUE, { useLatestVersion: true });
  return (await serializer.serialize(topic, row)).toString("base64");
}

Promise.all(JSON.parse(require("node:fs").readFileSync(0)).map(run)).then((results) => console.log(JSON.stringify(results)));
