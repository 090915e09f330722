apiVersion: v1
kind: ConfigMap
metadata: {{- include "understudy.metadata" (list $ "") | nindent 2 }}
data:
  voters.toml: | {{- include "understudy.settings" (list $ "voters") | trim | nindent 4 }}
  workers.toml: | {{- include "understudy.settings" (list $ "workers") | trim | nindent 4 }}
