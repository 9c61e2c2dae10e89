name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 3 * * *"
  workflow_call:
    inputs:
      all:
        description: Run `cargo dev test --all`
        type: boolean
        default: false

permissions:
  contents: read

concurrency:
  group: ci-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    # The tests install Debian packages, create network namespaces and mount loop devices.
    container:
      image: rust:1.100-bookworm
      options: --privileged --init --volume /dev:/dev --sysctl net.ipv6.conf.all.disable_ipv6=0
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # Compatibility checks build earlier releases.
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-python@v6
        with: { python-version: "3.15" }
      - uses: actions/setup-java@v5
        with: { distribution: temurin, java-version: "25" }
      - uses: actions/setup-go@v6
        with: { go-version-file: compat-tests/go/go.mod, cache: false }
      - uses: actions/setup-node@v5
        with: { node-version: "26" }
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - uses: Swatinem/rust-cache@v2
      - if: ${{ !inputs.all && github.event_name != 'schedule' }}
        run: .ci/run && cargo dev check-release
      # Only this run and --all draw seeds, so a rare counterexample cannot fail an unrelated commit.
      - if: ${{ github.event_name == 'schedule' }}
        run: cargo dev test --full --new-seeds
      - if: ${{ inputs.all }}
        run: apt-get update && apt-get install -y valgrind && cargo dev test --all
