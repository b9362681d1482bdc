name: Release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
jobs:
  test:
    uses: ./.github/workflows/ci.yml
  build:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    container:
      image: rust:1.95-bookworm
      options: --init --privileged # the tests run the files in other root directories
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
      - uses: actions/setup-node@v5
        with:
          node-version: 20
      - uses: actions/setup-go@v6
        with:
          go-version-file: clients/go/go.mod
          cache: false
      - uses: mamba-org/setup-micromamba@v2
      - run: git config --global --add safe.directory '*'
      - run: test "$GITHUB_REF_NAME" = "v$(packaging/version)"
      - run: make dist test-dist
      - uses: actions/upload-artifact@v4
        with:
          name: dist
          path: target/dist
  publish:
    needs: [test, build]
    runs-on: ubuntu-latest
    permissions:
      contents: write
    env:
      IMAGE: ${{ vars.IMAGE }}
    steps:
      - uses: actions/download-artifact@v5
        with:
          name: dist
      - uses: docker/setup-qemu-action@v3
      - uses: docker/setup-buildx-action@v3
      - uses: docker/login-action@v3
        with:
          registry: ${{ vars.REGISTRY }} # without it, Docker's default registry
          username: ${{ vars.REGISTRY_USER }}
          password: ${{ secrets.REGISTRY_TOKEN }}
      - name: Publish the images, with the files that the job build has tested
        run: |
          version=${GITHUB_REF_NAME#v}
          publish() { docker buildx build --platform linux/amd64,linux/arm64 --push "$@" - <redis-lock-container.tar.gz; }
          publish -t "${IMAGE:?Set the repository variable IMAGE.}:$version" -t "$IMAGE:latest"
          publish -t "$IMAGE:$version-alpine" -t "$IMAGE:alpine" --build-arg REDIS=8.8-alpine
      - run: |
          notes="CHANGELOG.md lists the changes. The image is \`$IMAGE:${GITHUB_REF_NAME#v}\`."
          gh release create "$GITHUB_REF_NAME" --verify-tag --notes "$notes" ./*
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
