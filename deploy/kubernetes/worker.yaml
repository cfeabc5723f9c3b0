apiVersion: apps/v1
kind: Deployment
metadata: {name: worker}
spec:
  replicas: 2
  strategy: {rollingUpdate: {maxSurge: 1, maxUnavailable: 0}}
  selector:
    matchLabels: {app: worker}
  template:
    metadata:
      labels: {app: worker}
    spec:
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65534
        fsGroup: 65534
        seccompProfile: {type: RuntimeDefault}
      # Running jobs get 25 seconds.
      terminationGracePeriodSeconds: 30
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: worker}
      containers:
        - name: worker
          image: shop
          command: [awa, worker, run, "shop:client", --queue=email=20, --queue=bulk=10,
                    --health-host=0.0.0.0, --health-port=9180]
          envFrom: [{secretRef: {name: worker}}]
          securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
          resources:
            requests: {cpu: 250m, memory: 256Mi}
          livenessProbe:
            httpGet: {path: /healthz, port: 9180}
            timeoutSeconds: 5
          readinessProbe:
            httpGet: {path: /readyz, port: 9180}
            timeoutSeconds: 5
---
# Prometheus finds the pods by this name, including those that aren't ready.
apiVersion: v1
kind: Service
metadata: {name: worker}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: worker}
  ports: [{port: 9180}]
