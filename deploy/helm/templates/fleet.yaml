# The instances find each other through this headless Service. It includes pods that are not
# ready, because a starting instance contacts its peers before it becomes ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-fleet
  labels: {{- include "fleet" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "fleet" . | nindent 4 }}
  ports:
    - {name: gossip, port: 7946, protocol: TCP}
    - {name: gossip-udp, port: 7946, protocol: UDP}
---
# Only the fleet may use the gossip port. HTTP and DICOM are open to this namespace and to
# allowFrom. Egress is not restricted, so the identity provider and the archives are reachable.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "fleet" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "fleet" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {{- include "fleet" . | nindent 14 }}
      ports:
        - {port: 7946, protocol: TCP}
        - {port: 7946, protocol: UDP}
    - from:
        - podSelector: {}
        {{- with .Values.allowFrom }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      ports:
        {{- if .Values.orthanc.enabled }}
        - {port: 8042, protocol: TCP}
        - {port: 4242, protocol: TCP}
        {{- end }}
        {{- if .Values.sidecar.enabled }}
        - {port: 8043, protocol: TCP}
        - {port: 8044, protocol: TCP}
        {{- end }}
{{- with .Values.serviceAccount.annotations }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "serviceAccount" $ }}
  labels: {{- include "fleet" $ | nindent 4 }}
  annotations: {{- toYaml . | nindent 4 }}
{{- end }}
