# Every suite with its slow tests, and every package: each night and before a release.
name: Suites

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  suite:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        suite:
          - unit
          - delivery
          - outages
          - dead-letters
          - commands
          - setup
          - polling
          - upkeep
          - connections
          - compat
          - destinations
          - chaos
          - records
          - memory
          - versions
          - packages
          - features
          - code
          - testkit
    # Some tests mount file systems and run buildah.
    container:
      image: rust:1.100.1-bookworm
      options: --init --privileged --shm-size 1g
    steps:
      - uses: actions/checkout@v6.0.1
        with:
          persist-credentials: false
          # The compatibility tests build on earlier releases.
          fetch-depth: 0
      - uses: ./.github/actions/prepare
        with:
          suite: ${{ matrix.suite }}
      - run: cargo xtask test --suite ${{ matrix.suite }}

  containers:
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        include:
          - { architecture: amd64, runner: ubuntu-24.04 }
          - { architecture: arm64, runner: ubuntu-24.04-arm }
    steps:
      - uses: actions/checkout@v6.0.1
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - run: cargo xtask containers
      - name: Save the tested image for the release
        if: github.ref_type == 'tag'
        env:
          ARCHITECTURE: ${{ matrix.architecture }}
        run: |
          docker tag "walpost:${GITHUB_REF_NAME#v}" "walpost:$ARCHITECTURE"
          docker save --output "$ARCHITECTURE.tar" "walpost:$ARCHITECTURE"
      - uses: actions/upload-artifact@v6.0.0
        if: github.ref_type == 'tag'
        with:
          name: image-${{ matrix.architecture }}
          path: ${{ matrix.architecture }}.tar
          if-no-files-found: error

  linux:
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    # Debian 12 sets the oldest glibc that the binary supports. The smoke tests run buildah.
    container:
      image: rust:1.100.1-bookworm
      options: --init --privileged --shm-size 1g
    steps:
      - uses: actions/checkout@v6.0.1
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - run: cargo xtask dist
      - uses: actions/upload-artifact@v6.0.0
        with:
          name: packages-${{ matrix.runner }}
          path: target/dist/walpost*
          if-no-files-found: error

  macos:
    runs-on: macos-15
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v6.0.1
        with:
          persist-credentials: false
      - uses: Swatinem/rust-cache@v2.9.2
        if: github.ref_type != 'tag'
      - name: Put GNU's tar and coreutils first
        run: |
          brew install coreutils gnu-tar
          echo "$(brew --prefix coreutils)/libexec/gnubin" >> "$GITHUB_PATH"
          echo "$(brew --prefix gnu-tar)/libexec/gnubin" >> "$GITHUB_PATH"
      - run: cargo xtask dist
      - uses: actions/upload-artifact@v6.0.0
        with:
          name: packages-macos
          path: target/dist/walpost*
          if-no-files-found: error
