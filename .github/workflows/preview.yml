# Publishes the packages and the image for x86-64 as the pre-release `preview`, also in a fork. It waits for no other
# workflow. Only the last job may write, and it runs no code of this repository.
name: Preview

on:
  push:
    branches: [main]
  workflow_dispatch:

permissions:
  contents: read

# Runs take turns, so that a slow run cannot replace a newer preview, and none is cancelled while it publishes.
concurrency:
  group: preview

jobs:
  archive:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    # Debian 12 sets the oldest glibc that the binary supports. The smoke tests run buildah.
    container:
      image: rust:1.100.1-bookworm
      options: --init --privileged --shm-size 1g
    steps:
      - uses: actions/checkout@v6.0.1
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - run: cargo xtask dist --out packages
      - uses: actions/upload-artifact@v6.0.0
        with:
          name: packages
          path: packages
          if-no-files-found: error

  image:
    needs: archive
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    env:
      WALPOST_IMAGE: walpost:preview
    steps:
      - uses: actions/checkout@v6.0.1
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v7.0.0
        with:
          name: packages
          path: packages
      # The label links the image to this repository in GitHub's registry.
      - name: Wrap the archive's binary
        run: |
          mkdir unpacked
          tar -xzf packages/walpost-*.tar.gz -C unpacked --strip-components=1
          docker build --build-context binary=unpacked --tag "$WALPOST_IMAGE" \
            --label "org.opencontainers.image.source=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" \
            --label "org.opencontainers.image.revision=$GITHUB_SHA" .
          docker save --output image.tar "$WALPOST_IMAGE"
      - name: Relay an event with the Compose file
        run: |
          docker compose up --no-build --detach walpost
          docker compose exec -T postgres psql -U postgres app -c "INSERT INTO outbox
            (aggregatetype, aggregateid, type, payload) VALUES ('order', '42', 'OrderPlaced', '{\"total\": 1999}')"
          docker compose exec -T kafka /opt/kafka/bin/kafka-console-consumer.sh --bootstrap-server kafka:9092 \
            --topic outbox.event.order --from-beginning --max-messages 1 --timeout-ms 120000 > received
          grep '"total": *1999' received
      - if: failure()
        run: docker compose logs
      - uses: actions/upload-artifact@v6.0.0
        with:
          name: image
          path: image.tar
          if-no-files-found: error

  publish:
    needs: image
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write # the tag and the pre-release
      packages: write # the image
    env:
      GH_TOKEN: ${{ github.token }}
      GH_REPO: ${{ github.repository }}
    steps:
      - uses: actions/download-artifact@v7.0.0
        with:
          name: packages
          path: packages
      - uses: actions/download-artifact@v7.0.0
        with:
          name: image
      - name: Write the notes
        run: |
          name="$(basename packages/walpost-*.tar.gz .tar.gz)"
          cat > notes.md <<NOTES
          A build of $GITHUB_SHA for Linux on x86-64. It has passed only the smoke tests, and the next push replaces it.

              curl -fsSL $GITHUB_SERVER_URL/$GH_REPO/releases/download/preview/$name.tar.gz | tar -xz
              sudo install $name/walpost /usr/local/bin/

          Or start PostgreSQL, Kafka and the image, in a clone:

              WALPOST_IMAGE=ghcr.io/${GH_REPO,,}:preview docker compose up --no-build --pull always
          NOTES
      # Move the tag instead of deleting it. GitHub finishes a deletion later, which can turn the new release into a
      # draft: https://github.com/cli/cli/issues/8458
      - name: Replace the pre-release
        run: |
          if gh api --silent "repos/$GH_REPO/git/ref/tags/preview"; then
            gh api --silent --method PATCH "repos/$GH_REPO/git/refs/tags/preview" -f sha="$GITHUB_SHA" -F force=true
          else
            gh api --silent --method POST "repos/$GH_REPO/git/refs" -f sha="$GITHUB_SHA" -f ref=refs/tags/preview
          fi
          if gh release view preview > /dev/null; then
            gh release delete preview --yes
          fi
          gh release create preview packages/* --prerelease --verify-tag --title Preview --notes-file notes.md
          cat notes.md >> "$GITHUB_STEP_SUMMARY"
      # This step is last, so that the archive is published even if the registry refuses the image.
      - name: Push the image
        run: |
          # An image's name must be in lower case.
          image="ghcr.io/${GH_REPO,,}:preview"
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<< "$GH_TOKEN"
          docker load --input image.tar
          docker tag walpost:preview "$image"
          docker push "$image"
