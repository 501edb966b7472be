"""Visitors of the shop. They know what each page should show, and count the ones that fail or show something else."""

import http.client
import re
import threading
import time
from collections import defaultdict
from dataclasses import dataclass, field
from http.cookies import SimpleCookie
from random import Random
from typing import NamedTuple
from urllib.parse import urlencode

from bench.load import LoadError

PRODUCTS = ("bread", "cheese", "milk", "tea")
THINK_S = 0.15  # the mean pause between two pages
TIMEOUT_S = 10.0  # a visitor gives up on a page
CSRF_TOKEN = "0" * 32  # Django only compares the cookie with the header
OPEN_MAX_COUNT = 4  # logins among which one visitor takes turns


class Page(NamedTuple):
    """A request and its response. *status* is 0 if none came."""

    began: float
    seconds: float
    status: int
    text: str

    @property
    def failed(self) -> bool:
        """Whether the visitor got an error. 403 is not one: the shop asks for a login."""
        return self.status not in (200, 302, 403)

    @property
    def user(self) -> str | None:
        found = re.search(r"<h2>Cart of (.*?)</h2>", self.text)
        return found[1] if found else None

    @property
    def cart(self) -> dict[str, int]:
        return {product: int(quantity) for product, quantity in re.findall(r"<span>(\w+): (\d+)</span>", self.text)}


@dataclass
class Browser:
    """Requests pages from the web server at *address*, and keeps the session's cookie."""

    address: str
    cookie: str = ""

    def request(self, path: str, form: dict[str, object] | None = None) -> Page:
        """Get a page, or post a *form*."""
        headers = {"Cookie": f"csrftoken={CSRF_TOKEN}", "X-CSRFToken": CSRF_TOKEN, "Connection": "close"}
        if self.cookie:
            headers["Cookie"] += f"; sessionid={self.cookie}"
        began, connection = time.monotonic(), http.client.HTTPConnection(self.address, timeout=TIMEOUT_S)
        try:
            if form is None:
                connection.request("GET", path, headers=headers)
            else:
                headers["Content-Type"] = "application/x-www-form-urlencoded"
                connection.request("POST", path, urlencode(form), headers)
            response = connection.getresponse()
            text = response.read().decode()
        except (OSError, http.client.HTTPException) as error:
            return Page(began, time.monotonic() - began, 0, str(error))
        finally:
            connection.close()
        for cookie in map(SimpleCookie, response.headers.get_all("Set-Cookie", [])):
            if "sessionid" in cookie:
                self.cookie = cookie["sessionid"].value
        return Page(began, time.monotonic() - began, response.status, text)


@dataclass
class Login:
    """One user, who logs in once.

    Attributes:
        cart: the quantities that the shop has confirmed.
        uncertain: for each product, the quantities of failed changes, which may take effect at any time.
        leaving: a logout was requested, so the session may be gone.
        old_cookie: the cookie whose logout the shop has confirmed.
    """

    user: str
    browser: Browser
    cart: dict[str, int] = field(default_factory=dict)
    uncertain: defaultdict[str, set[int]] = field(default_factory=lambda: defaultdict(set))
    leaving: bool = False
    old_cookie: str = ""
    lost: bool = False
    revived: bool = False
    wrong_cart: bool = False

    def allows(self, cart: dict[str, int]) -> bool:
        """Whether the shop may show this cart."""
        return all(cart.get(name, 0) in {self.cart.get(name, 0), *self.uncertain[name]} for name in PRODUCTS)


class Visitor:
    """Logs in as one new user after another at the web server *home*, fills their carts, and logs some of them out.

    After each logout, a tab that was left open saves the old session at the web server *other*.
    """

    def __init__(self, name: str, home: str, other: str) -> None:
        self.pages: list[Page] = []
        self.logins: list[Login] = []
        self.stale_pages = 0  # that showed an earlier cart, or a session after its logout
        self._name, self._home, self._other = name, home, other
        self._random = Random(name)

    def browse(self, over: threading.Event) -> None:
        """Request pages until *over* is set."""
        while not over.wait(self._random.uniform(0, 2 * THINK_S)):
            self.step()

    def step(self) -> None:
        """Do one thing. Logins that drop out of the latest few stay as they are, for `check`."""
        logins = [login for login in self.logins if not (login.leaving or login.lost)][-OPEN_MAX_COUNT:]
        if not logins or self._random.random() < 0.1:
            self._log_in()
        else:
            [action] = self._random.choices([self._look, self._change_cart, self._log_out], [60, 33, 7])
            action(self._random.choice(logins))

    def check(self) -> None:
        """After healing, try every cookie and look at every cart. Raises `LoadError` if the shop still fails."""
        for login in self.logins:
            if login.old_cookie:
                login.revived = _served(Browser(self._other, login.old_cookie), "/").user is not None
            elif not login.leaving:
                login.lost |= _served(Browser(self._other, login.browser.cookie), "/").user != login.user
            browser = Browser(self._other)
            _served(browser, "/login", {"user": login.user})
            login.wrong_cart = not login.allows(_served(browser, "/").cart)

    def _request(self, browser: Browser, path: str, form: dict[str, object] | None = None) -> Page:
        self.pages.append(browser.request(path, form))
        return self.pages[-1]

    def _log_in(self) -> None:
        login = Login(f"{self._name}-{len(self.pages)}", Browser(self._home))
        self._request(login.browser, "/products/tea")  # starts a guest's session, which the login replaces
        if not self._request(login.browser, "/login", {"user": login.user}).failed:
            self.logins.append(login)

    def _look(self, login: Login) -> None:
        page = self._request(login.browser, self._random.choice(["/", f"/products/{self._random.choice(PRODUCTS)}"]))
        if page.failed:
            return
        if page.user != login.user:
            login.lost = True
        elif not login.allows(page.cart):
            self.stale_pages += 1

    def _change_cart(self, login: Login) -> None:
        product = self._random.choice(PRODUCTS)
        quantity = 0 if login.cart.get(product) and self._random.random() < 0.5 else self._random.randint(1, 99)
        page = self._request(login.browser, "/cart", {"product": product, "quantity": quantity})
        if page.failed:
            login.uncertain[product].add(quantity)
        elif page.status == 403:
            login.lost = True
        else:
            login.cart[product] = quantity

    def _log_out(self, login: Login) -> None:
        login.leaving, cookie = True, login.browser.cookie
        if not self._request(login.browser, "/logout", {}).failed:
            login.old_cookie = cookie
            if self._request(Browser(self._other, cookie), "/products/milk").user is not None:
                self.stale_pages += 1


def _served(browser: Browser, path: str, form: dict[str, object] | None = None) -> Page:
    for _ in range(3):
        if not (page := browser.request(path, form)).failed:
            return page
    raise LoadError(f"after healing, {path} still fails with status {page.status}")
