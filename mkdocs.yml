site_name: django_pgbroker
site_description: A job queue for Django that runs on PostgreSQL.
strict: true

validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

theme:
  name: readthedocs
  navigation_depth: 3
  highlightjs: false
extra_css: [style.css]

markdown_extensions:
  - toc: {permalink: true}
  - pymdownx.highlight: {noclasses: true}
  - pymdownx.superfences

nav:
  - index.md
  - Start:
      - start/tutorial.md
      - start/local-development.md
      - start/celery.md
      - start/celery-switch.md
      - start/celery-to-jobs.md
      - start/django-tasks.md
      - start/other-queues.md
      - start/recipes.md
  - Write:
      - write/jobs.md
      - write/failures.md
      - write/limits.md
      - write/schedules.md
      - write/workflows.md
      - write/long-jobs.md
      - write/executors.md
      - write/testing.md
  - Run:
      - run/deploy.md
      - run/upgrade.md
      - run/alerts.md
      - run/admin.md
      - run/incidents.md
      - run/metrics.md
      - run/postgresql.md
  - Advanced:
      - advanced/tenants.md
      - advanced/personal-data.md
      - advanced/outbox.md
      - advanced/celery-brokers.md
      - advanced/scaling.md
      - advanced/producers.md
  - Reference:
      - reference/options.md
      - reference/settings.md
      - reference/commands.md
      - reference/states.md
      - reference/events.md
      - reference/metrics.md
      - reference/permissions.md
      - reference/schema.md
      - reference/api.md
      - reference/celery.md
      - reference/guarantees.md
      - reference/performance.md
  - Contribute:
      - contributing.md
      - design.md
