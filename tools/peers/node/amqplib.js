// amqplib, and a contestant's side of the protocol in ../README.md.

import assert from "node:assert/strict";
import { EventEmitter, once } from "node:events";
import { createInterface } from "node:readline";

import amqplib from "amqplib";

const DIRECT_REPLY_TO = "amq.rabbitmq.reply-to";

const lines = createInterface({ input: process.stdin })[Symbol.asyncIterator]();

async function exchange(said, expected) {
  console.log(said);
  assert.equal((await lines.next()).value, expected);
}

async function measured(work) {
  await exchange("ready", "go");
  await work();
  await exchange("done", "close");
}

async function withChannel(job, work) {
  // amqplib leaves Nagle's algorithm on by default.
  const connection = await amqplib.connect(job.broker, { noDelay: true });
  const channel = await connection.createConfirmChannel();
  channel.on("return", () => assert.fail("a message was returned"));
  await channel.prefetch(job.window);
  await work(channel);
  await channel.close();
  await connection.close();
}

function send(channel, queue, body, options) {
  return new Promise((resolve, reject) => {
    const confirmed = (error) => (error ? reject(error) : resolve());
    channel.sendToQueue(queue, body, { persistent: true, ...options }, confirmed);
  });
}

// Resolves when every message of the job is handled and acknowledged.
function handleAll(channel, job, handle) {
  let left = job.messages;
  return new Promise((resolve, reject) => {
    const deliver = async (message) => {
      await handle(message);
      channel.ack(message);
      if (--left === 0) resolve();
    };
    channel.consume(job.queue, deliver).catch(reject);
  });
}

function publish(channel, job) {
  let left = job.messages;
  const sender = async () => {
    while (left-- > 0) await send(channel, job.queue, job.body, { mandatory: true });
  };
  return measured(() => Promise.all(Array.from({ length: job.window }, sender)));
}

// Measured from the first delivery to the last.
async function consume(channel, job) {
  const progress = new EventEmitter();
  const started = once(progress, "started");
  const handled = handleAll(channel, job, () => {
    progress.emit("delivered");
    return started;
  });
  await once(progress, "delivered");
  await measured(() => {
    progress.emit("started");
    return handled;
  });
}

function request(asking, job) {
  return withChannel(job, async (answering) => {
    const answered = handleAll(answering, job, ({ content, properties }) =>
      send(answering, properties.replyTo, content, { correlationId: properties.correlationId }),
    );
    const replies = new EventEmitter();
    const deliver = (reply) => replies.emit(reply.properties.correlationId, reply.content);
    await asking.consume(DIRECT_REPLY_TO, deliver, { noAck: true });
    const confirms = [];
    await measured(async () => {
      for (let number = 0; number < job.messages; number++) {
        const options = { mandatory: true, correlationId: `${number}`, replyTo: DIRECT_REPLY_TO };
        confirms.push(send(asking, job.queue, job.body, options));
        const [reply] = await once(replies, options.correlationId);
        assert.ok(reply.equals(job.body), "the reply is not the request");
      }
    });
    await Promise.all([answered, ...confirms]);
  });
}

const kinds = { publish, consume, request };
for await (const line of lines) {
  const job = JSON.parse(line);
  job.body = Buffer.from(job.body);
  await withChannel(job, (channel) => kinds[job.kind](channel, job));
  console.log("closed");
}
