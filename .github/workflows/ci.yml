# Every change: what `.ci/run --all` checks, and the quick suite on macOS and Windows.
name: ci

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  run:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v6
        with:
          # The releases are built from the history.
          fetch-depth: 0
      - name: Toolchains
        run: .github/toolchains tested
      - uses: actions/cache@v5
        with:
          path: |
            ~/.cargo/bin
            ~/.cargo/registry
            ~/.cache/chinwag
            target
          key: ci-${{ runner.os }}-${{ hashFiles('Cargo.lock') }}
          restore-keys: ci-${{ runner.os }}-
      - name: Tools
        run: .github/tools cargo-deny
      - name: Everything that has to hold
        run: .ci/run --all

  quick:
    strategy:
      fail-fast: false
      matrix:
        os: [macos-15, windows-2025]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 45
    defaults:
      run:
        shell: bash
    steps:
      - name: Keep line ends, since tests compare files by the byte
        run: git config --global core.autocrlf false
      - uses: actions/checkout@v6
      - name: Toolchains
        run: .github/toolchains tested
      - name: The quickstart
        run: cargo run --example quickstart
      - name: The quick suite
        run: cargo test --workspace
