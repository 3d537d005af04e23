# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

# The Deucalion image, built by "make image". "make image TARGET=prebuilt" packages a binary built
# on the host, and needs no registry. That stage comes before the compiler stage because the classic
# builder builds every stage up to its target.
ARG GO_VERSION=1.27

FROM scratch AS base
# A label cannot be read from a file, so "make image" passes these arguments.
ARG VERSION=unknown
ARG REVISION=unknown
ARG CREATED=1970-01-01T00:00:00Z
LABEL org.opencontainers.image.title="Deucalion" \
      org.opencontainers.image.description="A highly available Prometheus server, replicated with Raft" \
      org.opencontainers.image.licenses="Apache-2.0" \
      org.opencontainers.image.source="https://github.com/deucaliondb/deucalion" \
      org.opencontainers.image.version="${VERSION}" \
      org.opencontainers.image.revision="${REVISION}" \
      org.opencontainers.image.created="${CREATED}"
USER 65534:65534
# 9090 serves HTTP and gRPC; 9190 is the cluster port.
EXPOSE 9090 9190
# The start period ends with the first success. It is long, because Swarm kills an unhealthy container,
# and a catch-up grows with the data.
HEALTHCHECK --interval=5s --timeout=3s --start-period=720h --retries=3 CMD ["/bin/deucalion", "healthcheck"]
# This is a symlink to deucalion, because tools that signal Prometheus, such as the Prometheus
# Operator, look for a process with this name.
ENTRYPOINT ["/bin/prometheus"]
CMD ["--config.file=/etc/prometheus/prometheus.yml", "--storage.tsdb.path=/data"]

FROM base AS prebuilt
COPY --chown=65534:65534 bin/image/owned/ /
COPY bin/image/root/ /
VOLUME ["/data"]

FROM node:26-trixie-slim AS page
WORKDIR /src/ui
COPY ui/package.json ui/package-lock.json ./
RUN npm ci --no-audit --no-fund
COPY ui .
RUN npm run build

FROM golang:${GO_VERSION}-trixie AS build
ENV GOTOOLCHAIN=local
WORKDIR /src
COPY go.mod go.sum ./
RUN go mod download
COPY . .
COPY --from=page /src/ui/embedded/dist ui/embedded/dist
# If VERSION is empty, make reads the file VERSION.
ARG VERSION
ARG REVISION=unknown
ARG BRANCH=unknown
ARG CREATED=1970-01-01T00:00:00Z
RUN make image-root VERSION="${VERSION}" REVISION="${REVISION}" BRANCH="${BRANCH}" DATE="${CREATED}"

FROM base AS release
COPY --from=build --chown=65534:65534 /src/bin/image/owned/ /
COPY --from=build /src/bin/image/root/ /
VOLUME ["/data"]
