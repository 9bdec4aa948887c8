# The long suites, the documentation of the crates, and the advisories for our dependencies.
name: Long checks

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  part:
    strategy:
      fail-fast: false
      matrix:
        part: [1, 2, 3, 4, 5, 6, 7, 8]
    uses: ./.github/workflows/script.yml
    with:
      command: .ci/long --part ${{ matrix.part }}/8
      timeout-minutes: 360
