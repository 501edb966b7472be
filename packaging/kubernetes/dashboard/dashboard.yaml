apiVersion: apps/v1
kind: Deployment
metadata:
  name: dynafast-dashboard
spec:
  replicas: 1
  selector:
    matchLabels: &labels
      app.kubernetes.io/name: dynafast
      app.kubernetes.io/component: dashboard
  template:
    metadata:
      labels: *labels
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 7411
        fsGroup: 7411
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: dashboard
          image: dynafast
          args: [web, --listen, "0.0.0.0:7480", --certs, /certs]
          env:
            - name: POD_NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
            - name: DYNAFAST_AT
              value: >-
                tls://dynafast-0.dynafast.$(POD_NAMESPACE).svc:7411
                tls://dynafast-1.dynafast.$(POD_NAMESPACE).svc:7411
                tls://dynafast-2.dynafast.$(POD_NAMESPACE).svc:7411
            - name: DYNAFAST_CA
              value: /certs/authority.crt
          ports:
            - { name: https, containerPort: 7480 }
          readinessProbe: # the page, which is of most use while the cluster is down
            httpGet: { path: /, port: https, scheme: HTTPS }
            periodSeconds: 5
            timeoutSeconds: 3
          resources:
            requests: { cpu: 250m, memory: 512Mi }
            limits: { memory: 512Mi }
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: certs, mountPath: /certs, readOnly: true }
      volumes:
        - name: certs
          secret: { secretName: dynafast-web-certs, defaultMode: 288 } # 0440
---
apiVersion: v1
kind: Service
metadata:
  name: dynafast-dashboard
spec:
  selector:
    app.kubernetes.io/name: dynafast
    app.kubernetes.io/component: dashboard
  ports:
    - { name: https, port: 7480, targetPort: https }
