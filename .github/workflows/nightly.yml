# Runs the fuzzers, and the randomized suites with new seeds. See CONTRIBUTING.md for how to
# handle a failure.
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
      options: --privileged # The fault injection suite creates network namespaces.
    timeout-minutes: 300
    steps:
      - uses: actions/checkout@v4
      - run: make explore LIVES=40 FUZZTIME=2m
      - if: failure()
        uses: actions/upload-artifact@v4
        with: {name: fuzz-corpus, path: "**/testdata/fuzz/"}
