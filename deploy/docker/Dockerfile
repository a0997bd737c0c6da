# Copy this next to your project's manage.py. See docs/run/deploy.md.
FROM python:3.13-slim

ENV PYTHONUNBUFFERED=1

# tini forwards SIGTERM and reaps the orphaned subprocesses of handlers.
RUN apt-get update \
    && apt-get install --yes --no-install-recommends tini \
    && rm -rf /var/lib/apt/lists/* \
    && useradd --uid 10001 --create-home app

WORKDIR /app
COPY requirements.txt ./
COPY vendor/ vendor/
RUN pip install --no-cache-dir --requirement requirements.txt
COPY . .

USER 10001
EXPOSE 8081
ENTRYPOINT ["tini", "--"]
CMD ["python", "manage.py", "pgbroker_worker", "--health-host=0.0.0.0", "--health-port=8081"]
