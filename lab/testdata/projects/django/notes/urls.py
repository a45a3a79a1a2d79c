from django.urls import path

from . import views

urlpatterns = [
    path("", views.index),
    path("notes", views.create),
    path("export", views.export),
    path("processed", views.processed),
]
