"""A client of the fleet API: connecting, retries, errors, paging and watching. See docs/reference/api.md.

usage: FLEET_TOKEN=... client.py HOST:PORT CA-FILE NEW-APP
"""

import os
import sys
import time
import uuid

import grpc
from fleet.v1 import apps_pb2, apps_pb2_grpc, common_pb2, events_pb2, events_pb2_grpc
from google.rpc import error_details_pb2
from grpc_status import rpc_status


def connect(address, ca_file, token):
    with open(ca_file, "rb") as file:
        tls = grpc.ssl_channel_credentials(file.read())
    credentials = grpc.composite_channel_credentials(tls, grpc.access_token_call_credentials(token))
    # Every control node has this name in its certificate. It is never resolved.
    return grpc.secure_channel(address, credentials, [("grpc.ssl_target_name_override", "control.fleet.internal")])


def detail(error, kind):
    """The error's detail of that type, or an empty one."""
    found = kind()
    status = rpc_status.from_call(error)
    for packed in status.details if status else []:
        packed.Unpack(found)
    return found


def call(method, request):
    """Every attempt sends the same request id, so a write takes effect once."""
    for attempts_left in reversed(range(5)):
        try:
            return method(request, timeout=15)
        except grpc.RpcError as error:
            if not attempts_left or error.code() not in (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED):
                raise
            time.sleep(detail(error, error_details_pb2.RetryInfo).retry_delay.ToSeconds() or 1)


def main(address, ca_file, app):
    channel = connect(address, ca_file, os.environ["FLEET_TOKEN"])
    apps, events = apps_pb2_grpc.AppsStub(channel), events_pb2_grpc.EventsStub(channel)

    create = apps_pb2.CreateAppRequest(request_id=str(uuid.uuid4()), name=app)
    receipt = call(apps.Create, create).receipt
    print("created", receipt.app)

    try:
        call(apps.Get, apps_pb2.GetAppRequest(app=app + "x"))
    except grpc.RpcError as error:
        reason = detail(error, error_details_pb2.ErrorInfo).reason
        print(f"error {reason}: {detail(error, common_pb2.ErrorDetail).hint}")

    page_token = ""
    while True:
        page = call(apps.List, apps_pb2.ListAppsRequest(page_size=1, page_token=page_token))
        for found in page.apps:
            print("app", found.name)
        page_token = page.next_page_token
        if not page_token:
            break

    call(apps.SetLocked, apps_pb2.SetLockedRequest(request_id=str(uuid.uuid4()), app=app, on=True))
    # The stream starts with the events after the receipt, and stays open for new ones.
    watch = events_pb2.WatchEventsRequest(filter=events_pb2.EventFilter(app=app), after_index=receipt.log_index)
    for event in events.Watch(watch, timeout=60):
        print(f"event {event.kind} of {event.app}: {event.text}")
        break


main(*sys.argv[1:])
