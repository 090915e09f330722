{{- $args := list "client-web" (print "--servers=" (include "understudy.voters" (list $ "http://"))) }}
apiVersion: apps/v1
kind: Deployment
metadata: {{- include "understudy.metadata" (list $ "web") | nindent 2 }}
spec:
  replicas: {{ int .Values.web.replicas }}
  selector:
    matchLabels: {{- include "understudy.labels" (list $ "web") | nindent 6 }}
  template: {{- include "understudy.pod" (dict "root" $ "part" "web" "port" 3001 "args" $args) | nindent 4 }}
---
apiVersion: v1
kind: Service
metadata: {{- include "understudy.metadata" (list $ "") | nindent 2 }}
spec:
  type: {{ quote .Values.web.serviceType }}
  selector: {{- include "understudy.labels" (list $ "web") | nindent 4 }}
  ports:
    - {name: http, port: 3001}
