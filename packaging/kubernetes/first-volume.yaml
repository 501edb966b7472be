# The Job in init creates the cluster on this claim, and the StatefulSet then adopts it for its first pod, by its name.
# No kustomization lists it, so that `kubectl delete -k` deletes no data.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-dynafast-0
  labels:
    app.kubernetes.io/name: dynafast
    app.kubernetes.io/component: node
spec: # keep cluster/nodes.yaml the same
  accessModes: [ReadWriteOnce]
  resources:
    requests: { storage: 20Gi }
