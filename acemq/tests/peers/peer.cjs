// An amqplib client for behaviour/interop/peer.rs: peer.cjs URL.
//
// It answers one JSON request per line, and knows nothing about AceMQ headers.

const { Buffer } = require("node:buffer");
const process = require("node:process");
const readline = require("node:readline");
const { setTimeout: sleep } = require("node:timers/promises");
const zlib = require("node:zlib");

const amqplib = require("amqplib");

const COMPRESS = {
  gzip: ["gzip", zlib.gzipSync],
  deflate: ["deflate", zlib.deflateSync],
  raw: ["deflate", zlib.deflateRawSync],
  br: ["br", zlib.brotliCompressSync],
};
const DECOMPRESS = { gzip: zlib.gunzipSync, deflate: zlib.inflateSync };

const camel = (name) => name.replace(/_(.)/g, (_, letter) => letter.toUpperCase());
const snake = (name) => name.replace(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`);
const rename = (object, how) =>
  Object.fromEntries(Object.entries(object).map(([name, value]) => [how(name), value]));

function operations(channel) {
  async function publish({ key, text, exchange = "", charset = "utf-8", compress, properties }) {
    let body = Buffer.from(text, charset);
    const options = rename(properties ?? {}, camel);
    if (compress) {
      options.contentEncoding = COMPRESS[compress][0];
      body = COMPRESS[compress][1](body);
    }
    channel.publish(exchange, key, body, options);
    await channel.waitForConfirms();
  }

  // The Rust side bounds the wait.
  async function take(queue) {
    for (;;) {
      const message = await channel.get(queue, { noAck: true });
      if (message) return message;
      await sleep(10);
    }
  }

  async function get({ queue }) {
    const { content, properties } = await take(queue);
    const body = DECOMPRESS[properties.contentEncoding]?.(content) ?? content;
    return { value: JSON.parse(body), properties: rename(properties, snake) };
  }

  async function call({ queue, text, correlation_id, direct }) {
    const correlationId = Buffer.from(correlation_id).toString();
    const replyTo = direct
      ? "amq.rabbitmq.reply-to"
      : (await channel.assertQueue("", { exclusive: true })).queue;
    let resolve;
    const replied = new Promise((it) => (resolve = it));
    const { consumerTag } = await channel.consume(replyTo, resolve, { noAck: true });
    await publish({ key: queue, text, properties: { replyTo, correlationId } });
    const { content, properties } = await replied;
    await channel.cancel(consumerTag);
    return { value: JSON.parse(content), matches: properties.correlationId === correlationId };
  }

  async function serve({ queue }) {
    const { content, properties } = await take(queue);
    const text = JSON.stringify(JSON.parse(content).toUpperCase());
    const { replyTo, correlationId } = properties;
    await publish({ key: replyTo, text, properties: { correlationId } });
  }

  return { publish, get, call, serve };
}

async function main() {
  const connection = await amqplib.connect(process.argv[2]);
  const client = operations(await connection.createConfirmChannel());
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const request = JSON.parse(line);
    process.stdout.write(`${JSON.stringify((await client[request.op](request)) ?? null)}\n`);
  }
  await connection.close();
}

main();
