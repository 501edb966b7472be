"""A Celery application with a broker in a directory."""

import importlib.util
import sys
from pathlib import Path
from types import ModuleType

SHOP = """
from celery import Celery

app = Celery("shop", broker="filesystem://", backend={url!r})
app.conf.broker_transport_options = dict(
    data_folder_in={queue!r}, data_folder_out={outbox!r}, control_folder={control!r}, polling_interval=0.05
)

@app.task
def add(one, other):
    return one + other

@app.task
def total(numbers):
    return sum(numbers)

@app.task
def same(value):
    return value
"""
CELERY = (sys.executable, "-m", "celery", "-A", "shop")


def write_shop(folder: Path, url: str) -> ModuleType:
    folders = {name: folder / name for name in ("queue", "outbox", "control")}
    for path in folders.values():
        path.mkdir()
    path = folder / "shop.py"
    path.write_text(SHOP.format(url=url, **{name: str(path) for name, path in folders.items()}))
    spec = importlib.util.spec_from_file_location("shop", path)
    shop = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(shop)
    return shop


def deliver(folder: Path) -> None:
    """Move complete messages to the queue. With one directory, the broker could read a file before it is written."""
    for message in (folder / "outbox").iterdir():
        if message.stat().st_size:
            message.rename(folder / "queue" / message.name)
