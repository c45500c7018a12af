# Two Orthancs that share one token for a remote archive. Put your archive and your
# provider into the section below; docs/install.md, Compose, says which secrets it wants:
#
#   docker compose up --build
x-orthanc: &orthanc
  image: orthanc-oauth:1.1.0
  build: {context: ../.., dockerfile: deploy/image/orthanc/Dockerfile}
  restart: unless-stopped
  # Orthanc waits up to 60 s for its transfers before it ends.
  stop_grace_period: 90s
  secrets: [users.json]

x-environment: &environment
  DICOM_WEB_PLUGIN_ENABLED: "true"
  ORTHANC__DICOM_WEB_OAUTH: |
    {
      "CacheBackend": "gossip",
      "Gossip": {"Peers": ["orthanc-a", "orthanc-b"], "SecretKeyFile": "/run/oauth/gossip.key"},
      "Servers": {"archive": {
        "Url": "https://dicom.example.com/dicom-web/",
        "TokenEndpoint": "https://login.example.com/realms/hospital/protocol/openid-connect/token",
        "ClientId": "radiology",
        "ClientSecretFile": "/run/oauth/archive.secret"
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

volumes:
  orthanc-a:
  orthanc-b:

# The image reads each secret as text, and users.json as a part of its configuration. So all
# others, which may be binary, come by the folder /run/oauth.
secrets:
  users.json: {file: secrets/users.json}
