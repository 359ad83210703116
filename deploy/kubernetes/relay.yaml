# The outbox relay. It needs the Secret "acemq" with the keys broker-url and database-url.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: acemq-relay
  labels:
    app.kubernetes.io/name: acemq-relay
spec:
  # The relays share the work. Once records have ordering keys, one is active and the other stands by.
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/name: acemq-relay
  template:
    metadata:
      labels:
        app.kubernetes.io/name: acemq-relay
    spec:
      # Longer than --drain-timeout.
      terminationGracePeriodSeconds: 30
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: { type: RuntimeDefault }
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: acemq-relay
      containers:
        - name: relay
          image: registry.example/acemq:0.4.0
          args:
            - relay
            - --url-file=/etc/acemq/broker-url
            - --database-file=/etc/acemq/database-url
            - --listen=0.0.0.0:9464
            - --drain-timeout=20s
            # Keeps the pod and its metrics up if a server is unreachable at startup.
            - --wait
            - --json
          ports:
            - { name: acemq-metrics, containerPort: 9464 }
          # The port opens after the relay has counted the backlog.
          startupProbe:
            httpGet: { path: /acemq-health/liveness, port: acemq-metrics }
            periodSeconds: 2
            failureThreshold: 150
          livenessProbe:
            httpGet: { path: /acemq-health/liveness, port: acemq-metrics }
            timeoutSeconds: 5
          readinessProbe:
            httpGet: { path: /acemq-health/readiness, port: acemq-metrics }
            periodSeconds: 5
          resources:
            requests: { cpu: 50m, memory: 64Mi }
            limits: { memory: 256Mi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: secrets, mountPath: /etc/acemq, readOnly: true }
      volumes:
        - name: secrets
          secret:
            secretName: acemq
            defaultMode: 288 # 0440
            items:
              - { key: broker-url, path: broker-url }
              - { key: database-url, path: database-url }
