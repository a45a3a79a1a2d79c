# The tests need Debian 12's packages and root, hence the container. Its /tmp is a volume, since overlayfs does not
# work on itself. The weekly run takes the long tests, each shard on a machine of its own.
name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:
  schedule:
    - cron: "17 2 * * 0"

permissions:
  contents: read

jobs:
  plan:
    runs-on: ubuntu-24.04
    outputs:
      tests: ${{ steps.list.outputs.tests }}
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - id: list
        run: |
          tests=.ci/run
          if [ "$GITHUB_EVENT_NAME" = schedule ]; then
            tests=$(sed -n 's/^\[\(.*\)\].*/SHOAL_REQUIRE_LAB=1 make test-long SHARD=\1/p' test/shards.txt)
          fi
          echo "tests=$(echo "$tests" | jq -cRn '[inputs]')" >>"$GITHUB_OUTPUT"

  test:
    needs: plan
    strategy:
      fail-fast: false
      matrix:
        tests: ${{ fromJSON(needs.plan.outputs.tests) }}
    runs-on: ubuntu-24.04
    # A shard's 45 minutes begin after its machine has built everything, including the old releases.
    timeout-minutes: ${{ github.event_name == 'schedule' && 180 || 90 }}
    env:
      TESTS: ${{ matrix.tests }}
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0
          persist-credentials: false
      - run: |
          sudo chown -R 0:0 .
          docker run --rm --init --privileged --cgroupns=host -v /tmp -v /lib/modules:/lib/modules:ro \
            -v "$PWD:/shoal" -w /shoal golang:1.27-bookworm sh -c "$TESTS"

  laptop:
    strategy:
      matrix:
        system: [macos-latest, ubuntu-latest]
    runs-on: ${{ matrix.system }}
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v6
      - uses: actions/setup-go@v6
        with:
          go-version-file: go.mod
      - run: make client && bin/client/shoal --version

  # They are unsigned: docs/internals/releasing.md.
  bundles:
    if: github.ref_type == 'tag'
    needs: test
    runs-on: ubuntu-24.04
    container: golang:1.27-bookworm
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0
      - name: Compare the tag with the version
        run: |
          git config --global --add safe.directory "$PWD"
          test "v$(sh dist/version.sh)" = "$GITHUB_REF_NAME"
      - run: make packages
      - uses: actions/upload-artifact@v7
        with:
          name: shoal-${{ github.ref_name }}
          path: dist/out
          if-no-files-found: error
