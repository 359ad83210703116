# The web console. It needs the Secret "acemq" with the keys broker-url, database-url and
# console-token. It has no TLS: use kubectl port-forward, or a TLS proxy in front of the Service.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: acemq-console
  labels:
    app.kubernetes.io/name: acemq-console
spec:
  # Never two: previews are kept in memory, and consoles would disturb each other's queue reads.
  replicas: 1
  strategy: { type: Recreate }
  selector:
    matchLabels:
      app.kubernetes.io/name: acemq-console
  template:
    metadata:
      labels:
        app.kubernetes.io/name: acemq-console
    spec:
      # Running actions have a minute to stop.
      terminationGracePeriodSeconds: 75
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        # Otherwise each start would make the saved messages readable by the group.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: console
          image: registry.example/acemq:0.4.0
          args:
            - console
            - --url-file=/etc/acemq/broker-url
            - --database-file=/etc/acemq/database-url
            - --token-file=/etc/acemq/console-token
            - --listen=0.0.0.0:8672
            - --path-prefix=/acemq
            # The name under which browsers reach your proxy.
            - --allow-host=ops.example
            - --audit-log=/var/lib/acemq/console-audit.jsonl
            # To log each operator's name, set the header and addresses of your proxy:
            # - --user-header=X-Forwarded-User
            # - --trusted-proxy=192.0.2.10
          env:
            # Optional if the broker uses port 5672 or 5671.
            - name: ACEMQ_MANAGEMENT_URL
              valueFrom:
                secretKeyRef: { name: acemq, key: management-url, optional: true }
          ports:
            - { name: http, containerPort: 8672 }
          startupProbe:
            httpGet: { path: /acemq/healthz, port: http }
            periodSeconds: 2
            failureThreshold: 60
          livenessProbe:
            httpGet: { path: /acemq/healthz, port: http }
            timeoutSeconds: 5
          readinessProbe:
            httpGet: { path: /acemq/healthz, port: http }
            timeoutSeconds: 5
          resources:
            requests: { cpu: 50m, memory: 128Mi }
            limits: { memory: 1Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: secrets, mountPath: /etc/acemq, readOnly: true }
            - { name: state, mountPath: /var/lib/acemq }
            - { name: snapshots, mountPath: /tmp }
      volumes:
        - name: secrets
          secret:
            secretName: acemq
            defaultMode: 288 # 0440
        - name: state
          persistentVolumeClaim: { claimName: acemq-console }
        - name: snapshots
          emptyDir: {}
---
# The audit log, and the only copy of discarded messages.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: acemq-console
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: { storage: 5Gi }
---
apiVersion: v1
kind: Service
metadata:
  name: acemq-console
spec:
  selector:
    app.kubernetes.io/name: acemq-console
  ports:
    - { name: http, port: 8672, targetPort: http }
