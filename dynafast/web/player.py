"""Makes one HTML file that plays a simulated run. It needs no server, no network and no other file."""

import json
import re
from pathlib import Path
from typing import Any

PAGE = Path(__file__).parent / "page"


def player(film: dict[str, Any]) -> str:
    """Return the page for a recording (`dynafast.sim.recorder.Recorder.cut`)."""
    data = json.dumps(film, separators=(",", ":")).replace("<", "\\u003c")  # a value must not end the script element
    script = "\n".join((PAGE / name).read_text(encoding="utf-8") for name in ("ring.js", "player.js"))
    parts = {
        "styles": "\n".join((PAGE / name).read_text(encoding="utf-8") for name in ("drawing.css", "player.css")),
        "film": data,
        "script": re.sub(r"^import .*$", "", script, flags=re.MULTILINE),
    }
    page = (PAGE / "player.html").read_text(encoding="utf-8")
    return re.sub(r"<!-- (styles|film|script) -->", lambda found: parts[found[1]], page)
