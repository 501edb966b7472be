# The nodes. Apply ../init once before this; this one can be applied any number of times.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization

resources:
  - nodes.yaml
  - services.yaml
  # - ../gateway
  # - ../dashboard

components:
  - ../settings
