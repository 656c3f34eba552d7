# Builds and publishes a version when its tag, such as v1.2.3, is pushed. docs/internals/building.md lists the required settings.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  check:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false

      - run: scripts/publish check "$GITHUB_REF_NAME"

      # The scripts install the tools that the runner lacks from conda-forge.
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none

      - run: scripts/dev/check-advisories

  package:
    needs: check
    strategy:
      matrix:
        include:
          - { architecture: amd64, runner: ubuntu-24.04 }
          - { architecture: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false

      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none

      - run: scripts/package --pgo packages
        env:
          RAFTQ_FOR_REGISTRIES: "yes"

      - run: tests/system/install/check packages

      - uses: actions/upload-artifact@v7
        with:
          name: packages-${{ matrix.architecture }}
          path: packages
          if-no-files-found: error
          overwrite: true

  # Both architectures build the same packages of the clients and npm's raftq-server. This job keeps one copy.
  collect:
    needs: package
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: packages-arm64
          path: packages

      - uses: actions/download-artifact@v8
        with:
          name: packages-amd64
          path: packages

      - run: cd packages && sha256sum --check ./*.sha256

      - uses: actions/upload-artifact@v7
        with:
          name: packages
          path: packages
          overwrite: true

  # Each registry has its own job, so that a failed upload can be repeated alone.
  github:
    needs: collect
    runs-on: ubuntu-24.04
    environment: release
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false

      - uses: actions/download-artifact@v8
        with:
          name: packages
          path: packages

      - run: scripts/publish github packages
        env:
          GH_TOKEN: ${{ github.token }}

  # On PyPI, two projects that do not exist yet cannot trust the same workflow and environment.
  pypi:
    needs: collect
    strategy:
      fail-fast: false
      matrix:
        project: [raftq, raftq-server, snakemake-executor-plugin-raftq]
    runs-on: ubuntu-24.04
    environment: pypi-${{ matrix.project }}
    permissions:
      contents: read
      id-token: write
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false

      - uses: actions/download-artifact@v8
        with:
          name: packages
          path: packages

      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none

      - run: scripts/publish pypi packages ${{ matrix.project }}

  npm:
    needs: collect
    runs-on: ubuntu-24.04
    environment: release
    permissions:
      contents: read
      id-token: write
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false

      - uses: actions/download-artifact@v8
        with:
          name: packages
          path: packages

      - uses: actions/setup-node@v7
        with:
          node-version: 26

      - run: scripts/publish npm packages

  crates:
    needs: collect
    runs-on: ubuntu-24.04
    environment: release
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false

      - run: scripts/publish crates
        env:
          CARGO_REGISTRY_TOKEN: ${{ secrets.CARGO_REGISTRY_TOKEN }}

  go:
    needs: collect
    runs-on: ubuntu-24.04
    environment: release
    permissions:
      contents: write
    steps:
      # This checkout keeps its credentials, which push the tags.
      - uses: actions/checkout@v7

      - run: scripts/publish go

  image-and-chart:
    needs: collect
    runs-on: ubuntu-24.04
    environment: release
    permissions:
      contents: read
      packages: write
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false

      - uses: actions/download-artifact@v8
        with:
          name: packages
          path: packages

      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none

      - uses: docker/setup-qemu-action@v4

      - uses: docker/setup-buildx-action@v4

      - run: >-
          docker buildx build --platform linux/amd64,linux/arm64 --file packaging/container/Dockerfile
          --provenance=false --output type=oci,dest=image.tar packages

      # Skopeo and Helm also read Docker's credentials.
      - uses: docker/login-action@v4
        with:
          registry: ghcr.io
          username: ${{ github.actor }}
          password: ${{ github.token }}

      - run: scripts/publish image image.tar

      - run: scripts/publish helm
