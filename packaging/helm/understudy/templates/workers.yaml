{{- $args := list "worker" "--ephemeral" "--advertise=$(POD_IP)" }}
apiVersion: apps/v1
kind: Deployment
metadata: {{- include "understudy.metadata" (list $ "workers") | nindent 2 }}
spec:
  {{- if not (kindIs "invalid" .Values.workers.replicas) }}
  replicas: {{ int .Values.workers.replicas }}
  {{- end }}
  selector:
    matchLabels: {{- include "understudy.labels" (list $ "workers") | nindent 6 }}
  template: {{- include "understudy.pod" (dict "root" $ "part" "workers" "port" 3002 "args" $args) | nindent 4 }}
