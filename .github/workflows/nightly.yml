# Runs the randomized suites with new seeds, and the fuzzers. CONTRIBUTING.md says what to do with a failure.
name: nightly
on:
  schedule: [{cron: "17 2 * * *"}]
  workflow_dispatch:
permissions: {contents: read}
jobs:
  explore:
    runs-on: ubuntu-latest
    container:
      image: golang:trixie
      options: --privileged # for the network namespaces of the fault suite
    timeout-minutes: 300
    steps:
      - uses: actions/checkout@v4
      - run: make explore LIVES=40 FUZZTIME=2m
      - if: failure()
        uses: actions/upload-artifact@v4
        with: {name: fuzz-corpus, path: "**/testdata/fuzz/"}
