# Publishes the release of a tag such as v1.2.3. See docs/contributing/releasing.md.
name: release
on:
  push: {tags: ["v[0-9]*"]}
permissions: {contents: read}
concurrency: release-${{ github.ref }}
defaults:
  run: {shell: bash}
jobs:
  tag:
    runs-on: ubuntu-latest
    timeout-minutes: 5
    steps:
      - uses: actions/checkout@v7
        with: {persist-credentials: false}
      - run: make check-tag TAG="$GITHUB_REF_NAME"
  ci:
    needs: tag
    uses: ./.github/workflows/ci.yml
  build:
    needs: tag
    runs-on: ubuntu-latest
    container: golang:1.27-trixie
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v7
        with: {persist-credentials: false}
      - uses: actions/setup-node@v7
        with: {node-version: 26, package-manager-cache: false}
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      # The names of images must be in lower case.
      - run: make release REGISTRY="ghcr.io/${GITHUB_REPOSITORY_OWNER,,}"
      - run: DEUCALION_DIST="$PWD/dist" go test -tags e2e -run '^TestArchive$' ./test/deploy/artifacts
      - uses: actions/upload-artifact@v7
        with: {name: dist, path: dist, if-no-files-found: error}
  # Only this job can write, so it runs no code from Go modules or npm packages.
  publish:
    needs: [ci, build]
    runs-on: ubuntu-latest # Has docker, gh and helm.
    timeout-minutes: 30
    permissions: {contents: write, packages: write}
    steps:
      - uses: actions/checkout@v7
        with: {persist-credentials: false}
      - uses: actions/download-artifact@v8
        with: {name: dist, path: dist}
      - env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}
        run: |
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          make publish REGISTRY="ghcr.io/${GITHUB_REPOSITORY_OWNER,,}"
