// Confluent's JavaScript serializers over kafkajs. Runs the job of rig/schema_clients.py on standard input, and prints its result.
'use strict';
const fs = require('node:fs');
const https = require('node:https');
const protobuf = require('@bufbuild/protobuf');
const { FileDescriptorSetSchema } = require('@bufbuild/protobuf/wkt');
const { Kafka, logLevel } = require('kafkajs');
// The package's index also loads the cloud SDKs, which package.json leaves out.
const confluent = (module) => require(`@confluentinc/schemaregistry/dist/${module}`);
const { SchemaRegistryClient } = confluent('schemaregistry-client');
const { RestError } = confluent('rest-error');
const { SerdeType, HeaderSchemaIdSerializer } = confluent('serde/serde');
const { AvroSerializer, AvroDeserializer } = confluent('serde/avro');
const { JsonSerializer, JsonDeserializer } = confluent('serde/json');
const { ProtobufSerializer, ProtobufDeserializer } = confluent('serde/protobuf');

const job = JSON.parse(fs.readFileSync(0));
const ssl = job.ca && { ca: fs.readFileSync(job.ca) };
const kafka = new Kafka({
  brokers: job.bootstrap.split(','),
  logLevel: logLevel.NOTHING,
  retry: { initialRetryTime: 50, retries: 10 },
  ...(ssl && { ssl, sasl: { mechanism: job.mechanism, username: job.user, password: job.password } }),
});
const client = new SchemaRegistryClient({
  baseURLs: [job.url],
  ...(ssl && {
    createAxiosDefaults: { httpsAgent: new https.Agent({ ...ssl, keepAlive: true }) },
    basicAuthCredentials: { credentialsSource: 'USER_INFO', userInfo: `${job.user}:${job.password}` },
  }),
});

async function serialize({ topic, type, text, reference, descriptors, message, header, value }, headers) {
  const framing = header ? { schemaIdSerializer: HeaderSchemaIdSerializer } : {};
  if (type === 'PROTOBUF') {
    const registry = protobuf.createFileRegistry(protobuf.fromBinary(FileDescriptorSetSchema, Buffer.from(descriptors, 'base64')));
    const serializer = new ProtobufSerializer(client, SerdeType.VALUE, { ...framing, registry, autoRegisterSchemas: true });
    return serializer.serialize(topic, protobuf.fromJson(registry.getMessage(message), value), headers);
  }
  // These serializers can only register a schema that they infer from the value, which has no references.
  const { version } = await client.registerFullResponse(reference.subject, { schemaType: type, schema: reference.text });
  const references = [{ name: reference.name, subject: reference.subject, version }];
  await client.register(`${topic}-value`, { schemaType: type, schema: text, references });
  client.clearLatestCaches();
  const Serializer = type === 'AVRO' ? AvroSerializer : JsonSerializer;
  return new Serializer(client, SerdeType.VALUE, { ...framing, useLatestVersion: true, validate: true }).serialize(topic, value, headers);
}

async function produce() {
  const producer = kafka.producer();
  await producer.connect();
  const codes = [];
  for (const write of job.writes) {
    try {
      const headers = {};
      await producer.send({ topic: write.topic, messages: [{ value: await serialize(write, headers), headers }] });
      codes.push(0);
    } catch (error) {
      if (!(error instanceof RestError)) throw error;
      codes.push(error.errorCode);
    }
  }
  await producer.disconnect();
  return codes;
}

async function consume() {
  const consumer = kafka.consumer({ groupId: job.topics[0], maxWaitTimeInMs: 20 });
  await consumer.subscribe({ topics: job.topics, fromBeginning: true });
  const records = [];
  await new Promise((resolve, reject) => {
    consumer.on(consumer.events.CRASH, ({ payload }) => payload.restart || reject(payload.error));
    consumer.run({ autoCommit: false, eachMessage: async (record) => records.push(record) === job.count && resolve() }).catch(reject);
  });
  await consumer.disconnect();
  const deserializers = {
    AVRO: new AvroDeserializer(client, SerdeType.VALUE, {}),
    JSON: new JsonDeserializer(client, SerdeType.VALUE, { validate: true }),
    PROTOBUF: new ProtobufDeserializer(client, SerdeType.VALUE, {}),
  };
  const values = {};
  for (const { topic, message } of records) {
    (values[topic] ??= []).push(await deserializers[job.types[topic]].deserialize(topic, message.value, message.headers));
  }
  return values;
}

(async () => {
  const result = { codes: await produce(), values: job.count ? await consume() : {} };
  console.log(JSON.stringify(result, (key, value) => (key === '$typeName' ? undefined : value)));
})();
