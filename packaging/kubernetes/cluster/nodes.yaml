apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: dynafast
spec:
  replicas: 3 # before you lower this, let the last node leave: see the guide
  serviceName: dynafast
  # A node needs a quorum to be ready, so after a full stop the first pod could not become ready alone.
  podManagementPolicy: Parallel
  # With Parallel, a RollingUpdate stops the next pod even while another is down. ../rollout.py replaces the pods instead.
  updateStrategy: { type: OnDelete }
  minReadySeconds: 30 # rollout.py waits for this, so that a release that fails soon after its start reaches one pod only
  selector:
    matchLabels: &labels
      app.kubernetes.io/name: dynafast
      app.kubernetes.io/component: node
  template:
    metadata:
      labels: *labels
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false # they are variables that begin with DYNAFAST_, like settings
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 7411
        fsGroup: 7411
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      affinity:
        podAntiAffinity: # each pod counts as one replica, so no two may share a machine
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector: { matchLabels: *labels }
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: { matchLabels: *labels }
      containers:
        - name: node
          image: dynafast
          args: [serve]
          envFrom:
            - configMapRef: { name: dynafast-settings }
          env:
            - name: POD_NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
            - name: DYNAFAST_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: DYNAFAST_HOST # the affinity keeps the pods apart, even where Kubernetes' nodes share a kernel
              value: $(DYNAFAST_NAME)
            - name: DYNAFAST_ADVERTISE # a name, which outlasts the pod's IP address
              value: $(DYNAFAST_NAME).dynafast.$(POD_NAMESPACE).svc:7411
            - name: DYNAFAST_JOIN # with seeds, a node never creates a cluster. Three do for any number of nodes
              value: >-
                dynafast-0.dynafast.$(POD_NAMESPACE).svc:7411
                dynafast-1.dynafast.$(POD_NAMESPACE).svc:7411
                dynafast-2.dynafast.$(POD_NAMESPACE).svc:7411
            - name: DYNAFAST_REPLACE # only on an empty volume: take over from a dead node of this name, if there is one
              value: $(DYNAFAST_NAME)
            - name: DYNAFAST_IF_REMOVED # a StatefulSet restarts whatever exits, so a removed node idles, and is not ready
              value: idle
            - name: DYNAFAST_AT # this and the next are for commands that you run with kubectl exec
              value: tls://127.0.0.1:7411
            - name: DYNAFAST_CA
              value: /certs/authority.crt
          ports:
            - { name: native, containerPort: 7411 }
            - { name: redis, containerPort: 6379 }
            - { name: health, containerPort: 7412 }
          startupProbe: # up to half an hour for replaying the write-ahead log
            httpGet: { path: /live, port: health }
            periodSeconds: 2
            failureThreshold: 900
          livenessProbe: # restarts a node that has hung for a minute, never one that only lacks its peers
            httpGet: { path: /live, port: health }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /ready, port: health }
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 3
          resources:
            requests: { cpu: "1", memory: 2Gi }
            limits: { memory: 2Gi }
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: certs, mountPath: /certs, readOnly: true }
      volumes:
        - name: certs
          secret: { secretName: dynafast-certs, defaultMode: 288 } # 0440
  volumeClaimTemplates:
    - metadata:
        name: data
      spec: # keep ../first-volume.yaml the same
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 20Gi }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: dynafast
spec:
  maxUnavailable: 1 # quorums of two out of three tolerate one
  selector:
    matchLabels:
      app.kubernetes.io/name: dynafast
      app.kubernetes.io/component: node
