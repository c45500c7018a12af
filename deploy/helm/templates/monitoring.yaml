{{- if and .Values.serviceMonitor .Values.orthanc.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "orthanc" . | nindent 4 }}
spec:
  jobLabel: app.kubernetes.io/instance # The fleet alerts need one job per fleet.
  selector:
    matchLabels: {{- include "orthanc" . | nindent 6 }}
  endpoints:
    - port: http
      path: /dicomweb-oauth/metrics
      basicAuth:
        username: {name: {{ include "fleetSecret" . }}, key: probe.user}
        password: {name: {{ include "fleetSecret" . }}, key: probe.password}
{{- end }}
{{- if and .Values.serviceMonitor .Values.sidecar.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ .Release.Name }}-sidecar
  labels: {{- include "sidecar" . | nindent 4 }}
spec:
  jobLabel: app.kubernetes.io/instance
  selector:
    matchLabels: {{- include "sidecar" . | nindent 6 }}
  endpoints:
    - port: admin
      path: /dicomweb-oauth/metrics
      scheme: https
      authorization:
        credentials: {name: {{ include "fleetSecret" . }}, key: admin.token}
      tlsConfig:
        serverName: {{ .Release.Name }}-sidecar
        ca:
          secret: {name: {{ .Values.sidecar.tlsSecret }}, key: ca.crt}
{{- end }}
