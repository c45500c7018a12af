# Debian's Orthanc, with the DICOMweb plugin and the OAuth plugin from `make build`. Build the
# plugin on Debian 12, or on a system with an older glibc.
FROM debian:bookworm-slim
# The user is created before the package would create it, so that it has the same ID as in the other
# images and on the volume with the secrets.
RUN useradd --system --uid 10001 --home-dir /var/lib/orthanc --shell /usr/sbin/nologin orthanc \
 && apt-get update \
 && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends orthanc orthanc-dicomweb curl \
 && rm -rf /var/lib/apt/lists/* /var/cache/apt/archives/*.deb \
 && install -d -o orthanc /var/lib/orthanc/db /run/oauth
# BUILD is the folder with the plugin and the program, of this version or of a released one.
ARG BUILD=build
COPY ${BUILD}/libOrthancDicomWebOAuth.so /usr/share/orthanc/plugins/
COPY ${BUILD}/orthanc-oauth /usr/local/bin/
# VERSION only labels the image, so that a rolling upgrade has a different image to move to.
ARG VERSION=dev
LABEL org.opencontainers.image.version=$VERSION
ENV MALLOC_ARENA_MAX=5
USER 10001
VOLUME /var/lib/orthanc/db
EXPOSE 8042 7946/tcp 7946/udp
# The health check uses the liveness route, which only shows that the process works. An outage of
# the identity provider must not cause a restart of Orthanc.
HEALTHCHECK --interval=5s --timeout=3s --start-period=20s --retries=6 \
  CMD ["curl", "-fsS", "-o", "/dev/null", "-u", "demo:demo-value-only", "http://127.0.0.1:8042/dicomweb-oauth/live"]
ENTRYPOINT ["Orthanc"]
CMD ["/etc/orthanc-oauth/orthanc.json"]
