# Runs `./dev test --long` every week. Each part has its own job, because all would exceed the time limit of one.
name: long
on:
  schedule:
    - cron: "17 2 * * 6"
  workflow_dispatch:
permissions:
  contents: read

jobs:
  long:
    strategy:
      fail-fast: false
      matrix:
        # LONG_PARTS in scripts/tests.sh
        part: [unit, macos, processes, containers, apps, pairs, upgrades, packages, month, costs, benchmarks]
    uses: ./.github/workflows/ci.yml
    with:
      part: ${{ matrix.part }}
