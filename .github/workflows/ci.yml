name: ci
on:
  pull_request:
  push:
    branches: [main]
  workflow_call:
    inputs:
      part:
        description: The part of `./dev test --long` to run instead of `.ci/run`
        type: string
        required: true
permissions:
  contents: read
concurrency:
  group: ci-${{ github.ref }}-${{ inputs.part }}
  cancel-in-progress: true

jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ inputs.part && 360 || 120 }}
    container:
      # The compiler of releases, so that a new lint fails no unrelated change. The stored formats need Debian 12.
      image: rust:1.95.0-bookworm
      # The tests make namespaces, cgroups and loop devices. overlayfs cannot be stacked, so /tmp is a volume.
      options: --privileged --init --cgroupns=host --volume /tmp --volume /dev:/dev --volume /:/host
    env:
      CARGO_INCREMENTAL: 0
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
          fetch-depth: 0 # the tests of upgrades build the last release
      - name: Turn off swap, with which the test of thrashing is skipped
        run: awk 'NR > 1 { print "/host" $1 }' /proc/swaps | xargs --no-run-if-empty swapoff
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
        if: ${{ !inputs.part }}
      - run: ./dev test --long "$PART"
        if: inputs.part
        env:
          PART: ${{ inputs.part }}
          FLEET_NO_SKIPS: 1
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: test-results-${{ inputs.part || 'default' }}
          path: target/test-results
