name: all tests

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  test:
    strategy:
      fail-fast: false
      matrix:
        stages: [all-1, all-2]
    uses: ./.github/workflows/test.yml
    with:
      stages: ${{ matrix.stages }}
