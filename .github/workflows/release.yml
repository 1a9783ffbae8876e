# A tag `v1.2.3` publishes the crates for users, once everything holds. It needs the secret
# CARGO_REGISTRY_TOKEN, in the environment `release`.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  publish:
    runs-on: ubuntu-24.04
    # As in ci.yml, so that no test is skipped.
    container:
      image: rust:1.100.1-bookworm
      options: --privileged --init
    # The checks, and ten minutes for each new crate after the fifth. A job that stops halfway can
    # be run again.
    timeout-minutes: 360
    environment: release
    steps:
      - uses: actions/checkout@v7
        with:
          # `.ci/compat` builds the releases from the history.
          fetch-depth: 0
      - name: Let root use the runner's checkout
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: Toolchains
        run: .github/toolchains tested
      - name: Tools
        run: |
          .github/tools cargo-deny
          .ci/tools install # `.ci/release` needs jq
      - name: The tag, the version and the changelog agree
        run: .ci/release check "$GITHUB_REF_NAME"
      - name: Everything that has to hold
        run: .ci/run --all
      - name: Publish
        run: .ci/release publish "$GITHUB_REF_NAME"
        env:
          CARGO_REGISTRY_TOKEN: ${{ secrets.CARGO_REGISTRY_TOKEN }}
