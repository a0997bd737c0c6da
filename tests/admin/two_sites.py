"""A URLconf with two admin sites that both register django_pgbroker's models."""

from django.contrib import admin
from django.urls import path

from django_pgbroker.admin import JobAdmin, QueueAdmin
from django_pgbroker.models import Job, Queue

operations_site = admin.AdminSite(name="operations")
operations_site.register(Job, JobAdmin)
operations_site.register(Queue, QueueAdmin)

urlpatterns = [path("admin/", admin.site.urls), path("operations/", operations_site.urls)]
