"""A Flask site with three kinds of login and a keep-alive route."""

import sys
from concurrent.futures import ThreadPoolExecutor

import flask_login
from flask import Flask, session

import dynafast
from dynafast.sessions.flask import SessionInterface


class Ada(flask_login.UserMixin):
    id = "ada"


app = Flask("site")
flask_login.LoginManager(app).user_loader(lambda _id: Ada())
pages = []


@app.get("/")
def page():
    return {"shown": pages.pop()()}


def visit(cookie, view=lambda: dict(session)):
    """Return what the view returns, and the cookie that the response sets."""
    pages.append(view)
    response = app.test_client(use_cookies=False).get("/", headers={"Cookie": f"session={cookie}"})
    return response.json["shown"], response.headers.get("Set-Cookie", "").partition(";")[0].removeprefix("session=")


def a_logout_under_its_own_key_beats_a_slower_request():
    _, cookie = visit("", lambda: [session.update(account="ada"), session.regenerate()])

    def slow():
        session["report"] = 7
        with ThreadPoolExecutor() as tab:
            tab.submit(visit, cookie, lambda: session.pop("account")).result()

    visit(cookie, slow)
    assert visit(cookie)[0] == {}


def a_keep_alive_renews_the_session():
    def last_expiry():
        return max(found.expires for _, found in client.items("kept-alive/"))

    app.session_interface = SessionInterface(client, prefix="kept-alive/")
    _, cookie = visit("", lambda: session.update(user="ada", _permanent=True))
    app.permanent_session_lifetime *= 2
    assert visit(cookie, lambda: None)[1] == cookie
    assert last_expiry() - client.cluster_time() > 0.9 * app.permanent_session_lifetime.total_seconds()
    client.delete_many(client.scan("kept-alive/"))


def a_second_factor_changes_the_id():
    _, first = visit("", lambda: session.update(user={"email": "ada@example.org", "verified": False}))
    _, second = visit(first, lambda: session.update(user={"email": "ada@example.org", "verified": True}))
    assert (visit(first)[0], visit(second)[0]["user"]["verified"]) == ({}, True)


def a_login_in_every_request_keeps_the_cart():
    _, cookie = visit("", lambda: flask_login.login_user(Ada()) and session.update(cart="milk"))
    for _ in range(2):
        assert visit(cookie, lambda: flask_login.login_user(Ada()) and session.get("cart"))[0] == "milk"


with dynafast.Client(sys.argv[1], timeout=30) as client:
    app.session_interface = SessionInterface(client)
    a_logout_under_its_own_key_beats_a_slower_request()
    a_second_factor_changes_the_id()
    a_login_in_every_request_keeps_the_cart()
    a_keep_alive_renews_the_session()
