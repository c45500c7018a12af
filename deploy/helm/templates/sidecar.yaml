{{- if .Values.sidecar.enabled }}
{{- /* helm upgrade --reuse-values leaves out the chart's defaults, and Kubernetes cannot add a volume to a StatefulSet later. */}}
{{- if not (hasKey .Values.sidecar "storage") }}
{{- fail (printf `sidecar.storage has no value. To keep each sidecar's list of unsent studies in an emptyDir, which a replaced pod loses, add --set sidecar.storage="". To give each sidecar a volume, add --set sidecar.storage=1Gi. If the StatefulSet %[1]s-sidecar already exists without volumes, first resend what its pods list, and run "kubectl delete statefulset %[1]s-sidecar" while nothing is sent` .Release.Name) }}
{{- end }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ .Release.Name }}-sidecar-configuration
  labels: {{- include "fleet" . | nindent 4 }}
stringData:
  sidecar.json: |
    {{- include "sidecar.json" . | nindent 4 }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-sidecar
  labels: {{- include "sidecar" . | nindent 4 }}
spec:
  selector: {{- include "sidecar" . | nindent 4 }}
  ports:
    - {name: https, port: 8043}
    - {name: admin, port: 8044}
---
apiVersion: apps/v1
kind: StatefulSet # Each pod keeps its list of unsent studies when it is replaced.
metadata:
  name: {{ .Release.Name }}-sidecar
  labels: {{- include "sidecar" . | nindent 4 }}
spec:
  {{- if hasKey .Values.sidecar "replicas" }}
  replicas: {{ .Values.sidecar.replicas }}
  {{- end }}
  serviceName: {{ .Release.Name }}-fleet
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "sidecar" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "sidecar" . | nindent 8 }}
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      annotations:
        checksum/config: {{ include "sidecar.json" . | sha256sum }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- with .Values.podSpec }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
      serviceAccountName: {{ include "serviceAccount" . }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001 # the image's user
        runAsGroup: 10001
        fsGroup: 10001 # lets this group read the mounted secrets
        fsGroupChangePolicy: OnRootMismatch # leaves the files of the list at mode 0600
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: sidecar
          image: {{ .Values.sidecar.image }}
          ports:
            - {name: https, containerPort: 8043}
            - {name: admin, containerPort: 8044}
            - {name: gossip, containerPort: 7946, protocol: TCP}
            - {name: gossip-udp, containerPort: 7946, protocol: UDP}
          # The probes do not use the status route. An outage of the identity provider must not
          # take the sidecar out of service, and a restart would not fix it.
          # The startup probe delays readiness until the sidecar has derived its keys, for at most 30 s.
          startupProbe:
            httpGet: {path: "/dicomweb-oauth/live?ready", port: admin, scheme: HTTPS}
            periodSeconds: 2
            timeoutSeconds: 10
            failureThreshold: 75 # 30 s for the keys, and the 2 min that the liveness probe allows
          readinessProbe:
            tcpSocket: {port: https}
          livenessProbe:
            httpGet: {path: /dicomweb-oauth/live, port: admin, scheme: HTTPS}
            periodSeconds: 20
            timeoutSeconds: 10
            failureThreshold: 6
          {{- if semverCompare ">=1.30.0-0" .Capabilities.KubeVersion.Version }}
          # Kubernetes needs a moment to route requests to other pods. The image has no sleep
          # program, and older clusters lack the built-in sleep action.
          lifecycle:
            preStop:
              sleep: {seconds: 5}
          {{- end }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          resources: {{- toYaml .Values.sidecar.resources | nindent 12 }}
          volumeMounts:
            - {name: tmp, mountPath: /tmp} # for signed uploads to AWS
            - {name: config, mountPath: /config, readOnly: true}
            - {name: tls, mountPath: /run/tls, readOnly: true}
            - {name: oauth, mountPath: /run/oauth, readOnly: true}
            - {name: state, mountPath: /state}
      volumes:
        - {name: tmp, emptyDir: {}}
        - name: config
          secret:
            secretName: {{ .Release.Name }}-sidecar-configuration
            defaultMode: 0400
        - name: tls
          secret:
            secretName: {{ required "sidecar.tlsSecret: set this to the name of a Secret of type kubernetes.io/tls, because the connection carries patient data and passwords" .Values.sidecar.tlsSecret }}
            defaultMode: 0400
        {{- include "secrets" (dict "root" . "keys" (list "gossip.key" "users" "admin.token")) | nindent 8 }}
  {{- if not .Values.sidecar.storage }}
        - {name: state, emptyDir: {}}
  {{- else }}
  volumeClaimTemplates:
    - metadata:
        name: state
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.sidecar.storageClass }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.sidecar.storage }}}
  {{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .Release.Name }}-sidecar
  labels: {{- include "sidecar" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "sidecar" . | nindent 6 }}
{{- end }}
