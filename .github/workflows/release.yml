# This workflow has never run. docs/internals/releasing.md says what its upload needs.
name: Release

on:
  push:
    tags: ["v[0-9]*"]

permissions:
  contents: read

jobs:
  build:
    runs-on: ubuntu-latest
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - run: make dist
      - name: Compare the tag with the version
        run: |
          if [ ! -f "dist/awa_jobs-${GITHUB_REF_NAME#v}.tar.gz" ]; then
            echo "The tag $GITHUB_REF_NAME doesn't match the version in pyproject.toml." >&2
            exit 1
          fi
      - uses: actions/upload-artifact@v4
        with:
          name: dist
          path: dist

  # Only this job may publish, and it runs no code of Awa or its dependencies.
  upload:
    needs: build
    runs-on: ubuntu-latest
    timeout-minutes: 10
    environment: pypi
    permissions:
      id-token: write  # trusted publishing
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: dist
          path: dist
      - uses: pypa/gh-action-pypi-publish@release/v1
