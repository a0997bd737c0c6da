"""Error groups."""

from collections.abc import Sequence

from django.db import models
from django.utils.translation import gettext
from django.utils.translation import gettext_lazy as _

from django_pgbroker.domain.actions import permissions_of
from django_pgbroker.models.moment import Moment
from django_pgbroker.models.tenant_errors import ErrorGroupManager


class ErrorGroup(models.Model):
    """The errors that share a fingerprint, and whether an operator has muted, quarantined or annotated them.

    Maintenance updates the counts every few seconds. ``dead_count`` is the current number of dead letters.
    """

    fingerprint = models.BigIntegerField(primary_key=True)
    error_class = models.TextField()
    message = models.TextField(null=True, blank=True)
    traceback = models.TextField(null=True, blank=True)
    sampled_at = Moment(null=True, blank=True)
    first_seen_at = Moment()
    last_seen_at = Moment()
    last_job_id = models.BigIntegerField()
    seen_count = models.BigIntegerField(default=0)
    dead_count = models.BigIntegerField(default=0)
    muted_at = Moment(null=True, blank=True)
    muted_by = models.TextField(null=True, blank=True)
    mute_reason = models.TextField(null=True, blank=True)
    quarantined_at = Moment(null=True, blank=True)
    quarantined_by = models.TextField(null=True, blank=True)
    quarantine_reason = models.TextField(null=True, blank=True)
    note = models.TextField(null=True, blank=True)
    noted_at = Moment(null=True, blank=True)
    noted_by = models.TextField(null=True, blank=True)

    #: The admin annotates this.
    job_type_names: Sequence[str] = ()

    objects = ErrorGroupManager()

    class Meta:
        managed = False
        required_db_vendor = "postgresql"
        db_table = '"pgbroker"."error_group"'
        permissions = permissions_of("error")
        verbose_name = _("error group")
        verbose_name_plural = _("error groups")

    def __str__(self) -> str:
        error = self.error_class.rpartition(".")[2] or gettext("Unknown error")
        job_types = sorted(set(filter(None, self.job_type_names)))
        if not job_types:
            return error
        values = {"error": error, "job_type": job_types[0]}
        if len(job_types) == 1:
            return gettext("%(error)s in %(job_type)s") % values
        return gettext("%(error)s in %(job_type)s and other job types") % values
