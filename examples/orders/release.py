"""What each service records beside an order, to show which release has handled it."""

import os
from pathlib import Path

# A release consists of code and variables, so the stamp has one part of each.
VERSION = Path(__file__).with_name("VERSION").read_text().strip()
STAMP = f"{os.environ['STAGE']} {VERSION} {os.environ['NOTE']}"
