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

plugins:
  - search
  - mkdocstrings:
      handlers:
        python:
          paths: [.]
          options:
            filters: ["!^_"]
            heading_level: 3
            merge_init_into_class: true
            separate_signature: true
            show_root_full_path: false
            show_root_heading: true
            show_signature_annotations: true
            show_source: false
            docstring_options: {warn_missing_types: false}

nav:
  - Get started:
      - index.md
      - tutorial.md
      - how-to/local-development.md
      - how-to/django-tasks.md
      - how-to/migrate-from-celery.md
      - glossary.md
  - How-to guides:
      - Write jobs:
          - how-to/testing.md
          - how-to/enqueue-many.md
          - how-to/enqueue-from-sql.md
          - how-to/transactional-jobs.md
          - how-to/executors.md
          - how-to/long-jobs.md
          - how-to/chunks.md
          - how-to/middleware.md
          - how-to/signals.md
      - Handle failures:
          - how-to/retries.md
          - how-to/stop-jobs.md
          - how-to/errors.md
          - how-to/breakers.md
          - how-to/quarantine.md
      - how-to/limits.md
      - Workflows and schedules:
          - how-to/workflows.md
          - how-to/workflow-operations.md
          - how-to/schedules.md
      - Deploy:
          - how-to/configure.md
          - how-to/deploy.md
          - how-to/small-hosts.md
          - how-to/change-jobs.md
          - how-to/pgbouncer.md
      - Monitor:
          - how-to/alerts.md
          - how-to/metrics.md
          - how-to/runbook.md
          - how-to/tracing.md
          - how-to/logging.md
      - Maintain the database:
          - how-to/retention.md
          - how-to/backup.md
          - how-to/failover.md
          - how-to/vacuum.md
          - how-to/capacity.md
      - Beyond one database:
          - how-to/outbox.md
          - how-to/multiple-databases.md
          - how-to/scaling.md
      - Operate:
          - how-to/admin.md
          - how-to/tags.md
          - how-to/operate.md
          - how-to/queues.md
          - how-to/permissions.md
          - how-to/doctor.md
      - Protect data:
          - how-to/tenants.md
          - how-to/database-roles.md
          - how-to/sensitive-arguments.md
          - how-to/personal-data.md
  - Reference:
      - reference/jobs.md
      - reference/settings.md
      - reference/databases.md
      - reference/commands.md
      - reference/api.md
      - reference/schedules.md
      - reference/payload.md
      - reference/states.md
      - reference/metrics.md
  - Explanation:
      - explanation/delivery-guarantees.md
      - explanation/architecture.md
      - explanation/workflows.md
      - explanation/schedules.md
      - explanation/security.md
      - explanation/performance.md
  - Contribute:
      - contributing.md
      - design.md
      - decisions/README.md

# Listed in decisions/README.md.
not_in_nav: /decisions/0*.md
