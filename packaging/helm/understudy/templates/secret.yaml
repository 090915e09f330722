{{- if not .Values.existingSecret }}
{{- $kept := (lookup "v1" "Secret" .Release.Namespace (include "understudy.name" .)).data | default dict }}
apiVersion: v1
kind: Secret
metadata:
  {{- include "understudy.metadata" (list $ "") | nindent 2 }}
  annotations:
    # It outlives the release, as the volumes do.
    helm.sh/resource-policy: keep
data:
  cluster.key: {{ get $kept "cluster.key" | default (randBytes 32 | b64enc) | quote }}
  token: {{ get $kept "token" | default (randAlphaNum 43 | b64enc) | quote }}
{{- end }}
