{{/* Labels of what belongs to one fleet. */}}
{{- define "fleet" -}}
app.kubernetes.io/name: orthanc-oauth
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- define "orthanc" -}}
{{ include "fleet" . }}
app.kubernetes.io/component: orthanc
{{- end }}

{{- define "sidecar" -}}
{{ include "fleet" . }}
app.kubernetes.io/component: sidecar
{{- end }}

{{- define "fleetSecret" -}}
{{ .Values.fleetSecret | default (printf "%s-fleet" .Release.Name) }}
{{- end }}

{{- define "serviceAccount" -}}
{{ .Values.serviceAccount.name | default (empty .Values.serviceAccount.annotations | ternary "default" .Release.Name) }}
{{- end }}

{{/* The section DicomWebOAuth. */}}
{{- define "section" -}}
{{- $section := dict "CacheBackend" "gossip" }}
{{- if eq (.Values.oauth.CacheBackend | default "gossip") "gossip" }}
  {{- $_ := set $section "Gossip" (dict "Peers" (list (printf "%s-fleet" .Release.Name)) "SecretKeyFile" "/run/oauth/gossip.key") }}
{{- end }}
{{- mergeOverwrite $section (deepCopy .Values.oauth) | toJson }}
{{- end }}

{{/* The image's entrypoint copies its plugins to /run/orthanc/plugins, and replaces $name with
an environment variable. Every $name except $HOSTNAME is escaped, because only that one differs
between pods. Orthanc's default DatabaseServerIdentifier changes with a pod's MAC address, so a
recreated pod would not find its unfinished jobs; the pod's name is stable. */}}
{{- define "orthanc.json" -}}
{{- $config := merge (dict "DicomWebOAuth" (include "section" . | fromJson)) .Values.orthanc.config (dict "DatabaseServerIdentifier" "$HOSTNAME") }}
{{- with $config.Plugins }}
  {{- $_ := set $config "Plugins" (append . "/run/orthanc/plugins" | uniq) }}
{{- end }}
{{- regexReplaceAll "[$]([A-Za-z0-9_])" (toPrettyJson $config) "\\u0024${1}" | replace "\\u0024HOSTNAME" "$HOSTNAME" }}
{{- end }}

{{/* The cluster counts the 5 seconds of preStop as well. */}}
{{- define "sidecar.json" -}}
{{- $own := dict
  "Listen" "0.0.0.0:8043" "AdminListen" "0.0.0.0:8044"
  "ListenTLS" (dict "CertFile" "/run/tls/tls.crt" "KeyFile" "/run/tls/tls.key")
  "UsersFile" "/run/oauth/users" "AdminTokenFile" "/run/oauth/admin.token"
  "StopTimeoutSeconds" (max 3 (sub (int (.Values.podSpec.terminationGracePeriodSeconds | default 30)) 5)) }}
{{- $outside := pick .Values.orthanc.config "HttpProxy" "HttpsCACertificates" "HttpsVerifyPeers" }}
{{- merge (dict "DicomWebOAuth" (mergeOverwrite $own (include "section" . | fromJson))) $outside | toPrettyJson }}
{{- end }}

{{/* A volume with the fleet's secrets that are named, and all of clientSecrets. */}}
{{- define "secrets" -}}
- name: oauth
  projected:
    defaultMode: 0400
    sources:
      - secret:
          name: {{ include "fleetSecret" .root }}
          items:
            {{- range .keys }}
            - {key: {{ . }}, path: {{ . }}}
            {{- end }}
      {{- with .root.Values.clientSecrets }}
      - secret: {name: {{ . }}}
      {{- end }}
{{- end }}
