# Creates the cluster on the first node's volume. Apply it once, by hand, and keep it out of continuous deployment:
# if that volume were empty while all seeds are down, it would create a second cluster.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization

resources:
  - job.yaml

components:
  - ../settings
