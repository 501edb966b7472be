"""A Flask site behind a shared cache, which shows notices to guests and refreshes the tokens of its users."""

import sys

from flask import Flask, session

import dynafast
from dynafast.sessions.flask import SessionInterface

app = Flask("site")
app.add_url_rule("/notify", "notify", lambda: session.setdefault("notice", "Hello"))
app.add_url_rule("/notice", "notice", lambda: session.pop("notice"))
app.add_url_rule("/style", "style", lambda: ("p {}", {"Cache-Control": "public, max-age=60"}))
app.add_url_rule("/home", "home", lambda: (session["user"], {"ETag": '"1"'}))


@app.get("/token/<token>")
def refresh(token):
    session.permanent, session["user"] = True, {"name": "ada", "verified": True, "token": token}
    return ""


def cookie_from(path):
    response = browser.get(path)
    assert response.status_code == 200
    return response.headers.get("Set-Cookie", "").partition(";")[0]


with dynafast.Client(sys.argv[1], timeout=30) as client:
    app.session_interface, browser = SessionInterface(client), app.test_client()
    assert cookie_from("/notify") == cookie_from("/notice") != ""
    assert cookie_from("/token/a") == cookie_from("/token/b") == cookie_from("/home") != ""
    assert cookie_from("/style") == ""
