name: test

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:
    inputs:
      stages:
        type: string
        required: true

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
          # The stage last-release builds an earlier commit.
          fetch-depth: 0
      - name: Let ordinary users make the user namespaces that bubblewrap needs
        run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      - run: .ci/in-debian bash -c "cargo install cargo-nextest@0.9.143 --locked && .ci/run $STAGES"
        env:
          STAGES: ${{ inputs.stages || 'ci' }}
