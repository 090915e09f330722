{{- if .Values.logs.enabled }}
{{- /* --insecure is for the port 9995, which has no authentication. HTTP still needs the token. */}}
{{- $args := list "logdb" "--pull=tcp://0.0.0.0:9995" "--insecure" "--database=sqlite:/var/lib/understudy/data/logs.sqlite" }}
{{- $args = append $args (print "--servers=" (include "understudy.voters" (list $ "http://"))) }}
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "understudy.metadata" (list $ "logs") | nindent 2 }}
spec:
  serviceName: "{{ include "understudy.name" . }}-logs"
  replicas: 1
  selector:
    matchLabels: {{- include "understudy.labels" (list $ "logs") | nindent 6 }}
  template: {{- include "understudy.pod" (dict "root" $ "part" "logs" "port" 3003 "args" $args) | nindent 4 }}
  volumeClaimTemplates:
    - {{- include "understudy.claim" .Values.logs | nindent 6 }}
---
apiVersion: v1
kind: Service
metadata: {{- include "understudy.metadata" (list $ "logs") | nindent 2 }}
spec:
  selector: {{- include "understudy.labels" (list $ "logs") | nindent 4 }}
  ports:
    - {name: http, port: 3003}
    - {name: lines, port: 9995}
{{- end }}
