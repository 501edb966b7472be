# Gives each pod its name. Nodes and native clients connect to pods directly.
apiVersion: v1
kind: Service
metadata:
  name: dynafast
spec:
  clusterIP: None
  publishNotReadyAddresses: true # nodes must find each other to become ready
  selector:
    app.kubernetes.io/name: dynafast
    app.kubernetes.io/component: node
  ports:
    - { name: native, port: 7411, targetPort: native }
---
# One address for Redis clients, which leads to the ready nodes.
apiVersion: v1
kind: Service
metadata:
  name: dynafast-redis
spec:
  selector:
    app.kubernetes.io/name: dynafast
    app.kubernetes.io/component: node
  ports:
    - { name: redis, port: 6379, targetPort: redis }
