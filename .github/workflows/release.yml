# Builds and publishes a version when its tag, such as v1.2.3, is pushed. docs/internals/building.md lists the required settings.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  package:
    strategy:
      matrix:
        include:
          - { architecture: amd64, runner: ubuntu-24.04 }
          - { architecture: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false

      - name: Check that the tag names this version
        run: grep --quiet --line-regexp --fixed-strings "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml

      # The scripts install the tools that the runner lacks from conda-forge.
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none

      - run: scripts/package packages
        env:
          RAFTQ_ALL_ARCHITECTURES: "yes"

      - run: tests/system/install/check packages

      - uses: actions/upload-artifact@v4
        with:
          name: packages-${{ matrix.architecture }}
          path: packages
          if-no-files-found: error

  # Both architectures build the same packages of the clients and the npm launcher. This job keeps one copy.
  collect:
    needs: package
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: packages-arm64
          path: packages

      - uses: actions/download-artifact@v4
        with:
          name: packages-amd64
          path: packages

      - run: cd packages && sha256sum --check ./*.sha256

      - uses: actions/upload-artifact@v4
        with:
          name: packages
          path: packages

  # Each registry has its own job, so that a failed upload can be repeated alone.
  github:
    needs: collect
    runs-on: ubuntu-24.04
    environment: release
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: packages
          path: packages

      - run: gh release create "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --verify-tag --generate-notes packages/*
        env:
          GH_TOKEN: ${{ github.token }}

  pypi:
    needs: collect
    runs-on: ubuntu-24.04
    environment: release
    permissions:
      id-token: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: packages
          path: packages

      - run: mkdir dist && mv packages/*.whl dist

      - uses: pypa/gh-action-pypi-publish@release/v1
        with:
          skip-existing: true

  npm:
    needs: collect
    runs-on: ubuntu-24.04
    environment: release
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: packages
          path: packages

      - uses: actions/setup-node@v4
        with:
          node-version: 22
          registry-url: https://registry.npmjs.org

      # The launcher follows the binaries, or an installation in between would omit them.
      - run: |
          version=${GITHUB_REF_NAME#v}
          for name in raftq-server-linux-x64 raftq-server-linux-arm64 raftq-server raftq; do
            [ -n "$(npm view "$name@$version" version 2>/dev/null)" ] || npm publish "./packages/$name-$version.tgz"
          done
        env:
          NODE_AUTH_TOKEN: ${{ secrets.NPM_TOKEN }}

  crates:
    needs: collect
    runs-on: ubuntu-24.04
    environment: release
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false

      # tests/system/crates/check verifies the packaged crates before a release.
      - run: cargo publish --workspace --locked --no-verify
        env:
          CARGO_REGISTRY_TOKEN: ${{ secrets.CARGO_REGISTRY_TOKEN }}

  image:
    needs: collect
    runs-on: ubuntu-24.04
    environment: release
    permissions:
      contents: read
      packages: write
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false

      - uses: actions/download-artifact@v4
        with:
          name: packages
          path: packages

      - uses: docker/setup-qemu-action@v3

      - uses: docker/setup-buildx-action@v3

      - uses: docker/login-action@v3
        with:
          registry: ghcr.io
          username: ${{ github.actor }}
          password: ${{ github.token }}

      - run: >-
          docker buildx build --push --platform linux/amd64,linux/arm64 --file packaging/container/Dockerfile
          --tag "ghcr.io/${GITHUB_REPOSITORY,,}:${GITHUB_REF_NAME#v}" packages
