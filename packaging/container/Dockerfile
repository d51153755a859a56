# One image for nodes, mounts and the web page: Debian with the package of `make deb`. Build it with `make image`.
ARG BASE=docker.io/library/debian:12-slim
ARG BUILDER=docker.io/library/python:3.15-slim-bookworm

FROM ${BUILDER} AS build
WORKDIR /source
RUN apt-get update \
 && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends gcc libc6-dev libfuse3-dev pkg-config \
 && python3 -m venv .venv
COPY . .
RUN --mount=type=cache,target=/root/.cache/pip \
    .venv/bin/pip install --constraint requirements.lock setuptools \
 && DEB_COMPRESSION=none packaging/deb/build.sh

FROM ${BASE}
LABEL org.opencontainers.image.title="WormFS" \
      org.opencontainers.image.description="A distributed, erasure-coded POSIX file system"
# The user has a fixed number, because volumes outlive the image.
RUN --mount=type=bind,from=build,source=/source/dist,target=/dist \
    groupadd --gid 7400 wormfs \
 && useradd --uid 7400 --gid wormfs --home-dir /var/lib/wormfs --shell /usr/sbin/nologin wormfs \
 && apt-get update \
 && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends tini /dist/wormfs_*.deb \
 && apt-get clean \
 && rm -rf /var/lib/apt/lists/* \
 && mkdir -p /disks /mnt/wormfs \
 && ln -s /run/wormfs/node.yaml /etc/wormfs/node.yaml \
 && echo 'cluster: ["unix:/run/wormfs/node.sock"]' > /etc/wormfs/client.yaml
COPY packaging/container/wormfs-container /usr/local/bin/
ENV LANG=C.UTF-8
# Streams, gRPC, the web page; etcd's clients and peers.
EXPOSE 7400 7401 7443 7480 2379 2380
# -s: tini also reaps orphans where it is not process 1, as with --pid host.
ENTRYPOINT ["tini", "-s", "--", "wormfs-container"]
CMD ["node"]
