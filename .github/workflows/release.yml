# Builds and tests the release files for a tag such as v0.5.0, and attaches them to a draft release.
name: release

on:
  push:
    tags: ["v[0-9]*"]

permissions: {}

defaults:
  run:
    shell: bash

jobs:
  audit:
    uses: ./.github/workflows/audit.yml
    permissions:
      contents: read

  build:
    strategy:
      matrix:
        include:
          - {arch: x86_64, runner: ubuntu-24.04}
          - {arch: aarch64, runner: ubuntu-24.04-arm}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    permissions:
      contents: read
    env:
      RUSTUP_TOOLCHAIN: 1.95.0
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Check that the tag matches the version
        run: |
          version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml | head -n 1)
          if [[ $GITHUB_REF_NAME != "v$version" ]]; then
            echo "::error::the tag is $GITHUB_REF_NAME, but Cargo.toml has version $version"
            exit 1
          fi
      - name: Install the tools
        run: |
          rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component llvm-tools
          cargo install --locked mdbook@0.5.2 # the version in packaging/manual.sh
          sudo apt-get update
          # The archive has the source of only the latest libc6-dev.
          sudo apt-get install -y --no-install-recommends groff-base kcat libc6-dev python3-venv
      - run: packaging/release.sh
      - run: packaging/source.sh
      - run: sudo packaging/test.sh
      - uses: actions/upload-artifact@v6
        with:
          name: ${{ matrix.arch }}
          path: target/dist/packages
          if-no-files-found: error
          compression-level: 0

  # Only this job may write, and it runs no code from the repository or its dependencies.
  draft:
    needs: [audit, build]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v7
        with:
          path: built
      - name: Merge the checksums
        run: |
          mkdir release
          mv built/*/balsa* release
          sort -k 2 built/*/SHA256SUMS > release/SHA256SUMS
          cd release
          sha256sum --check --strict SHA256SUMS
      - name: Create the draft
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          source=$GITHUB_SERVER_URL/$GH_REPO/blob/$GITHUB_REF_NAME
          gh release create "$GITHUB_REF_NAME" release/* --draft --verify-tag --title "Balsa ${GITHUB_REF_NAME#v}" \
            --notes "See the [changelog]($source/docs/changelog.md) and [how to install]($source/docs/install.md)."
