"""Follows ConfigMaps with the library that the argument names: official or kr8s. See TestInformers.

As in most controllers, only an ERROR event with the code 410 leads to a new list.
"""

import asyncio
import json
import sys
import time

import kr8s.asyncio
from kubernetes import client, config, watch

known: dict[str, str] = {}


def apply(kind: str, obj: dict) -> str:
    """Prints an event, and returns its version."""
    name = obj["metadata"]["name"]
    if kind == "DELETED":
        del known[name]
        print("delete", name)
    else:
        known[name] = obj["data"]["v"]
        print("set", name, known[name])
    return obj["metadata"]["resourceVersion"]


def replace(listing: dict) -> str:
    """Prints how a list differs from what is known, and returns its version."""
    for name in known.keys() - {obj["metadata"]["name"] for obj in listing["items"]}:
        del known[name]
        print("delete", name)
    for obj in listing["items"]:
        apply("ADDED", obj)
    return listing["metadata"]["resourceVersion"]


def official() -> None:
    config.load_kube_config()
    api = client.CoreV1Api()
    version = None
    while True:
        try:
            if version is None:
                listing = api.list_namespaced_config_map("default", label_selector="followed")
                version = replace(api.api_client.sanitize_for_serialization(listing))
            events = watch.Watch().stream(api.list_namespaced_config_map, "default", label_selector="followed", resource_version=version)
            for event in events:
                version = apply(event["type"], event["raw_object"])
        except Exception as error:
            print("again after", repr(error))
            if isinstance(error, client.ApiException) and error.status == 410 and error.headers is None:  # an event has no headers
                version = None
            time.sleep(0.5)


async def with_kr8s() -> None:
    """Reads the stream itself: after a 410, the watch() of kr8s 0.20 repeats the expired version, with any server."""
    api = await kr8s.asyncio.api()
    version = None
    while True:
        try:
            if version is None:
                async with api.async_get_kind("configmaps", namespace="default", label_selector="followed") as (_, response):
                    version = replace(response.json())
            params = {"resourceVersion": version}
            async with api.async_get_kind("configmaps", namespace="default", label_selector="followed", params=params, watch=True, timeout=None) as (_, response):
                async for line in response.aiter_lines():
                    event = json.loads(line)
                    if event["type"] != "ERROR":
                        version = apply(event["type"], event["object"])
                    elif event["object"]["code"] == 410:
                        version = None
        except Exception as error:
            print("again after", repr(error))
            await asyncio.sleep(0.5)


if sys.argv[1] == "kr8s":
    asyncio.run(with_kr8s())
else:
    official()
