"""A plain pika consumer, the reference for behaviour/consumer/fleet: replica.py CONFIG.

It logs like the Rust replica, and stops gracefully on SIGTERM.
"""

import json
import os
import signal
import sys
import threading
import time

import pika
from pika.adapters.blocking_connection import BlockingChannel
from pika.spec import Basic

config = json.loads(sys.argv[1])
log = os.open(config["log"], os.O_WRONLY | os.O_APPEND)
stopping = threading.Event()


def note(step: str, payload: int = 0, *, redelivered: bool = False) -> None:
    event = {"step": step, "pid": os.getpid(), "payload": payload, "redelivered": redelivered}
    os.write(log, f"{json.dumps(event)}\n".encode())


def handle(channel: BlockingChannel, method: Basic.Deliver, _: object, body: bytes) -> None:
    if stopping.is_set():
        return
    note("Started", int(body), redelivered=method.redelivered)
    time.sleep(config["work_millis"] / 1000)
    note("Handled", int(body), redelivered=method.redelivered)
    channel.basic_ack(method.delivery_tag)


signal.signal(signal.SIGTERM, lambda *_: stopping.set())
connection = pika.BlockingConnection(pika.URLParameters(config["url"]))
channel = connection.channel()
channel.basic_qos(prefetch_count=20)
channel.basic_consume(config["queue"], handle)
note("Subscribed")
while not stopping.is_set():
    connection.process_data_events(time_limit=0.05)
connection.close()
