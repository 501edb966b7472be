"""A Flask site that uses its client while it is imported, which uWSGI does before it forks its workers."""

import os

import flask

import dynafast
from dynafast.sessions.flask import SessionInterface

client = dynafast.Client(os.environ["SITE_NODE"], timeout=30)
BANNER = client.get("banner").value

application = flask.Flask(__name__)
application.session_interface = SessionInterface(client, prefix="site/", login_keys=["user"], logout_path=False)


@application.post("/login/<user>")
def log_in(user):
    flask.session["user"] = user
    client.put(f"profile/{user}", f"profile of {user}")
    return ""


@application.get("/profile")
def profile():
    user = flask.session["user"]
    return {"user": user, "profile": client.get(f"profile/{user}").value.decode(), "worker": os.getpid()}
