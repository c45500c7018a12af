# Builds the release of a tag on Debian 12, and attaches its files to a draft release. A person
# publishes the draft after the steps in CONTRIBUTING.md.
name: Release
on:
  push:
    tags: ["v*"]
permissions:
  contents: write
jobs:
  release:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Check that the tag names the version in VERSION
        run: test "$GITHUB_REF_NAME" = "v$(cat VERSION)"
      - name: Run make release
        # The image sets GOTOOLCHAIN=local, which would ignore the toolchain in go.mod.
        run: >-
          docker run --rm --init --env GOTOOLCHAIN=auto --volume "$PWD:/src" --workdir /src golang:1.27-bookworm
          sh -c 'git config --system safe.directory "*" && make release'
      - name: Create the draft
        run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes "See CHANGELOG.md." dist/*
        env:
          GH_TOKEN: ${{ github.token }}
