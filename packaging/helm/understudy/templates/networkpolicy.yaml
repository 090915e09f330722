{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{- include "understudy.metadata" (list $ "") | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- include "understudy.labels" (list $ "") | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {{- include "understudy.labels" (list $ "") | nindent 14 }}
    - ports: [{port: 3001}, {port: 3002}, {port: 3003}]
    {{- with .Values.networkPolicy.zeromqFrom }}
    - from: {{ toJson . }}
      ports: [{port: 9997}, {port: 9998}, {port: 9999}]
    {{- end }}
{{- end }}
