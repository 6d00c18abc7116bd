# Publishes a release for a version tag. Only the last two jobs may write, and they run no code of this repository.
name: Release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]

permissions:
  contents: read

jobs:
  tag:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v6.0.1
        with:
          persist-credentials: false
      - run: cargo xtask release --check --tag "$GITHUB_REF_NAME"

  tests:
    needs: tag
    uses: ./.github/workflows/ci.yml

  suites:
    needs: tag
    uses: ./.github/workflows/suites.yml

  assemble:
    needs: [tests, suites]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v6.0.1
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - uses: actions/download-artifact@v7.0.0
        with:
          pattern: packages-*
          merge-multiple: true
          path: target/dist
      - run: cargo xtask release --tag "$GITHUB_REF_NAME"
      - uses: actions/upload-artifact@v6.0.0
        with:
          name: release
          path: |
            target/dist
            target/release-notes.md
          if-no-files-found: error
      - uses: actions/upload-pages-artifact@v5.0.0
        with:
          path: target/manual
          retention-days: 30

  publish:
    needs: assemble
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write # the release
      packages: write # the image and the chart
      id-token: write # the signature of the provenance
      attestations: write
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/download-artifact@v7.0.0
        with:
          name: release
      - uses: actions/download-artifact@v7.0.0
        with:
          pattern: image-*
          merge-multiple: true
      - name: Push the image
        id: image
        run: |
          image="ghcr.io/${GITHUB_REPOSITORY,,}"
          version="${GITHUB_REF_NAME#v}"
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<< "$GH_TOKEN"
          for architecture in amd64 arm64; do
            docker load --input "$architecture.tar"
            docker tag "walpost:$architecture" "$image:$version-$architecture"
            docker push "$image:$version-$architecture"
          done
          docker buildx imagetools create --tag "$image:$version" "$image:$version-amd64" "$image:$version-arm64"
          digest="$(docker buildx imagetools inspect "$image:$version" --format '{{json .Manifest}}' | jq -r .digest)"
          printf 'name=%s\ndigest=%s\n' "$image" "$digest" >> "$GITHUB_OUTPUT"
      - name: Push the chart
        run: |
          helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<< "$GH_TOKEN"
          helm push "dist/walpost-${GITHUB_REF_NAME#v}.tgz" "oci://ghcr.io/${GITHUB_REPOSITORY_OWNER,,}/charts"
      - uses: actions/attest-build-provenance@v3.0.0
        with:
          subject-name: ${{ steps.image.outputs.name }}
          subject-digest: ${{ steps.image.outputs.digest }}
          push-to-registry: true
      - uses: actions/attest-build-provenance@v3.0.0
        with:
          subject-path: dist/*
      - name: Create the release
        run: >-
          gh release create "$GITHUB_REF_NAME" dist/* --repo "$GITHUB_REPOSITORY" --verify-tag
          --title "walpost ${GITHUB_REF_NAME#v}" --notes-file release-notes.md

  manual:
    needs: publish
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      pages: write
      id-token: write
    environment:
      name: github-pages
      url: ${{ steps.deployment.outputs.page_url }}
    steps:
      - uses: actions/deploy-pages@v5.0.0
        id: deployment
