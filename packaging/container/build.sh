#!/usr/bin/env bash
# Build the image wormfs:VERSION. `make image` runs this. ENGINE is docker or podman (the one that works);
# arguments go to its `build`, such as: --build-arg BASE=my-debian:12 --build-arg BUILDER=my-python:3.15
. "$(dirname "$0")/../common.sh"

for engine in ${ENGINE:-docker podman}; do
  if "$engine" info >/dev/null 2>&1; then
    DOCKER_BUILDKIT=1 exec "$engine" build --file packaging/container/Dockerfile --tag "wormfs:$version" \
      --label "org.opencontainers.image.version=$version" "$@" .
  fi
done
fail "no container engine answers (${ENGINE:-docker, podman}): install podman, or start docker"
