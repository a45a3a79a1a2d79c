import urllib.request

from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.db import connection
from django.http import HttpResponse
from django.urls import path

from jobs import ask_redis

COLUMN = "name"

database = {"ENGINE": "django.db.backends.postgresql", "HOST": "db", "NAME": "postgres", "USER": "postgres"}
settings.configure(
    ALLOWED_HOSTS=["*"],
    ROOT_URLCONF=__name__,
    TIME_ZONE="UTC",
    USE_I18N=False,
    DATABASES={"default": database | {"PASSWORD": "notes"}},
)


def query(statement, *values):
    with connection.cursor() as cursor:
        cursor.execute(statement, values)
        return [row[0] for row in cursor.fetchall()] if cursor.description else []


def index(request):
    count = query(f"SELECT count({COLUMN}) FROM notes")[0]
    return HttpResponse(f"edition-0, greeting-0: {count} notes")


def create(request):
    query(f"INSERT INTO notes ({COLUMN}) VALUES (%s)", request.GET["name"])
    ask_redis("RPUSH jobs " + request.GET["name"])
    return HttpResponse("saved")


def export(request):
    return HttpResponse("\n".join(query(f"SELECT {COLUMN} FROM notes")))


def processed(request):
    return HttpResponse(urllib.request.urlopen("http://worker:9000", timeout=5).read())


urlpatterns = [path("", index), path("notes", create), path("export", export), path("processed", processed)]
application = get_wsgi_application()
