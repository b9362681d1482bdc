name: Release
on:
  push:
    tags: ["v*"]
  workflow_dispatch: # runs the jobs test and build, and publishes nothing
permissions:
  contents: read
jobs:
  test:
    uses: ./.github/workflows/ci.yml
  build:
    runs-on: ubuntu-latest
    timeout-minutes: 150
    container:
      image: rust:1.100-bookworm
      options: --init --privileged # the tests run the files in other root directories
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - uses: actions/setup-go@v7
        with:
          go-version-file: clients/go/go.mod
          cache: false
      - uses: actions/setup-java@v6
        with:
          distribution: temurin
          java-version: 25
      - uses: mamba-org/setup-micromamba@v3
      - run: .github/install-tools
      - run: git config --global --add safe.directory '*'
      - name: Check that the manifests have this repository's address
        shell: bash
        run: packaging/address | grep -ixF "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY"
      - if: github.event_name == 'push'
        run: test "$GITHUB_REF_NAME" = "v$(packaging/version)"
      - run: make dist test-dist
      - uses: actions/upload-artifact@v7
        with:
          name: dist
          path: target/dist
          overwrite: true # a failed try can have left one
  publish:
    if: github.event_name == 'push'
    needs: [test, build]
    runs-on: ubuntu-latest
    timeout-minutes: 30
    permissions:
      contents: write
      packages: write
    env:
      IMAGE: ${{ vars.IMAGE || format('ghcr.io/{0}', github.repository) }}
      GH_REPO: ${{ github.repository }}
    steps:
      # A second build gives other binaries, and users may have pinned the checksums of the first.
      - name: Create a draft, unless an earlier try has left one or has published the release
        id: release
        run: |
          tag=$GITHUB_REF_NAME
          notes="CHANGELOG.md lists the changes. The image is \`${IMAGE,,}:${tag#v}\`."
          # Unlike `gh release view`, the list tells a missing release from an outage.
          is_draft=$(gh release list --json tagName,isDraft -q ".[] | select(.tagName == \"$tag\") | .isDraft")
          if [ -z "$is_draft" ]; then
            gh release create "$tag" --draft --verify-tag --notes "$notes"
            is_draft=true
          fi
          echo "is_draft=$is_draft" >>"$GITHUB_OUTPUT"
        env:
          GH_TOKEN: ${{ github.token }}
      - uses: actions/download-artifact@v8
        with:
          name: dist
      - uses: docker/setup-qemu-action@v4
      - uses: docker/setup-buildx-action@v4
      - if: ${{ !vars.IMAGE }}
        uses: docker/login-action@v4
        with:
          registry: ghcr.io
          username: ${{ github.actor }}
          password: ${{ github.token }}
      - if: ${{ vars.IMAGE }}
        uses: docker/login-action@v4
        with:
          registry: ${{ vars.REGISTRY }} # without it, Docker's default registry
          username: ${{ vars.REGISTRY_USER }}
          password: ${{ secrets.REGISTRY_TOKEN }}
      - name: Publish the images, with the files that the job build has tested
        if: steps.release.outputs.is_draft == 'true'
        run: |
          image=${IMAGE,,} # an account can have capitals, but an image cannot
          version=${GITHUB_REF_NAME#v}
          publish() { docker buildx build --platform linux/amd64,linux/arm64 --push "$@" - <redis-lock-container.tar.gz; }
          publish -t "$image:$version" -t "$image:latest"
          publish -t "$image:$version-alpine" -t "$image:alpine" --build-arg REDIS=8.12-alpine
      - name: Publish the files
        if: steps.release.outputs.is_draft == 'true'
        run: |
          gh release upload "$GITHUB_REF_NAME" --clobber ./*
          gh release edit "$GITHUB_REF_NAME" --draft=false
        env:
          GH_TOKEN: ${{ github.token }}
  # No registry takes a version back, so these jobs come last.
  go:
    needs: publish
    runs-on: ubuntu-latest
    timeout-minutes: 10
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v7
      - run: packaging/publish go
  # Each registry has a job of its own, so that a failed one can run again alone.
  registry:
    name: packaging/publish ${{ matrix.registry }}
    needs: publish
    strategy:
      fail-fast: false
      matrix:
        registry: [pypi, crates, maven]
    runs-on: ubuntu-latest # it has Python, Rust and Maven
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-java@v6
        with:
          distribution: temurin
          java-version: 25
      - if: matrix.registry == 'crates'
        run: rustup update stable
      - uses: actions/download-artifact@v8
        with:
          name: dist
          path: target/dist
      - run: packaging/publish ${{ matrix.registry }}
        env: # each job gets only its own secrets
          PYPI_TOKEN: ${{ matrix.registry == 'pypi' && secrets.PYPI_TOKEN || '' }}
          CARGO_REGISTRY_TOKEN: ${{ matrix.registry == 'crates' && secrets.CARGO_REGISTRY_TOKEN || '' }}
          MAVEN_USER: ${{ matrix.registry == 'maven' && secrets.MAVEN_USER || '' }}
          MAVEN_TOKEN: ${{ matrix.registry == 'maven' && secrets.MAVEN_TOKEN || '' }}
          MAVEN_GPG_KEY: ${{ matrix.registry == 'maven' && secrets.MAVEN_GPG_KEY || '' }}
          MAVEN_GPG_PASSPHRASE: ${{ matrix.registry == 'maven' && secrets.MAVEN_GPG_PASSPHRASE || '' }}
  npm:
    needs: publish
    runs-on: ubuntu-latest
    timeout-minutes: 10
    permissions:
      contents: read
      id-token: write # npm trusts this workflow
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - uses: actions/download-artifact@v8
        with:
          name: dist
          path: target/dist
      - run: packaging/publish npm
        env:
          NPM_TRUSTED: ${{ vars.NPM_TRUSTED }}
