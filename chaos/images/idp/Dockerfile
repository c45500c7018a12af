# Runs the scripted identity provider of the tests, and the gate that checks bearer tokens in front
# of the archive. The provider issues tokens to any client that knows its test secret.
FROM scratch
COPY build/orthanc-oauth-lab /orthanc-oauth-lab
# The command-line tool creates the secrets that all services read from a volume.
COPY build/orthanc-oauth /orthanc-oauth
USER 10001
EXPOSE 8443 8080
HEALTHCHECK --interval=2s --timeout=2s --start-period=10s --retries=5 \
  CMD ["/orthanc-oauth-lab", "idp", "-probe", "http://127.0.0.1:9001/report"]
ENTRYPOINT ["/orthanc-oauth-lab", "idp"]
