# Adds this plugin to an Orthanc image, by default the Orthanc team's. Name your own image and its
# version, so that upgrading the plugin does not also upgrade Orthanc:
#
#   docker build -f deploy/image/orthanc/Dockerfile --build-arg ORTHANC=jodogne/orthanc-plugins:1.12.3 -t orthanc-oauth:1.14.0 .
#
# Both images load every plugin in /usr/share/orthanc/plugins. The start-up program of the Orthanc
# team's image also reads the table in /startup, which maps environment variables to settings.
ARG ORTHANC=orthancteam/orthanc:latest
# BUILDER compiles the plugin. After `make build`, any image with bash will do.
ARG BUILDER=golang:1.27-bookworm

FROM ${BUILDER} AS build
USER root
# The official Go image sets GOTOOLCHAIN=local, and would build with its own Go even if go.mod names
# one with newer security fixes. TOOLCHAIN=local restores that, for a build that cannot download Go.
ARG TOOLCHAIN=auto
ENV GOTOOLCHAIN=${TOOLCHAIN}
COPY . /source
RUN bash /source/deploy/image/compile orthanc-oauth libOrthancDicomWebOAuth.so \
 && install -m 644 /source/deploy/image/orthanc/env-var-non-standards-oauth.json /source/deploy/lua/forward.lua /files/ \
 && install -d -m 755 /empty

FROM ${ORTHANC}
COPY --from=build /files/libOrthancDicomWebOAuth.so /usr/share/orthanc/plugins/
COPY --from=build /files/orthanc-oauth /usr/local/bin/
COPY --from=build /files/env-var-non-standards-oauth.json /startup/
# Orthanc runs this script only if LuaScripts names it.
COPY --from=build /files/forward.lua /usr/share/orthanc-dicomweb-oauth/
# A new volume gets the owner of this folder. The Orthanc team's image lacks the folder, so the volume
# would belong to root, and Orthanc could not run as that image's user.
COPY --from=build --chown=999:999 /empty /var/lib/orthanc/db
EXPOSE 7946/tcp 7946/udp
