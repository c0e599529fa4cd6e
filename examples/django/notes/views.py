import os

import redis
from django.http import HttpResponse
from django.urls import path

from .models import Note

cache = redis.from_url(os.environ["CACHE_URL"])


def plain(text, status=200):
    return HttpResponse(text, content_type="text/plain", status=status)


def notes(request):
    if request.method == "POST":
        Note.objects.create(text=request.body.decode())
        return plain("", status=201)
    return plain("".join(f"{note.text}\n" for note in Note.objects.order_by("id")))


def visits(request):
    count = cache.incr("visits") if request.method == "POST" else cache.get("visits")
    return plain(int(count or 0))


urlpatterns = [
    path("", lambda request: plain(f"{os.environ['GREETING']} from django\n")),
    path("up", lambda request: plain("ok\n")),
    path("notes", notes),
    path("visits", visits),
]
