# Runs two Orthancs that share one token for a remote archive. Enter your archive and your
# identity provider under "Servers" below, and create the secret files as described in the
# section "Compose" of docs/install/docker.md. Then run:
#
#   docker compose up --detach
#
# With --profile monitoring, Compose also starts a Prometheus for the fleet.
x-orthanc: &orthanc
  image: orthanc-oauth:1.14.0
  # "up --build" uses the latest Orthanc. To pin it, build the image as that page describes.
  build: {context: ../.., dockerfile: deploy/image/orthanc/Dockerfile}
  restart: unless-stopped
  # Without an init process, a stop in the first second is ignored until stop_grace_period ends.
  init: true
  # To run Orthanc without root, enable the next line before the first start.
  # user: "999:999"
  # When Orthanc stops, it waits up to 60 seconds for running transfers to finish.
  stop_grace_period: 90s
  secrets: [users.json]

x-environment: &environment
  DICOM_WEB_PLUGIN_ENABLED: "true"
  # To send every new image to the archive, change Forward to true.
  ORTHANC__DICOM_WEB_OAUTH: |
    {
      "CacheBackend": "gossip",
      "Gossip": {"Peers": ["orthanc-a", "orthanc-b"], "SecretKeyFile": "/run/oauth/gossip.key"},
      "Servers": {"archive": {
        "Url": "https://dicom.example.com/dicom-web/",
        "TokenEndpoint": "https://login.example.com/realms/hospital/protocol/openid-connect/token",
        "ClientId": "radiology",
        "ClientSecretFile": "/run/oauth/archive.secret",
        "Forward": false
      }}
    }

services:
  orthanc-a:
    <<: *orthanc
    environment: {<<: *environment, ORTHANC__NAME: Orthanc A}
    ports: ["127.0.0.1:8042:8042", "4242:4242"]
    volumes: ["orthanc-a:/var/lib/orthanc/db", "./secrets:/run/oauth:ro"]
  orthanc-b:
    <<: *orthanc
    environment: {<<: *environment, ORTHANC__NAME: Orthanc B}
    ports: ["127.0.0.1:8043:8042", "4243:4242"]
    volumes: ["orthanc-b:/var/lib/orthanc/db", "./secrets:/run/oauth:ro"]
  prometheus:
    profiles: [monitoring]
    image: prom/prometheus:v3.5.0
    restart: unless-stopped
    secrets: [monitor.password]
    ports: ["127.0.0.1:9090:9090"]
    volumes:
      - prometheus:/prometheus
      - ./prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ../prometheus/rules.yaml:/etc/prometheus/orthanc-oauth.yaml:ro

volumes:
  orthanc-a:
  orthanc-b:
  prometheus:

# The image reads every Compose secret as text, and merges users.json into Orthanc's
# configuration. The other secret files may be binary, so they are mounted in /run/oauth instead.
secrets:
  users.json: {file: secrets/users.json}
  monitor.password: {file: secrets/monitor.password}
