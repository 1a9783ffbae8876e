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
    # As root on Debian, `.ci/run` installs the programs that tests need, and fails if a test is
    # skipped. Network namespaces need `--privileged`, and `--init` reaps orphaned processes. The
    # tests of TCP's backoff need Linux 6.15 on the runner.
    container:
      image: rust:1.100.1-bookworm
      options: --privileged --init
    # Each planted defect needs a build of its own.
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v7
        with:
          # The releases are built from the history.
          fetch-depth: 0
      - name: Let root use the runner's checkout
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: Toolchains
        run: .github/toolchains tested
      - uses: actions/cache@v6
        with:
          path: |
            /usr/local/cargo/bin
            /usr/local/cargo/registry
            ~/.cache/chinwag
            target
          key: ci-${{ runner.os }}-${{ hashFiles('Cargo.lock', 'benches/peers/Cargo.lock') }}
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
      - uses: actions/checkout@v7
      - name: Toolchains
        run: .github/toolchains tested
      - name: The quickstart
        run: cargo run --example quickstart
      - name: The quick suite
        run: cargo test --workspace
