# Creates the cluster on ../first-volume.yaml. Apply it once, by hand, and keep it out of continuous deployment:
# if that volume were empty while all seeds are down, it would create a second cluster.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization

# The Job gets its own copy of the settings, so that deleting it takes nothing from the nodes.
nameSuffix: -init

resources:
  - job.yaml

components:
  - ../settings
