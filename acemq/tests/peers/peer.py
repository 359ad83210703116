"""A pika or kombu client for behaviour/interop/peer.rs: peer.py CLIENT URL.

It answers one JSON request per line, and knows nothing about AceMQ headers.
"""

import bz2
import gzip
import json
import sys
import time
import zlib

import kombu
import pika

TIMEOUT = 30
COMPRESS = {"gzip": gzip.compress, "deflate": zlib.compress, "bzip2": bz2.compress}
DECOMPRESS = {"gzip": gzip.decompress, "deflate": zlib.decompress}


def poll(get):
    deadline = time.monotonic() + TIMEOUT
    while (message := get()) is None:
        if time.monotonic() > deadline:
            raise TimeoutError("no message arrived")
        time.sleep(0.01)
    return message


class Pika:
    def __init__(self, url):
        self.connection = pika.BlockingConnection(pika.URLParameters(url))
        self.channel = self.connection.channel()
        self.channel.confirm_delivery()

    def publish(self, key, text, exchange="", charset="utf-8", compress=None, properties=None):
        body, properties = text.encode(charset), dict(properties or {})
        if compress:
            body, properties["content_encoding"] = COMPRESS[compress](body), compress
        self.channel.basic_publish(exchange, key, body, pika.BasicProperties(**properties))

    def take(self, queue):
        def get():
            method, properties, body = self.channel.basic_get(queue, auto_ack=True)
            return method and (properties, body)

        return poll(get)

    def get(self, queue):
        properties, body = self.take(queue)
        body = DECOMPRESS.get(properties.content_encoding, bytes)(body)
        return {"value": json.loads(body), "properties": vars(properties)}

    def call(self, queue, text, correlation_id, direct):
        correlation_id = bytes(correlation_id)
        if direct:
            replies = "amq.rabbitmq.reply-to"
        else:
            replies = self.channel.queue_declare("", exclusive=True).method.queue
        received = []
        tag = self.channel.basic_consume(replies, lambda *it: received.append(it), auto_ack=True)
        self.publish(queue, text, properties={"reply_to": replies, "correlation_id": correlation_id})

        def get():
            self.connection.process_data_events()
            return received[0] if received else None

        _, _, properties, body = poll(get)
        self.channel.basic_cancel(tag)
        returned = properties.correlation_id
        returned = returned.encode() if isinstance(returned, str) else returned
        return {"value": json.loads(body), "matches": returned == correlation_id}

    def serve(self, queue):
        request, body = self.take(queue)
        reply = json.dumps(json.loads(body).upper())
        self.publish(request.reply_to, reply, properties={"correlation_id": request.correlation_id})


class Kombu:
    def __init__(self, url):
        self.connection = kombu.Connection(url, transport_options={"confirm_publish": True})
        self.channel = self.connection.channel()
        self.producer = kombu.Producer(self.channel)

    def publish(self, key, text, exchange="", charset="utf-8", compress=None, properties=None):
        # kombu encodes the text by its content encoding.
        properties = {"content_type": "application/json", **(properties or {})}
        properties.setdefault("content_encoding", charset)
        if "expiration" in properties:
            properties["expiration"] = int(properties["expiration"]) / 1000
        self.producer.publish(text, key, exchange=exchange, compression=compress, **properties)

    def take(self, queue):
        return poll(lambda: kombu.Queue(queue, channel=self.channel).get(no_ack=True))

    def get(self, queue):
        message = self.take(queue)
        return {"value": message.decode(), "properties": message.properties}

    def call(self, queue, text, correlation_id, direct):
        correlation_id = bytes(correlation_id).decode()
        if direct:
            replies = kombu.Queue("amq.rabbitmq.reply-to", no_declare=True)
        else:
            replies = kombu.Queue(kombu.uuid(), exclusive=True, durable=False)
        received = []
        with kombu.Consumer(self.channel, [replies], on_message=received.append, no_ack=True):
            properties = {"reply_to": replies.name, "correlation_id": correlation_id}
            self.publish(queue, text, properties=properties)
            while not received:
                self.connection.drain_events(timeout=TIMEOUT)
        returned = received[0].properties.get("correlation_id")
        return {"value": received[0].decode(), "matches": returned == correlation_id}

    def serve(self, queue):
        request = self.take(queue)
        self.producer.publish(
            request.decode().upper(),
            request.properties["reply_to"],
            correlation_id=request.properties["correlation_id"],
            serializer="json",
            compression="zlib",
        )


client = {"pika": Pika, "kombu": Kombu}[sys.argv[1]](sys.argv[2])
for line in sys.stdin:
    request = json.loads(line)
    print(json.dumps(getattr(client, request.pop("op"))(**request), default=str), flush=True)
