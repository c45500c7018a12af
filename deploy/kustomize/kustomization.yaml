# Three Orthancs that share one token. docs/install/kubernetes.md lists the secrets that they need:
#
#   kubectl apply -k deploy/kustomize
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [fleet.yaml]
secretGenerator:
  - name: orthanc-configuration
    files: [orthanc.json]
images:
  - name: orthanc-oauth # deploy/image/orthanc builds it
    newTag: 1.14.0
