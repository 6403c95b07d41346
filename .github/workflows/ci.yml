name: CI

on: [push, pull_request]

permissions:
  contents: read

concurrency:
  group: ${{ github.ref }}
  cancel-in-progress: true

jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    # The gate needs root, and scripts/setup fetches packages of Debian 12. This image of it has gcc, git and npm.
    container:
      image: node:26-bookworm
      # The tests make namespaces, cgroups and overlays. An overlay cannot write to the container's own overlay.
      options: --privileged --init --cgroupns=host --volume /tmp
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # the tests build earlier releases
          persist-credentials: false
      - uses: actions/setup-go@v7 # it keeps the module cache and the build cache
        with:
          go-version: stable # the simulation and earlier releases select their own version
          cache-dependency-path: "**/go.sum"
      - run: git config --system --add safe.directory "$PWD"
      - run: .ci/run
