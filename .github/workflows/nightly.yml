# Runs the checks that are too expensive for every change, the fuzzers, and the randomized suites
# with new seeds. See CONTRIBUTING.md for how to handle a failure.
name: nightly
on:
  schedule: [{cron: "17 2 * * *"}]
  workflow_dispatch:
permissions: {contents: read}
jobs:
  full:
    runs-on: ubuntu-latest
    container:
      image: golang:trixie
      options: --privileged # The fault injection suites create network namespaces and mounts.
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v4
        with: {fetch-depth: 0} # The upgrade and compatibility checks build the previous release.
      - uses: actions/setup-node@v4
        with: {node-version: 22}
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: FULL=1 DEUCALION_KEEP_GOING=1 bash .ci/run
  explore:
    runs-on: ubuntu-latest
    container:
      image: golang:trixie
      options: --privileged # The fault injection suite creates network namespaces.
    timeout-minutes: 300
    steps:
      - uses: actions/checkout@v4
      - run: make explore LIVES=40 FUZZTIME=2m
      - if: failure()
        uses: actions/upload-artifact@v4
        with: {name: fuzz-corpus, path: "**/testdata/fuzz/"}
