# The sidecar: one static binary and the public CA certificates. It writes only to its volumes, so it can
# run with a read-only root file system. To build it:
#
#   docker build -f deploy/image/sidecar/Dockerfile -t orthanc-oauth-sidecar:1.14.0 .
#
# docs/install/docker.md, Sidecar image, shows how to start it. Pass --stop-timeout 90, because
# Docker otherwise gives running transfers only 10 seconds to finish.

# BUILDER compiles the program. After `make build`, any image of Debian or Ubuntu will do.
ARG BUILDER=golang:1.27-bookworm

FROM ${BUILDER} AS build
USER root
# The official Go image sets GOTOOLCHAIN=local, and would build with its own Go even if go.mod names
# one with newer security fixes. TOOLCHAIN=local restores that, for a build that cannot download Go.
ARG TOOLCHAIN=auto
ENV GOTOOLCHAIN=${TOOLCHAIN}
RUN apt-get update \
 && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends ca-certificates
COPY . /source
RUN bash /source/deploy/image/compile orthanc-oauth && install -d -m 1777 /folders/tmp /folders/state

FROM scratch
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build /files/orthanc-oauth /
# Signed uploads to AWS are buffered in /tmp, and the list of unsent studies is kept in /state. As
# volumes, they are writable in a read-only container too.
COPY --from=build /folders/ /
ENV STATE_DIRECTORY=/state
VOLUME /tmp /state
# The configuration is in the working directory, so it can name its files without a folder.
WORKDIR /config
USER 10001:10001
EXPOSE 8043 8044 7946/tcp 7946/udp
ENTRYPOINT ["/orthanc-oauth"]
CMD ["serve", "sidecar.json"]
