# Runs a server from a Debian package (nginx, Redis or Prometheus) as a non-root user.
FROM debian:bookworm-slim
ARG PACKAGE
RUN apt-get update \
 && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends $PACKAGE \
 && rm -rf /var/lib/apt/lists/* /var/cache/apt/archives/*.deb
USER 10001
