"""The public service. It passes each order to the internal API, and never repeats a call."""

import os
from http.client import HTTPException
from urllib.error import HTTPError
from urllib.request import urlopen

from release import STAMP
from server import Response, serve


def place_order(order: str, _body: bytes) -> Response:
    url = f"{os.environ['API_URL']}/orders/{order}"
    try:
        with urlopen(url, STAMP.encode(), timeout=50) as response:
            return response.status, response.read().decode()
    except HTTPError as error:
        return error.code, error.read().decode()
    except (OSError, HTTPException) as error:
        return 502, f"no response from api: {error!r}"


serve(place_order)
