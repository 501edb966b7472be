apiVersion: apps/v1
kind: Deployment
metadata:
  name: dynafast-gateway
spec:
  replicas: 2
  selector:
    matchLabels: &labels
      app.kubernetes.io/name: dynafast
      app.kubernetes.io/component: gateway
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
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: { matchLabels: *labels }
      containers:
        - name: gateway
          image: dynafast
          args: [dynamodb, --listen, "0.0.0.0:8000", --certs, /certs, --token, "@/token/token"]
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
            - { name: https, containerPort: 8000 }
          readinessProbe: # fails while the gateway reaches no node
            httpGet: { path: /, port: https, scheme: HTTPS }
            periodSeconds: 5
            timeoutSeconds: 3
          resources:
            requests: { cpu: 250m, memory: 1Gi }
            limits: { memory: 1Gi }
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: certs, mountPath: /certs, readOnly: true }
            - { name: token, mountPath: /token, readOnly: true }
      volumes:
        - name: certs
          secret: { secretName: dynafast-web-certs, defaultMode: 288 } # 0440
        - name: token
          secret: { secretName: dynafast-gateway-token, defaultMode: 288 }
---
apiVersion: v1
kind: Service
metadata:
  name: dynafast-gateway
spec:
  selector:
    app.kubernetes.io/name: dynafast
    app.kubernetes.io/component: gateway
  ports:
    - { name: https, port: 8000, targetPort: https }
