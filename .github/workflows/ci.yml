# The lints, the quick tests and the manual, for each change. They run in a container with Debian 12.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      image: rust:1.100.1-bookworm
      options: --init --shm-size 1g
    steps:
      - uses: actions/checkout@v6.0.1
        with:
          persist-credentials: false
          # The compatibility tests build on earlier releases.
          fetch-depth: 0
      - uses: ./.github/actions/prepare
      - run: .ci/run
        env:
          # This is the directory that the runner caches.
          CARGO_TARGET_DIR: target
      - run: cargo xtask docs
