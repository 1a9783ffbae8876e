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
    # The checks, and ten minutes for each new crate after the fifth. A job that stops halfway can
    # be run again.
    timeout-minutes: 300
    environment: release
    steps:
      - uses: actions/checkout@v6
        with:
          # `.ci/compat` builds the releases from the history.
          fetch-depth: 0
      - name: Toolchains
        run: .github/toolchains tested
      - name: Tools
        run: .github/tools cargo-deny
      - name: The tag, the version and the changelog agree
        run: .ci/release check "$GITHUB_REF_NAME"
      - name: Everything that has to hold
        run: .ci/run --all
      - name: Publish
        run: .ci/release publish "$GITHUB_REF_NAME"
        env:
          CARGO_REGISTRY_TOKEN: ${{ secrets.CARGO_REGISTRY_TOKEN }}
