# Runs the checks that are too expensive for every change, the fuzzers, and the randomized suites
# with new seeds. See docs/contributing/recipes.md for how to handle a failure.
name: nightly
on:
  schedule: [{cron: "17 2 * * *"}]
  workflow_dispatch:
permissions: {contents: read}
jobs:
  # "make test-all" can exceed GitHub's limit of six hours for one job. A test in test/runner keeps
  # this list complete.
  full:
    strategy:
      fail-fast: false
      matrix:
        target:
          - lint
          - test-unit
          - test-simulation
          - test-e2e
          - test-conformance
          - test-hapair
          - test-faults
          - test-robustness
          - test-power
          - test-disks
          - test-upgrade
          - test-balancers
          - test-deploy
          - test-kubernetes
          - test-ui
          - test-mutation
          - test-race
          - test-race-cluster
          - test-race-storage
          - test-race-server
          - test-race-unit
          - test-memory
          - test-memory-overload
    runs-on: ubuntu-latest
    container:
      image: golang:1.27-trixie
      options: --privileged --cgroupns=host --init # See ci.yml.
      volumes: [/var/tmp]
    timeout-minutes: 120 # A group has 20 minutes, after the installation and a build without a cache.
    steps:
      - uses: actions/checkout@v7
        with: {fetch-depth: 0} # The upgrade and compatibility checks build the previous release.
      - uses: actions/setup-node@v7
        with: {node-version: 26}
      - uses: mamba-org/setup-micromamba@v2 # "make deps" takes MinIO, Traefik and Kubernetes from conda-forge.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: make deps ${{ matrix.target }}
  explore:
    runs-on: ubuntu-latest
    container:
      image: golang:1.27-trixie
      options: --privileged --init # The fault injection suite creates network namespaces.
    timeout-minutes: 300
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-node@v7 # "make deps" checks for it.
        with: {node-version: 26}
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: make deps explore
      - if: failure()
        uses: actions/upload-artifact@v7
        with: {name: fuzz-corpus, path: "**/testdata/fuzz/"}
