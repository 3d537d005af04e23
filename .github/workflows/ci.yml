# Every change must pass .ci/run before it is merged. The script installs its own dependencies.
# nightly.yml has the most expensive checks.
name: ci
on:
  push: {branches: [main]}
  pull_request:
permissions: {contents: read}
jobs:
  all:
    runs-on: ubuntu-latest
    container:
      image: golang:trixie
      options: --privileged # The fault injection suites create network namespaces and mounts.
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with: {fetch-depth: 0} # The upgrade and compatibility checks build the previous release.
      - uses: actions/setup-node@v4
        with: {node-version: 22}
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: bash .ci/run
  vulnerabilities:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-go@v5
        with: {go-version-file: go.mod}
      - run: go run golang.org/x/vuln/cmd/govulncheck@latest ./cmd/...
