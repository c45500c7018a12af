# The sidecar: one static binary and the public CA certificates.
FROM debian:bookworm-slim AS authorities
RUN apt-get update \
 && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends ca-certificates

FROM scratch
COPY --from=authorities /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY build/orthanc-oauth /orthanc-oauth
USER 10001
EXPOSE 8043 7946/tcp 7946/udp
HEALTHCHECK --interval=5s --timeout=3s --start-period=10s --retries=6 \
  CMD ["/orthanc-oauth", "live", "http://127.0.0.1:8044"]
ENTRYPOINT ["/orthanc-oauth"]
CMD ["serve", "/etc/orthanc-oauth/sidecar.json"]
