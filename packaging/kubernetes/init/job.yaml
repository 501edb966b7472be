apiVersion: batch/v1
kind: Job
metadata:
  name: dynafast # kustomization.yaml appends -init
spec:
  backoffLimit: 0 # a refusal is final
  template:
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 7411
        fsGroup: 7411
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: init
          image: dynafast
          args: [init]
          envFrom:
            - configMapRef: { name: dynafast-settings }
          env:
            - name: POD_NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
            - name: DYNAFAST_NAME
              value: dynafast-0
            - name: DYNAFAST_ADVERTISE
              value: $(DYNAFAST_NAME).dynafast.$(POD_NAMESPACE).svc:7411
            - name: DYNAFAST_JOIN # init refuses if one of them responds
              value: >-
                dynafast-0.dynafast.$(POD_NAMESPACE).svc:7411
                dynafast-1.dynafast.$(POD_NAMESPACE).svc:7411
                dynafast-2.dynafast.$(POD_NAMESPACE).svc:7411
          resources:
            requests: { cpu: "1", memory: 2Gi } # as a node, so that a local volume lands where the node fits
            limits: { memory: 2Gi }
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: certs, mountPath: /certs, readOnly: true }
      volumes:
        - name: data
          persistentVolumeClaim: { claimName: data-dynafast-0 }
        - name: certs
          secret: { secretName: dynafast-certs, defaultMode: 288 } # 0440
