name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

jobs:
  checks:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    # .ci/run installs PostgreSQL 15 and the other programs from this Debian release, as root.
    container:
      image: debian:bookworm
      options: --init --shm-size=1g
    steps:
      - name: Install the tools that .ci/run starts from
        run: |
          apt-get update -qq
          apt-get install -qq --yes --no-install-recommends \
            build-essential bzip2 ca-certificates curl git libpq-dev procps python3 python3-pip python3-venv
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/checkout@v4
        with:
          # The compatibility tests check out earlier releases.
          fetch-depth: 0
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: .ci/run
