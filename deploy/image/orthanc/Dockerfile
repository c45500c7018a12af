# An image of Orthanc with this plugin, by default of the Orthanc team's. Name yours, and
# its version, so that a new plugin does not bring a new Orthanc:
#
#   make build
#   docker build -f deploy/image/orthanc/Dockerfile --build-arg ORTHANC=jodogne/orthanc-plugins:1.12.3 -t orthanc-oauth:1.1.0 .
#
# Both images load whatever is in /usr/share/orthanc/plugins. The start-up of the Orthanc
# team's reads which variable is which key from the table beside its own.
ARG ORTHANC=orthancteam/orthanc:latest

# The files come with the modes that the builder's umask gave them.
FROM ${ORTHANC} AS files
USER root
COPY build/libOrthancDicomWebOAuth.so build/orthanc-oauth deploy/image/orthanc/env-var-non-standards-oauth.json /files/
RUN chmod 755 /files/*

FROM ${ORTHANC}
COPY --from=files /files/libOrthancDicomWebOAuth.so /usr/share/orthanc/plugins/
COPY --from=files /files/orthanc-oauth /usr/local/bin/
COPY --from=files /files/env-var-non-standards-oauth.json /startup/
EXPOSE 7946/tcp 7946/udp
