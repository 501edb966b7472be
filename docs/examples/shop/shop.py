"""A shop with a login, a cart and a logout, which stays up while machines fail. Run it with ``gunicorn shop``."""

import os

from carts import Cart
from django import forms
from django.core.wsgi import get_wsgi_application
from django.http import Http404, HttpRequest, HttpResponse, HttpResponseBadRequest, HttpResponseForbidden
from django.shortcuts import redirect, render
from django.urls import path
from django.views.decorators.http import require_POST, require_safe

PRODUCTS = ("bread", "cheese", "milk", "tea")

os.environ.setdefault("DJANGO_SETTINGS_MODULE", "settings")
application = get_wsgi_application()


class LoginForm(forms.Form):
    """Any name will do. A real shop uses `django.contrib.auth`, which works with these sessions as it is."""

    user = forms.CharField(max_length=100)


class CartForm(forms.Form):
    """The new quantity of a product."""

    product = forms.ChoiceField(choices=[(name, name) for name in PRODUCTS])
    quantity = forms.IntegerField(min_value=0, max_value=99)


@require_safe
def home(request: HttpRequest) -> HttpResponse:
    """Show the products, and the cart or the login form."""
    user = request.session.get("user")
    cart = Cart(user).quantities() if user else {}
    chosen = request.session.get("chosen")
    page = {"user": user, "cart": cart, "products": PRODUCTS, "chosen": chosen, "in_cart": cart.get(chosen, 0)}
    return render(request, "shop.html", page)


@require_safe
def product(request: HttpRequest, name: str) -> HttpResponse:
    """Show a product, and remember it in the session."""
    if name not in PRODUCTS:
        raise Http404
    request.session["chosen"] = name
    return home(request)


@require_POST
def log_in(request: HttpRequest) -> HttpResponse:
    """Log in under a new session id, so that whoever knows the old one gains nothing."""
    form = LoginForm(request.POST)
    if not form.is_valid():
        return HttpResponseBadRequest(form.errors.as_ul())
    Cart(form.cleaned_data["user"]).renew()
    request.session["user"] = form.cleaned_data["user"]
    request.session.cycle_key()
    return redirect("/")


@require_POST
def change_cart(request: HttpRequest) -> HttpResponse:
    """Add, change or remove a product."""
    if "user" not in request.session:
        return HttpResponseForbidden("Please log in.")
    form = CartForm(request.POST)
    if not form.is_valid():
        return HttpResponseBadRequest(form.errors.as_ul())
    Cart(request.session["user"]).set(**form.cleaned_data)
    return redirect("/")


@require_POST
def log_out(request: HttpRequest) -> HttpResponse:
    """End the session. The cart stays for the next login."""
    request.session.flush()
    return redirect("/")


urlpatterns = [
    path("", home),
    path("products/<name>", product),
    path("login", log_in),
    path("cart", change_cart),
    path("logout", log_out),
]
