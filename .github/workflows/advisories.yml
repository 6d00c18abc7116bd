# Checks the dependencies against the RustSec database. OpenSSL is linked statically, so its fixes need a release.
name: Advisories

on:
  schedule:
    - cron: "43 5 * * *"
  pull_request:
    paths: [Cargo.lock, deny.toml]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v6.0.1
        with:
          persist-credentials: false
      - run: cargo install --locked --version 0.19.0 cargo-deny
      - run: cargo deny --locked --workspace --all-features check advisories
