# Kubernetes can't modify a Job, so delete the previous one before each deploy.
apiVersion: batch/v1
kind: Job
metadata: {name: migrate}
spec:
  template:
    spec:
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65534
        fsGroup: 65534
        seccompProfile: {type: RuntimeDefault}
      restartPolicy: Never
      containers:
        - name: migrate
          image: shop
          command: [sh, migrate.sh]
          envFrom: [{secretRef: {name: migrate}}]
          securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
