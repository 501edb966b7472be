"""A web server with a site in each framework, on whichever dynafast it imports.

As a script, it takes the addresses of nodes, and serves the arguments of `serve` as lines of JSON.
"""

import json
import sys
from contextlib import ExitStack, contextmanager
from http.cookies import SimpleCookie

import dynafast
from tests.libraries import sites

SITES = {"django": sites.django_site, "flask": sites.flask_site, "starlette": sites.fastapi_site}
DJANGO_USER = {"_auth_user_id": "7"}


@contextmanager
def web_server(addresses):
    def serve(framework, cookies, action="show", values=None):
        """Return what the session holds afterwards, and the browser's cookies."""

        def view(session):
            if action == "login" and framework == "django":
                session.cycle_key()
            elif action == "login again":
                session["_auth_user_id"] = session["_auth_user_id"]
            elif action == "logout":
                getattr(session, "flush", session.clear)()
            if values:
                session.update(values)
            return dict(session.items())

        response = opened[framework]._send(sites.request_for(view, cookies=cookies))
        jar = SimpleCookie(cookies)
        for header in response.headers.get_list("Set-Cookie"):
            jar.load(header)
        return response.json()["shown"], {name: cookie.value for name, cookie in jar.items() if cookie.value}

    with ExitStack() as stack:
        opened = {name: stack.enter_context(site(addresses=addresses, degrade=True)) for name, site in SITES.items()}
        yield serve


if __name__ == "__main__":
    print(dynafast.__file__, flush=True)
    with web_server(sys.argv[1:]) as serve:
        for line in sys.stdin:
            print(json.dumps(serve(*json.loads(line))), flush=True)
