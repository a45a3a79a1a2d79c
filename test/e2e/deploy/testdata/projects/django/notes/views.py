import logging
import time

from django.conf import settings
from django.core.files.base import ContentFile
from django.http import HttpResponse
from django.shortcuts import render

from .models import Note

log = logging.getLogger(__name__)


def index(request):
    return render(request, "index.html", {"greeting": settings.GREETING, "count": Note.objects.count()})


def create(request):
    note = Note.objects.create(attachment=ContentFile(request.body, name=request.GET["name"]))
    log.info("saved note %d", note.id)
    return HttpResponse("saved\n")


def report(request):
    time.sleep(3)
    return index(request)


def export(request):
    lines = []
    for note in Note.objects.all():
        with note.attachment.open() as file:
            lines.append(file.read() + b"\n")
    return HttpResponse(lines, content_type="text/plain")


def processed(request):
    names = Note.objects.filter(processed=True).values_list("attachment", flat=True)
    return HttpResponse([name + "\n" for name in names], content_type="text/plain")
