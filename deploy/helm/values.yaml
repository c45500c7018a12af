# values.schema.json describes each value, and Helm validates the values against it.
oauth: {}
#  Servers:
#    archive:
#      Url: https://dicom.example.com/dicom-web/
#      TokenEndpoint: https://login.example.com/realms/hospital/protocol/openid-connect/token
#      ClientId: radiology
#      ClientSecretFile: /run/oauth/archive.secret
#      Forward: false   # true sends every new image to this archive
clientSecrets: ""
fleetSecret: ""
podLabels: {}
podAnnotations: {}
podSpec: {enableServiceLinks: false, automountServiceAccountToken: false, terminationGracePeriodSeconds: 90}
serviceAccount: {name: "", annotations: {}}

orthanc:
  enabled: true
  replicas: 3
  image: orthanc-oauth:1.14.0
  config: {}
  storage: 100Gi
  storageClass: ""
  service: {}
  resources:
    requests: {cpu: 500m, memory: 1Gi}
    # To send a file, Orthanc needs up to five times the file's size, for each running job.
    limits: {memory: 4Gi}

sidecar:
  enabled: false
  replicas: 2
  image: orthanc-oauth-sidecar:1.14.0
  tlsSecret: ""
  storage: 1Gi
  storageClass: ""
  resources:
    requests: {cpu: 100m, memory: 64Mi}
    limits: {memory: 512Mi}

allowFrom: []
serviceMonitor: false
