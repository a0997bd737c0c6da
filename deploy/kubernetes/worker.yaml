# These workers serve every queue. To scale sets of queues separately, copy this file for each set. Change
# worker-default, add --queues with the set, and add them to the URL, as in /backlog?queues=default,mail.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: worker-default
  namespace: shop
spec:
  # KEDA sets the replicas. Without KEDA, add `replicas: 2` and delete the ScaledObject.
  strategy:
    rollingUpdate: {maxUnavailable: 0}
  selector:
    matchLabels: {app: worker-default}
  template:
    metadata:
      labels: {app: worker-default}
    spec:
      terminationGracePeriodSeconds: 360  # Longer than DRAIN_SECONDS, and than any job that can't be repeated.
      automountServiceAccountToken: false
      containers:
        - name: worker
          image: shop:1.0
          args:
            - python
            - manage.py
            - pgbroker_worker
            - --concurrency=10
            - --no-maintenance
            - --health-host=0.0.0.0
            - --health-port=8081
          envFrom:
            - secretRef: {name: shop}
          resources:
            requests: {cpu: 250m, memory: 256Mi}
            limits: {memory: 1Gi}
          securityContext:
            runAsNonRoot: true
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
            seccompProfile: {type: RuntimeDefault}
          ports:
            - {name: health, containerPort: 8081}
          startupProbe:
            httpGet: {path: /livez, port: health}
            periodSeconds: 2
            failureThreshold: 60
          livenessProbe:
            httpGet: {path: /livez, port: health}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 3
          readinessProbe:
            httpGet: {path: /readyz, port: health}
            periodSeconds: 5
            timeoutSeconds: 5
---
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: worker-default
  namespace: shop
spec:
  scaleTargetRef: {name: worker-default}
  minReplicaCount: 2
  maxReplicaCount: 8  # Each uses up to 12 connections: two, and one per slot. Check max_connections.
  triggers:
    - type: metrics-api
      name: age
      metricType: Value
      metadata:
        url: http://reaper.shop.svc:8081/backlog
        valueLocation: oldest_pending_age_seconds
        targetValue: "120"  # Replaced by the target of the formula.
  advanced:
    # The autoscaler asks for ceil(ready pods * formula / target) pods: twice as many, half, or the same number.
    scalingModifiers:
      formula: "age > 120 ? 2.0 : (age < 30 ? 0.5 : 1.0)"
      target: "1"
      metricType: Value
    horizontalPodAutoscalerConfig:
      behavior:
        scaleUp:
          stabilizationWindowSeconds: 0
          policies:
            - {type: Percent, value: 100, periodSeconds: 60}
        scaleDown:
          # The highest recommendation in the window applies, so one reading of 30 or more restarts the wait.
          stabilizationWindowSeconds: 300
