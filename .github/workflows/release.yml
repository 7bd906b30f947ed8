# Builds and publishes the release of a tag. docs/releasing.md has the steps around it.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  # The other jobs take hours and push images, so a missing or expired key must fail before them.
  key:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    steps:
      - name: Try the signing key
        env:
          SIGNING_KEY: ${{ secrets.SIGNING_KEY }}
        run: |
          gpg --batch --import <<< "${SIGNING_KEY:?set the secret SIGNING_KEY}"
          gpg --batch --clearsign <<< "a test" > /dev/null

  ci:
    needs: key
    uses: ./.github/workflows/ci.yml

  packages:
    needs: key
    strategy:
      matrix:
        include:
          - { arch: amd64, runner: ubuntu-24.04 }
          - { arch: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 240
    # On a newer system the programs would need symbols that glibc 2.34 lacks.
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v5

      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none

      - name: Install the packaging tools
        run: |
          git config --global --add safe.directory "$PWD"
          apt-get update
          apt-get install -y --no-install-recommends apt-utils binutils dpkg-dev rpm

      - run: cargo xtask release --tag "$GITHUB_REF_NAME"

      - name: Keep one copy of the files that fit every architecture
        if: ${{ matrix.arch != 'amd64' }}
        working-directory: target/packages
        run: rm ./*_all.deb ./*.tgz NOTES.md SHA256SUMS Packages Release

      - uses: actions/upload-artifact@v6
        with:
          name: packages-${{ matrix.arch }}
          path: target/packages

  images:
    needs: [ci, packages]
    strategy:
      matrix:
        include:
          - { arch: amd64, runner: ubuntu-24.04 }
          - { arch: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 30
    permissions:
      contents: read
      packages: write
    env:
      ARCH: ${{ matrix.arch }}
    steps:
      - uses: actions/checkout@v5

      - uses: actions/download-artifact@v7
        with:
          name: packages-${{ matrix.arch }}
          path: packages

      - name: Build the image
        run: |
          sudo apt-get update
          sudo apt-get install -y buildah
          sudo packaging/container/from-tarball packages/hedgerow-*-linux.tar.gz localhost/hedgerow

      - name: Push it
        env:
          TOKEN: ${{ github.token }}
        run: |
          sudo buildah login --username "$GITHUB_ACTOR" --password-stdin ghcr.io <<< "$TOKEN"
          sudo buildah push localhost/hedgerow \
            "docker://ghcr.io/${GITHUB_REPOSITORY,,}:${GITHUB_REF_NAME#v}-$ARCH"

  publish:
    needs: images
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@v5

      - uses: actions/download-artifact@v7
        with:
          pattern: packages-*
          merge-multiple: true
          path: packages

      - name: Build the signing tool
        run: |
          rustup toolchain install 1.100 --profile minimal && rustup default 1.100
          sudo apt-get update
          sudo apt-get install -y apt-utils buildah
          cargo build --locked --profile ci -p xtask

      - name: Sign the checksums and the apt index
        env:
          SIGNING_KEY: ${{ secrets.SIGNING_KEY }}
        run: |
          gpg --batch --import <<< "$SIGNING_KEY"
          key=$(gpg --list-secret-keys --with-colons | awk -F: '$1 == "fpr" && !n++ { print $10 }')
          target/ci/xtask apt-repository --key "$key" packages

      - name: Give both images one name
        env:
          TOKEN: ${{ github.token }}
        run: |
          image="ghcr.io/${GITHUB_REPOSITORY,,}:${GITHUB_REF_NAME#v}"
          sudo buildah login --username "$GITHUB_ACTOR" --password-stdin ghcr.io <<< "$TOKEN"
          sudo buildah manifest create both "docker://$image-amd64" "docker://$image-arm64"
          sudo buildah manifest push --all both "docker://$image"

      - name: Publish the files
        env:
          GH_TOKEN: ${{ github.token }}
        run: gh release create "$GITHUB_REF_NAME" --verify-tag --notes-file packages/NOTES.md packages/*
