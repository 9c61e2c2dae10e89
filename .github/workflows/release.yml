name: Release

on:
  push:
    tags: ["v[0-9]*"]

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  test:
    uses: ./.github/workflows/ci.yml
    with:
      all: true

  build:
    strategy:
      matrix:
        include:
          - { arch: x86_64, runner: ubuntu-24.04 }
          - { arch: aarch64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    env:
      ARCH: ${{ matrix.arch }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Check that the tag is the version in Cargo.toml
        run: grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - uses: actions/setup-python@v6
        with: { python-version: "3.15" }
      - uses: actions/setup-java@v5
        with: { distribution: temurin, java-version: "25" }
      - name: Install the build tools
        run: |
          rust=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
          rustup toolchain install "$rust" --profile minimal --target "$ARCH-unknown-linux-musl"
          rustup default "$rust"
          sudo apt-get update
          sudo apt-get install -y musl-tools kcat maven
      - run: cargo dev dist
      - name: Build the image from the same binary
        run: |
          mkdir target/image
          strip -o target/image/ottla "target/$ARCH-unknown-linux-musl/dist/ottla"
          docker build -f docker/Dockerfile --build-context binary=target/image -t "ottla:$ARCH" .
          docker save "ottla:$ARCH" | gzip > "target/dist/ottla-${GITHUB_REF_NAME#v}-$ARCH-image.tar.gz"
          docker build -f docker/Dockerfile --target sources \
            --output "type=tar,dest=target/dist/ottla-${GITHUB_REF_NAME#v}-$ARCH-image-sources.tar" .
      - name: Check the packages and the image
        timeout-minutes: 5
        run: |
          sudo dpkg --install target/dist/*.deb
          ottla --version
          python3 -m venv target/wheel-venv
          target/wheel-venv/bin/pip install --no-index target/dist/*.whl
          target/wheel-venv/bin/python -c 'import ottla; ottla.Cluster(topics=["orders"]).close()'
          docker run --detach --publish 127.0.0.1:9092:9092 "ottla:$ARCH"
          until kcat -b 127.0.0.1:9092 -L; do sleep 1; done
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.arch }}
          # The next job packs one jar for both architectures.
          path: |
            target/dist/ottla*
            !target/dist/*.jar
          if-no-files-found: error

  jar:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v5
        with:
          path: target/dist
          merge-multiple: true
      - uses: actions/setup-java@v5
        with: { distribution: temurin, java-version: "25" }
      - name: Pack the binaries of both wheels
        run: |
          name="ottla-${GITHUB_REF_NAME#v}"
          for arch in x86_64 aarch64; do
            unzip -p target/dist/*"$arch".whl '*.data/scripts/ottla' > "target/$arch"
          done
          tar -xzf "target/dist/$name-x86_64-linux.tar.gz" -C target
          sh packaging/java/pack.sh target/dist --notices "target/$name-x86_64-linux/THIRD-PARTY-NOTICES" \
            x86_64=target/x86_64 aarch64=target/aarch64
      - uses: actions/upload-artifact@v4
        with:
          name: jar
          path: target/dist/*.jar
          if-no-files-found: error

  publish:
    needs: [test, build, jar]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
      packages: write
    env:
      GH_TOKEN: ${{ github.token }}
      GH_REPO: ${{ github.repository }}
    steps:
      - uses: actions/download-artifact@v5
        with:
          merge-multiple: true
      - run: sha256sum ottla* > SHA256SUMS
      - name: Push the image
        if: ${{ vars.IMAGE_REGISTRY }}
        env:
          REGISTRY: ${{ vars.IMAGE_REGISTRY }}
        run: |
          image="$REGISTRY/${GITHUB_REPOSITORY,,}:${GITHUB_REF_NAME#v}"
          docker login "$REGISTRY" --username "$GITHUB_ACTOR" --password-stdin <<< "$GH_TOKEN"
          for arch in x86_64 aarch64; do
            docker load --input "ottla-${GITHUB_REF_NAME#v}-$arch-image.tar.gz"
            docker tag "ottla:$arch" "$image-$arch"
            docker push "$image-$arch"
          done
          docker buildx imagetools create --tag "$image" "$image-x86_64" "$image-aarch64"
      - run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes "" ottla* SHA256SUMS
