name: Prepare
description: Installs Go and micromamba, with which xtask gets its tools and servers, and restores the downloads and builds.

inputs:
  suite:
    description: Keeps the caches of each suite apart.
    default: none

runs:
  using: composite
  steps:
    - uses: mamba-org/setup-micromamba@v3.0.0
      with:
        init-shell: none
    - uses: actions/setup-go@v6.1.0
      with:
        go-version: "1.27"
        cache: false
    # A release uses no cache, so that an earlier run cannot affect its packages.
    - uses: actions/cache@v5.0.1
      if: github.ref_type != 'tag'
      with:
        path: |
          ~/.cache/walpost-dev
          /var/cache/walpost-dev
        key: services-${{ runner.arch }}-${{ github.job }}-${{ inputs.suite }}-${{ hashFiles('crates/testkit/src/servers/**', 'xtask/src/dependencies.rs') }}
    - uses: Swatinem/rust-cache@v2.9.2
      if: github.ref_type != 'tag'
      with:
        key: ${{ inputs.suite }}
        cache-on-failure: true
    - name: Let root use the runner's checkout
      shell: bash
      run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
