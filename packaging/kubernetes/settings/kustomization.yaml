# What `init` and `cluster` must agree on. docs/operations/kubernetes.md is the guide.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component

namespace: dynafast

images:
  - name: dynafast
    newName: registry.example.com/dynafast # built from packaging/Containerfile
    newTag: "0.7.0.dev0"

# Any node setting can go here. A change reaches the nodes when you apply `cluster` and run ../rollout.py.
configMapGenerator:
  - name: dynafast-settings
    literals:
      - DYNAFAST_DATA=/data/node # the root of a volume may hold lost+found
      - DYNAFAST_CERTS=/certs
      - DYNAFAST_LISTEN=0.0.0.0:7411
      - DYNAFAST_REDIS=0.0.0.0:6379
      - DYNAFAST_HEALTH=0.0.0.0:7412
