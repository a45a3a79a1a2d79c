from django.urls import path

from . import views

urlpatterns = [
    path("", views.index),
    path("notes", views.create),
    path("report", views.report),
    path("export", views.export),
    path("processed", views.processed),
]
