{{- $name := printf "%s-voters" (include "understudy.name" .) }}
{{- $count := int .Values.voters.replicas }}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "spec" "replicas" 0 | int }}
{{- if lt $count $running }}
{{- fail (printf "voters.replicas cannot be lowered from %d to %d: the cluster could lose its quorum" $running $count) }}
{{- end }}
{{- /* With --wait-for-all, only pod 0 creates a cluster, and only when all pods say that they have none. */}}
{{- $args := list "master" "--wait-for-all" (print "--advertise=$(POD_NAME)." $name) (print "--voters=" $count) (print "--expect=" $count) }}
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "understudy.metadata" (list $ "voters") | nindent 2 }}
spec:
  serviceName: {{ quote $name }}
  replicas: {{ $count }}
  # No voter is ready without the others.
  podManagementPolicy: Parallel
  # Time for a voter to catch up before an update stops the next one.
  minReadySeconds: 10
  selector:
    matchLabels: {{- include "understudy.labels" (list $ "voters") | nindent 6 }}
  template: {{- include "understudy.pod" (dict "root" $ "part" "voters" "port" 3002 "args" $args) | nindent 4 }}
  volumeClaimTemplates:
    - {{- include "understudy.claim" .Values.voters | nindent 6 }}
---
apiVersion: v1
kind: Service
metadata: {{- include "understudy.metadata" (list $ "voters") | nindent 2 }}
spec:
  clusterIP: None
  # Voters need each other's names to become ready.
  publishNotReadyAddresses: true
  selector: {{- include "understudy.labels" (list $ "voters") | nindent 4 }}
  ports:
    - {name: http, port: 3002}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- include "understudy.metadata" (list $ "voters") | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "understudy.labels" (list $ "voters") | nindent 6 }}
