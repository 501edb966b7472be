# The dashboard, /metrics and the HTTP API, over HTTPS. To deploy it, list this directory in ../cluster/kustomization.yaml.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization

resources:
  - dashboard.yaml
