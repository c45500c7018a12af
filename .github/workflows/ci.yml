# Runs .ci/run for each change. That script needs root on Debian 12, and its tests create network
# namespaces and containers, so it runs in a privileged container.
name: CI
on:
  push:
    branches: [main]
  pull_request:
permissions:
  contents: read
jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # The tests build the released commits.
          persist-credentials: false
      # Without these caches, half of the time goes into compiling. Debian sid is left out, so that it stays current.
      - uses: actions/cache@v5
        with:
          path: |
            ~/ci/modules
            ~/ci/cache/go-build
            ~/ci/cache/golangci-lint
            ~/ci/cache/orthanc-oauth/released
          key: ci-${{ hashFiles('go.mod', 'Makefile', 'internal/testkit/compattest/released.txt') }}
          restore-keys: ci-
      - name: Run .ci/run
        # The image sets GOTOOLCHAIN=local, which would ignore the toolchain in go.mod.
        run: >-
          docker run --rm --init --privileged --env GOTOOLCHAIN=auto --volume "$PWD:/src" --workdir /src
          --volume "$HOME/ci/cache:/root/.cache" --volume "$HOME/ci/modules:/go/pkg/mod" golang:1.27-bookworm
          sh -c 'git config --system safe.directory "*" && .ci/run'
      - name: Make the caches readable for saving
        run: sudo chown -R "$USER" ~/ci
