# Every change must pass .ci/run before it is merged. The script installs its own dependencies.
# nightly.yml has the most expensive checks.
name: ci
on:
  push: {branches: [main]}
  pull_request:
  workflow_call: # release.yml
permissions: {contents: read}
jobs:
  all:
    runs-on: ubuntu-latest
    container:
      image: golang:1.27-trixie
      # The tests create network namespaces and mounts, and start a Docker engine. With cgroup v2,
      # that engine needs a root cgroup without processes. --init reaps the orphans of killed tests.
      options: --privileged --cgroupns=host --init
      volumes: [/var/tmp] # The engine's overlay mounts cannot be stacked on the container's.
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
        with: {fetch-depth: 0} # The upgrade and compatibility checks build the previous release.
      - uses: actions/setup-node@v7
        with: {node-version: 26}
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: bash .ci/run
  vulnerabilities:
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-go@v7
        # go-version-file would select the oldest patch that go.mod allows.
        with: {go-version: "1.27", check-latest: true}
      - run: go run golang.org/x/vuln/cmd/govulncheck@latest ./cmd/...
