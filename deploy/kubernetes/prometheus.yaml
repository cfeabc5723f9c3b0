apiVersion: apps/v1
kind: Deployment
metadata: {name: prometheus}
spec:
  replicas: 1
  strategy: {type: Recreate}  # only one process can use the volume
  selector:
    matchLabels: {app: prometheus}
  template:
    metadata:
      labels: {app: prometheus}
    spec:
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65534
        fsGroup: 65534
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: prometheus
          image: prom/prometheus:v3.5.0
          command: [/bin/prometheus, --config.file=/etc/shop/prometheus.yml,
                    --storage.tsdb.path=/prometheus, "--web.listen-address=0.0.0.0:9090"]
          securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
          volumeMounts:
            - {name: files, mountPath: /etc/shop}
            - {name: metrics, mountPath: /prometheus}
          readinessProbe:
            httpGet: {path: /-/ready, port: 9090}
      volumes:
        - {name: files, secret: {secretName: prometheus-files}}
        - {name: metrics, persistentVolumeClaim: {claimName: metrics}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: metrics}
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 5Gi}
---
apiVersion: v1
kind: Service
metadata: {name: prometheus}
spec:
  selector: {app: prometheus}
  ports: [{port: 9090}]
