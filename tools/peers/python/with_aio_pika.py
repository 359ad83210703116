"""aio-pika, whose channels confirm and whose messages are mandatory by default."""

import asyncio

from aio_pika import DeliveryMode, Message, connect_robust

from contest import Tally, for_each_message, measured, serve

DIRECT_REPLY_TO = "amq.rabbitmq.reply-to"


def persistent(body, **properties):
    return Message(body, delivery_mode=DeliveryMode.PERSISTENT, **properties)


async def subscribe(channel, job, handle):
    """Returns an event that is set when every message of the job is acknowledged."""
    left, acknowledged = job.messages, asyncio.Event()

    async def deliver(message):
        nonlocal left
        await handle(message)
        await message.ack()
        left -= 1
        if left == 0:
            acknowledged.set()

    await channel.set_qos(prefetch_count=job.window)
    queue = await channel.get_queue(job.queue, ensure=False)
    await queue.consume(deliver)
    return acknowledged


async def publish(job):
    async with await connect_robust(job.broker) as connection:
        exchange = (await connection.channel(on_return_raises=True)).default_exchange
        async with measured():
            await for_each_message(job, lambda: exchange.publish(persistent(job.body), job.queue))


async def consume(job):
    tally = Tally(job)
    async with await connect_robust(job.broker) as connection, connection.channel() as channel:
        acknowledged = await subscribe(channel, job, lambda _: tally.handle())
        await tally.measure()
        await acknowledged.wait()


async def request(job):
    """By hand: aio-pika's own RPC pickles keyword arguments and declares extra queues."""
    replies = asyncio.Queue()

    async def answer(message):
        reply = persistent(message.body, correlation_id=message.correlation_id)
        await answering.default_exchange.publish(reply, message.reply_to, mandatory=False)

    async with (
        await connect_robust(job.broker) as requester,
        await connect_robust(job.broker) as responder,
        requester.channel(on_return_raises=True) as asking,
        responder.channel() as answering,
    ):
        acknowledged = await subscribe(answering, job, answer)
        reply_queue = await asking.get_queue(DIRECT_REPLY_TO, ensure=False)
        await reply_queue.consume(replies.put, no_ack=True)
        async with asyncio.TaskGroup() as confirms, measured():
            for number in map(str, range(job.messages)):
                message = persistent(job.body, correlation_id=number, reply_to=DIRECT_REPLY_TO)
                confirms.create_task(asking.default_exchange.publish(message, job.queue))
                reply = await replies.get()
                assert (reply.correlation_id, reply.body) == (number, job.body), "another reply"
        await acknowledged.wait()


serve(publish=publish, consume=consume, request=request)
