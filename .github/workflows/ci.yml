name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:  # before a release

permissions:
  contents: read

concurrency:
  group: ci-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    runs-on: ubuntu-latest
    timeout-minutes: 240
    env:
      IS_FULL: ${{ github.event_name == 'schedule' || github.event_name == 'workflow_dispatch' }}
    container:
      # .ci/run installs the packages of this Debian release, such as PostgreSQL 15.
      image: python:3.14-bookworm
      # Tests kill processes, whose children need an init. Chromium needs shared memory.
      options: --init --shm-size=1g
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0  # the upgrade tests run earlier releases
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - if: env.IS_FULL == 'false'
        run: .ci/run
      # `make newest` gets its Python through micromamba, and has to compile orjson on this Debian.
      - if: env.IS_FULL == 'true'
        uses: mamba-org/setup-micromamba@v2
      - if: env.IS_FULL == 'true'
        uses: dtolnay/rust-toolchain@stable
      - if: env.IS_FULL == 'true'
        name: make ci-full
        run: .ci/run full

  macos:
    runs-on: macos-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - run: make demo test
