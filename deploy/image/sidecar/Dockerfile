# orthanc-oauth serve: one static file and the authorities that browsers trust. It
# writes nothing, so that it runs with a root file system that is read-only:
#
#   make build
#   docker build -f deploy/image/sidecar/Dockerfile -t orthanc-oauth-sidecar:1.1.0 .
#
# docs/install.md, Images, says how it is started: with --stop-timeout 90, or Docker gives
# transfers 10 seconds to end.
FROM debian:bookworm-slim AS authorities
RUN apt-get update \
 && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends ca-certificates
COPY build/orthanc-oauth /
# It comes with the mode that the builder's umask gave it.
RUN chmod 755 /orthanc-oauth

FROM scratch
COPY --from=authorities /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=authorities /orthanc-oauth /
# The folder of the configuration: file names in it need no folder.
WORKDIR /config
USER 10001:10001
EXPOSE 8043 8044 7946/tcp 7946/udp
ENTRYPOINT ["/orthanc-oauth"]
CMD ["serve", "sidecar.json"]
