# What may be merged passes .ci/run. It installs what it needs.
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
      options: --privileged # for the network namespaces and mounts of the fault suites
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with: {fetch-depth: 0} # the upgrade and compatibility checks build the last release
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
