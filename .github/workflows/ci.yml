name: CI
on:
  push:
    branches: [main]
  pull_request:
  workflow_call:
permissions:
  contents: read
jobs:
  test:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    container:
      image: rust:1.95-bookworm # the scripts download servers from Debian
      options: --init
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # make test-upgrade builds the released modules from the history
      - uses: actions/setup-node@v5
        with:
          node-version: 20
      - uses: mamba-org/setup-micromamba@v2
      - run: git config --global --add safe.directory '*' && rustup component add clippy rustfmt
      - run: .ci/run
      - run: make test-servers test-upgrade MATRIX="redis-7.2 redis-8 redis-8-musl valkey-8"
