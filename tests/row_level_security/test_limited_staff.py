"""Staff who are limited to some tenants, with the operator's database role."""

import re
from datetime import timedelta
from html import unescape
from urllib.parse import urljoin, urlsplit

import pytest
from django.contrib.auth.models import Group, User
from django.core.management import call_command
from django.test import Client
from django.utils import timezone
from django.utils.html import strip_tags

import django_pgbroker as broker
from django_pgbroker import ConfigurationError, JobFilter, NotPermitted, all_tenants, models, tenant
from django_pgbroker.admin.actions.buttons import TOKEN
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.testing import run_jobs
from tests import factories
from tests.admin.forms import find_confirmation
from tests.admin.pages import detail_url, list_url
from tests.known_bugs.test_unsafe_names import HOSTILE
from tests.maintenance.waiting import wait_until
from tests.messages import mentions
from tests.worker.handlers import declare, gate
from tests.worker.workers import start

__all__ = ["declare", "gate", "start"]

pytestmark = [pytest.mark.oldest, pytest.mark.slow]

HOME = "/admin/django_pgbroker/"
JOBS = {"acme": 1, "globex": 3}


def tenants_of(user):
    return "*" if user.username == "root" else user.groups.values_list("name", flat=True)


def resolve(request):
    return "acme"


def staff(*names, username="staff"):
    user = User.objects.create_superuser(username)
    user.groups.set(Group.objects.get_or_create(name=name)[0] for name in names)
    client = Client()
    client.force_login(user)
    client.user = user
    return client


@pytest.fixture
def work(roles, settings, declare):
    settings.PGBROKER = {"TENANCY": True, "STAFF_TENANTS": f"{__name__}.tenants_of"}

    @declare(max_attempts=1)
    def work(owner: str, fails: bool = False):
        if fails:
            raise ValueError(f"Cannot bill {owner!r}")
        return owner

    return work


@pytest.fixture
def data(work):
    """Both tenants have everything, and share one error group."""
    for name, count in JOBS.items():
        with tenant(name):
            for _ in range(count):
                work.using(tags=["shared", name], correlation_id=name).enqueue(name)
                work.enqueue(name, fails=True)
            later = work.using(delay=3600).enqueue(name)
            broker.chord([work.using(depends_on=[later]).s(name)], work.s(name), name=f"{name} group").enqueue()
            broker.send_signal(f"{name} signal", {"owner": name}, actor=name)
            broker.set_job_priorities(later.id, 5, actor=name)
            definition = {"cron": "0 0 1 1 *", "job": work.name, "arguments": {"owner": name}}
            broker.create_schedule(f"{name} schedule", definition, actor=name)
            broker.run_schedule_now(f"{name} schedule", actor=name)
    run_jobs(raise_errors=False)
    call_command("pgbroker_reaper", "--once", verbosity=0)
    broker.note_error(models.ErrorGroup.objects.get().pk, "Ask globex", actor="globex")


def crawl(client, kind_of):
    """Follow one link of each kind, with at most one query parameter, and return the pages by URL."""
    searches = ("shared", "tag:shared", "lobe", "error:bill", "type:work")
    pages, seen, waiting = {}, set(), [HOME, *(f"{list_url('job')}?q={term}" for term in searches)]
    while waiting:
        if (kind := kind_of(url := waiting.pop())) in seen:
            continue
        seen.add(kind)
        response = client.get(url, follow=True)
        assert response.status_code == 200, url
        pages[url] = response.text
        for link in re.findall(r'href="([^"#]+)', response.text):
            target = urljoin(url, unescape(link))
            if target.startswith(HOME) and not re.search("&|_changelist_filters|next=", urlsplit(target).query):
                waiting.append(target)
    return pages


def without_values(url):
    """Except for searches and detail pages, links that differ only in IDs and filter values are of one kind."""
    return url if "?q=" in url or url.endswith("/change/") else re.sub(r"\d+|=.*", "", url)


@pytest.mark.parametrize("kind_of", [without_values, pytest.param(str, id="every link", marks=pytest.mark.drill)])
def test_no_page_shows_another_tenant(data, roles, kind_of):
    client = staff("acme")
    with roles.login("operator"):
        pages = crawl(client, kind_of)

    assert [url for url, text in pages.items() if "globex" in text] == []
    with_own = {url.split("/")[3] for url, text in pages.items() if "acme" in text and url.endswith("/change/")}
    assert with_own >= {"job", "archivedjob", "deadletter", "execution", "errorgroup", "rungroup", "schedule", "signal"}


@pytest.mark.parametrize("names", [["acme"], ["acme", "globex"]])
def test_charts_and_error_groups_count_only_their_tenants(data, roles, names):
    client, count = staff(*names), sum(JOBS[name] for name in names)
    with roles.login("operator"):
        total = client.get(HOME).context["activity"].total
        [group] = client.get(list_url("errorgroup")).context["cl"].result_list

    assert total.outcomes == {Outcome.COMPLETED: count + len(names), Outcome.FAILED: count}
    assert total.durations["wait"].counts.total() == total.outcomes.total()
    assert (group.seen_count, group.dead_count, group.note) == (count, count, None)


def test_other_tenants_objects_and_shared_pages_cannot_be_opened(data, roles):
    client, root, nobody = staff("acme"), staff(username="root"), staff(username="nobody")
    kinds = (models.Job, models.ArchivedJob, models.RunGroup, models.Schedule, models.Signal, models.AuditEntry)
    urls = [detail_url(each._meta.model_name, each.objects.filter(tenant__name="globex")[0].pk) for each in kinds]
    with roles.login("operator"):
        for url in urls:
            assert "globex" not in client.get(url, follow=True).text
            assert "globex" in root.get(url, follow=True).text
        for url in map(list_url, ("queue", "worker", "limit", "breaker", "jobtype")):
            assert (client.get(url).status_code, root.get(url).status_code) == (403, 200)
        assert nobody.get(list_url("job")).status_code == 403
        assert Client().get(list_url("job")).status_code == 302


def post(client, url, **values):
    return client.post(url, {"confirmed": "1", "reason": "test", TOKEN: url, **values})


def test_actions_change_only_their_own_tenants(data, work, roles):
    client = staff("acme")
    own, foreign = models.Job.objects.filter(state=JobState.SCHEDULED).order_by("pk")
    queue, error = own.queue_id, models.ErrorGroup.objects.get().pk
    theirs = models.Job.objects.filter(tenant__name="globex").order_by("pk").values()
    before = list(theirs)
    with roles.login("operator"):
        for job in (own, foreign):
            post(client, f"{list_url('job')}{job.pk}/clone/", tenant="globex", **{"argument.owner": "x"})
            post(client, f"{list_url('job')}{job.pk}/cancel/", tenant="globex")
        post(client, f"{list_url('errorgroup')}{error}/redrive/")
        assert post(client, f"{list_url('queue')}{queue}/pause/").status_code == 403
        assert post(client, f"{list_url('errorgroup')}{error}/mute/").status_code == 403
        with all_tenants():
            assert broker.cancel_jobs(foreign.pk, actor=client.user).changed == 0
            with pytest.raises(NotPermitted):
                broker.pause_queue("default", actor=client.user)

    assert list(theirs.all()) == before
    assert models.Job.objects.get(payload__arguments__owner="x").tenant.name == "acme"
    assert models.ArchivedJob.objects.get(pk=own.pk).tenant.name == "acme"
    assert set(models.DeadLetter.objects.values_list("tenant__name", flat=True)) == {"globex"}


@pytest.mark.parametrize(("names", "left"), [("a", "bc"), ("ab", "c"), ("", "")])
def test_a_background_action_keeps_the_tenants_of_its_request(work, roles, names, left):
    client = staff(*names, username="staff" if names else "root")
    broker.enqueue_many(work.using(tenant=name).s(name, fails=True) for name in "abc")
    run_jobs(raise_errors=False)
    with roles.login("operator"):
        post(client, f"{list_url('deadletter')}redrive/", per_second="1000")
    with roles.login("worker"):
        assert len(run_jobs("pgbroker.change_jobs")) == 1

    assert "".join(sorted(models.DeadLetter.objects.values_list("tenant__name", flat=True))) == left


def test_a_background_action_from_code_stays_in_its_tenant(work, roles):
    broker.enqueue_many(work.using(tenant=name, delay=3600).s(name) for name in ("default", "b"))
    with roles.login("worker"), tenant("default"):
        broker.cancel_jobs(JobFilter(job_type=work.name), actor="code", in_background=True)
        run_jobs()

    assert models.Job.objects.get().tenant.name == "b"


def test_the_tenant_of_the_request_narrows_the_admin(data, roles, settings):
    settings.MIDDLEWARE = [*settings.MIDDLEWARE, "django_pgbroker.middleware.TenantMiddleware"]
    settings.PGBROKER = {**settings.PGBROKER, "TENANT_RESOLVER": f"{__name__}.resolve"}
    root, stranger = staff(username="root"), staff("globex")
    with roles.login("operator"):
        page = root.get(list_url("job")).text
        assert stranger.get(list_url("job")).status_code == 403

    assert ("acme" in page, "globex" in page) == (True, False)


@pytest.mark.parametrize("page", ["", "job/"])
def test_a_role_that_bypasses_row_security_serves_no_limited_staff(work, page):
    with pytest.raises(ConfigurationError, match="pgbroker_dbroles"):
        staff("acme").get(HOME + page)


def test_any_tenant_name_selects_exactly_its_own_rows(work, roles):
    names = [*HOSTILE, "*", "NULL", "{a}", "a", "b", 'a","b']
    with roles.login("operator"):
        ids = [work.using(tenant=name).enqueue(name).id for name in names]
        for name, job_id in zip(names, ids, strict=True):
            rows = staff(name, username=str(job_id)).get(list_url("job")).context["cl"].result_list
            assert [row.pk for row in rows] == [job_id]


def test_staff_see_the_log_and_the_stack_of_their_own_jobs_only(work, roles, declare, start, gate):
    @declare(max_attempts=1)
    def report(ctx, owner: str):
        ctx.logger.info("Reporting on %s", owner)
        gate.wait()
        raise ValueError

    ids = {name: report.using(tenant=name).enqueue(name).id for name in JOBS}
    client = staff("acme")
    with roles.login("worker"):
        worker = start(until_empty=True)
        gate.wait_until_arrived(2)
        for job_id in ids.values():
            client.post(f"{list_url('job')}{job_id}/stack/")
        with all_tenants():
            wait_until(models.JobLog.objects.filter(is_stack=True).exists, "the stack is saved")
        gate.open()
        worker.join()
    with roles.login("operator"):
        own, other = (client.get(detail_url("deadletter", job_id), follow=True).text for job_id in ids.values())

    assert all(text in own for text in ("Reporting on acme", "gate.wait()"))
    assert "Reporting on" not in other
    assert list(models.JobLog.objects.filter(is_stack=True).values_list("job_id", flat=True)) == [ids["acme"]]


def test_the_tenants_page_lists_only_their_tenants(data, roles):
    client, root = staff("acme"), staff(username="root")
    own, foreign = (models.Tenant.objects.get(name=name) for name in JOBS)
    with roles.login("operator"):
        [row] = client.get(list_url("tenant")).context["cl"].result_list
        assert len(root.get(list_url("tenant")).context["cl"].result_list) == 3
        assert "globex" not in client.get(detail_url("tenant", foreign.pk), follow=True).text
        assert client.get(detail_url("tenant", own.pk)).status_code == 200
        assert post(client, f"{list_url('tenant')}{own.pk}/set/", concurrency="9").status_code == 403

    assert (row, row.status.dead.jobs) == (own, JOBS["acme"])
    assert row.status.waiting.jobs == models.Job.objects.filter(tenant=own).count() > 0


def test_the_dashboard_shows_only_their_errors_and_overdue_jobs(data, roles):
    acme, globex = staff("acme"), staff("globex", username="other")
    started = timezone.now() - timedelta(hours=1)
    factories.JobFactory(running=True, tenant__name="globex", started_at=started, timeout_seconds=1)

    def problems(client):
        return {each.kind: strip_tags(each.subject) for each in client.get(HOME).context["problems"]}

    with roles.login("operator"):
        assert mentions(problems(globex)["Dead letters"], JOBS["globex"])
        assert ("Overdue" in problems(acme), "Overdue" in problems(globex)) == (False, True)
        post(acme, f"{list_url('deadletter')}redrive/")
        assert ("Dead letters" in problems(acme), "Dead letters" in problems(globex)) == (False, True)


def test_the_history_forecast_needs_all_tenants(roles, data):
    limited, root = staff("acme"), staff(username="root")
    with roles.login("operator"):
        assert not limited.get(HOME).context["sees_history"]
        responses = [each.get(HOME, headers={"X-Pgbroker-History": "1"}) for each in (limited, root)]
    assert [each.status_code for each in responses] == [403, 200]
    assert responses[1].context["forecast"].observed_seconds


@pytest.mark.parametrize("search", ["owner=acme", "tag:shared", "error:bill", "work"])
def test_action_on_a_search_keeps_to_their_tenants(data, roles, search):
    client = staff("acme")
    with all_tenants():
        models.ArchivedJob.objects.filter(state=JobState.COMPLETED).update(state=JobState.EXPIRED)
    state = JobState.EXPIRED if search == "tag:shared" else JobState.DEAD
    with roles.login("operator"):
        asked = client.post(f"{list_url('archivedjob')}redrive/?q={search}&state={state.value}")
        find_confirmation(asked).submit(client, per_second="1000")
    with roles.login("worker"):
        run_jobs(raise_errors=False)

    entry = models.AuditEntry.objects.get(action="job.redrive")
    assert mentions(asked.context["title"], 1)
    assert (entry.count, entry.tenant.name) == (1, "acme")
