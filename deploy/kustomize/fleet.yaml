# Made from deploy/helm by: make kubernetes UPDATE=1
# Only the fleet may use the gossip port. HTTP and DICOM are open to this namespace and to
# allowFrom. Egress is not restricted, so the identity provider and the archives are reachable.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: orthanc
  labels:
    app.kubernetes.io/name: orthanc-oauth
    app.kubernetes.io/instance: orthanc
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: orthanc-oauth
      app.kubernetes.io/instance: orthanc
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: orthanc-oauth
              app.kubernetes.io/instance: orthanc
      ports:
        - {port: 7946, protocol: TCP}
        - {port: 7946, protocol: UDP}
    - from:
        - podSelector: {}
      ports:
        - {port: 8042, protocol: TCP}
        - {port: 4242, protocol: TCP}
---
# Nodes are drained one Orthanc at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: orthanc
  labels:
    app.kubernetes.io/name: orthanc-oauth
    app.kubernetes.io/instance: orthanc
    app.kubernetes.io/component: orthanc
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: orthanc-oauth
      app.kubernetes.io/instance: orthanc
      app.kubernetes.io/component: orthanc
---
# The instances find each other through this headless Service. It includes pods that are not
# ready, because a starting instance contacts its peers before it becomes ready.
apiVersion: v1
kind: Service
metadata:
  name: orthanc-fleet
  labels:
    app.kubernetes.io/name: orthanc-oauth
    app.kubernetes.io/instance: orthanc
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: orthanc-oauth
    app.kubernetes.io/instance: orthanc
  ports:
    - {name: gossip, port: 7946, protocol: TCP}
    - {name: gossip-udp, port: 7946, protocol: UDP}
---
apiVersion: v1
kind: Service
metadata:
  name: orthanc
  labels:
    app.kubernetes.io/name: orthanc-oauth
    app.kubernetes.io/instance: orthanc
    app.kubernetes.io/component: orthanc
spec:
  selector:
    app.kubernetes.io/name: orthanc-oauth
    app.kubernetes.io/instance: orthanc
    app.kubernetes.io/component: orthanc
  ports:
    - {name: http, port: 8042}
    - {name: dicom, port: 4242}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: orthanc
  labels:
    app.kubernetes.io/name: orthanc-oauth
    app.kubernetes.io/instance: orthanc
    app.kubernetes.io/component: orthanc
spec:
  replicas: 3
  serviceName: orthanc-fleet
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: orthanc-oauth
      app.kubernetes.io/instance: orthanc
      app.kubernetes.io/component: orthanc
  template:
    metadata:
      labels:
        app.kubernetes.io/name: orthanc-oauth
        app.kubernetes.io/instance: orthanc
        app.kubernetes.io/component: orthanc
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 90
      serviceAccountName: default
      securityContext:
        runAsNonRoot: true
        runAsUser: 999 # the image's user "orthanc"
        runAsGroup: 999
        fsGroup: 999 # lets this group read the mounted secrets
        fsGroupChangePolicy: OnRootMismatch # avoids changing every stored file at each start
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: orthanc
          image: orthanc-oauth:1.14.0
          env:
            - {name: DICOM_WEB_PLUGIN_ENABLED, value: "true"}
          ports:
            - {name: http, containerPort: 8042}
            - {name: dicom, containerPort: 4242}
            - {name: gossip, containerPort: 7946, protocol: TCP}
            - {name: gossip-udp, containerPort: 7946, protocol: UDP}
          # The probes do not use the status route. An outage of the identity provider must not
          # take Orthanc out of service, and a restart would not fix it.
          startupProbe:
            tcpSocket: {port: http}
            periodSeconds: 2
            failureThreshold: 10800 # 6 h, because Orthanc does not respond while it upgrades a large index
          readinessProbe:
            tcpSocket: {port: http}
          livenessProbe:
            exec:
              command: [orthanc-oauth, live, --user, probe, --password-file, /run/oauth/probe.password]
            periodSeconds: 20
            timeoutSeconds: 10
            failureThreshold: 6
          # Kubernetes needs a moment to route requests to other pods, and Orthanc stops
          # accepting requests as soon as it gets the signal.
          lifecycle:
            preStop:
              exec: {command: [sleep, "5"]}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          resources:
            limits:
              memory: 4Gi
            requests:
              cpu: 500m
              memory: 1Gi
          volumeMounts:
            - {name: data, mountPath: /var/lib/orthanc/db}
            - {name: config, mountPath: /etc/orthanc, readOnly: true}
            - {name: oauth, mountPath: /run/oauth, readOnly: true}
            # The image's entrypoint writes to these two folders. It would also write a host ID,
            # which keeps the UIDs generated by different pods distinct.
            - {name: tmp, mountPath: /tmp}
            - {name: plugins, mountPath: /run/orthanc/plugins}
            - {name: config, mountPath: /etc/hostid, subPath: hostid, readOnly: true}
      volumes:
        - {name: tmp, emptyDir: {}}
        - {name: plugins, emptyDir: {}}
        - name: config
          projected:
            defaultMode: 0400
            sources:
              - secret: {name: orthanc-configuration}
              - secret:
                  name: orthanc-fleet
                  items:
                    - {key: users.json, path: users.json}
              - downwardAPI:
                  items:
                    - {path: hostid, fieldRef: {fieldPath: metadata.uid}}
        - name: oauth
          projected:
            defaultMode: 0400
            sources:
              - secret:
                  name: orthanc-fleet
                  items:
                    - {key: gossip.key, path: gossip.key}
                    - {key: probe.password, path: probe.password}
              - secret: {name: orthanc-clients}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 100Gi}
