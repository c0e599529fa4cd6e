name: ci
on:
  pull_request:
  push:
    branches: [main]
permissions:
  contents: read
concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: true

jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container:
      # The compiler of releases, so that a new lint fails no unrelated change. The stored formats need Debian 12.
      image: rust:1.95.0-bookworm
      # The tests make namespaces, cgroups and loop devices. overlayfs cannot be stacked, so /tmp is a volume.
      options: --privileged --init --cgroupns=host --volume /tmp --volume /dev:/dev
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$PWD"
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - uses: actions/cache@v4
        with:
          path: |
            ~/.cache/fleet
            /usr/local/cargo/registry
          key: ci-${{ hashFiles('Cargo.lock', 'Cargo.toml') }}
          restore-keys: ci-
      - run: .ci/run
        env:
          CARGO_INCREMENTAL: 0
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: test-results
          path: target/test-results
