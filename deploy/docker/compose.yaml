# Copy this next to your project's manage.py. See docs/run/deploy.md.
x-app: &app
  build: .
  env_file: .env
  environment:
    PGHOST: db
    PGDATABASE: shop
    PGUSER: shop
    PGPASSWORD: &password ${SHOP_DB_PASSWORD:?Set SHOP_DB_PASSWORD in .env}

services:
  db:
    image: postgres:18
    restart: unless-stopped
    environment:
      POSTGRES_USER: shop
      POSTGRES_PASSWORD: *password
    volumes:
      - db:/var/lib/postgresql
    healthcheck:
      test: [CMD, pg_isready, --host=127.0.0.1, --username=shop]
      interval: 5s
      retries: 12

  migrate:
    <<: *app
    command: [python, manage.py, migrate, --no-input]
    depends_on:
      db:
        condition: service_healthy

  worker:
    <<: *app
    command: [python, manage.py, pgbroker_worker, --concurrency=10, --health-host=0.0.0.0, --health-port=8081]
    deploy:
      replicas: 2
    restart: unless-stopped
    stop_grace_period: 360s  # Longer than DRAIN_SECONDS, and than any job that can't be repeated.
    depends_on:
      migrate:
        condition: service_completed_successfully
    healthcheck:
      test: [CMD, python, -c, "from urllib.request import urlopen; urlopen('http://127.0.0.1:8081/readyz')"]
      interval: 10s
      timeout: 5s
      start_period: 60s

volumes:
  db:
