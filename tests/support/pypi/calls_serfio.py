"""Calls an agent through serfio, and prints the results as JSON. Argument: HOST."""

from __future__ import annotations

import asyncio
import json
import sys

from serfio.serf import Serf
from serfio.transport import Transport

# serfio's reader tasks overwrite each other's buffer if a read ends within a message. With its reads of 4 KiB, that
# happens once the log that an agent replays to `monitor` is longer.
Transport.BUFFER_SIZE = 1 << 20


async def subscribe(client, reader):  # type: ignore[no-untyped-def]
    """Run `reader`, which reads a stream of `client`, in a task. Return the task once the agent has subscribed it.

    serfio sends the request for a stream when it is first read, and agents handle a client's requests in order.
    """
    task = asyncio.ensure_future(reader)
    await asyncio.sleep(0)
    await client.members()
    return task


async def main(host):  # type: ignore[no-untyped-def]
    results = {}
    async with Serf(host) as client, Serf(host) as listener, Serf(host) as answering, Serf(host) as logs:
        results["members"] = sorted(member["Name"] for member in await client.members())
        filtered = await client.members_filtered(name="a.*", status="alive", tags={"role": "web"})
        results["filtered"] = [member["Name"] for member in filtered]
        first_event = await subscribe(listener, anext(listener.stream("user:deploy")))
        await client.event("deploy", b"v\xff1")
        record = await asyncio.wait_for(first_event, 30)
        results["heard"] = [record["Event"], record["Name"], record["Payload"].decode("latin-1")]

        async def respond_to_queries():  # type: ignore[no-untyped-def]
            async for query in answering.stream("query:load"):
                await answering.respond(query["ID"], b"0.7 " + query["Payload"])

        task = await subscribe(answering, respond_to_queries())
        answers = [a async for a in client.query("load", b"now", filter_nodes=["ann"], timeout=3 * 10**9)]
        results["answers"] = [[a["Type"], a["From"], a["Payload"].decode()] for a in answers]
        task.cancel()
        await client.tags({"dc": "east"})
        results["tags"] = (await client.stats())["tags"]
        await client.tags({"role": "web"}, ["dc"])  # serfio sends the new tags as the ones to delete.
        results["tags after"] = (await client.stats())["tags"]
        line = await anext(logs.monitor("DEBUG"))
        results["monitor"] = list(line)
    return results


print(json.dumps(asyncio.run(main(sys.argv[1]))), flush=True)
