apiVersion: v2
name: orthanc-oauth
description: Orthancs that share one OAuth2 token for their remote DICOMweb servers, and a sidecar for clients that load no plugin
type: application
version: 1.14.0
appVersion: 1.14.0
kubeVersion: ">=1.25.0-0"
