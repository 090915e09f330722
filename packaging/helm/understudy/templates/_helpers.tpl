{{/* The beginning of all names. It leaves room for what StatefulSets append. */}}
{{- define "understudy.name" -}}
{{- $name := ternary .Release.Name (printf "%s-understudy" .Release.Name) (contains "understudy" .Release.Name) -}}
{{- $name | trunc 45 | trimSuffix "-" -}}
{{- end }}

{{- define "understudy.secret" -}}
{{- .Values.existingSecret | default (include "understudy.name" .) -}}
{{- end }}

{{/* Takes (list $ PART), or (list $ "") for the whole release. */}}
{{- define "understudy.labels" -}}
app.kubernetes.io/name: understudy
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
{{- with last . }}
app.kubernetes.io/component: {{ . }}
{{- end }}
{{- end }}

{{/* Takes the same. */}}
{{- define "understudy.metadata" -}}
name: {{ list (include "understudy.name" (first .)) (last .) | compact | join "-" | quote }}
namespace: {{ (first .).Release.Namespace | quote }}
labels: {{- include "understudy.labels" . | nindent 2 }}
{{- end }}

{{/* The HTTP addresses of the voters, with commas. Takes (list $ PREFIX). */}}
{{- define "understudy.voters" -}}
{{- $name := printf "%s-voters" (include "understudy.name" (first .)) -}}
{{- range $k := until (int (first .).Values.voters.replicas) -}}
{{ if $k }},{{ end }}{{ last $ }}{{ $name }}-{{ $k }}.{{ $name }}:3002
{{- end -}}
{{- end }}

{{/* Takes (list PREFIX TABLE). Helm's toToml would write 3 as 3.0; the JSON of a value is valid TOML. */}}
{{- define "understudy.toml" -}}
{{- range $key, $value := last . -}}
{{- $path := print (first $) (toJson $key) -}}
{{- if kindIs "map" $value }}{{ include "understudy.toml" (list (print $path ".") $value) }}
{{- else if not (kindIs "invalid" $value) }}{{ $path }} = {{ toJson $value }}
{{ end -}}
{{- end -}}
{{- end }}

{{/* The settings file of "voters" or "workers". Takes (list $ PART). */}}
{{- define "understudy.settings" -}}
{{- $values := deepCopy (first .).Values -}}
{{- $base := dict "worker" (dict "allow" $values.allow) -}}
{{- $all := mergeOverwrite $base ($values.settings | default dict) ((get $values (last .)).settings | default dict) -}}
{{- include "understudy.toml" (list "" $all) -}}
{{- end }}

{{/* Takes the values of a part. */}}
{{- define "understudy.claim" -}}
metadata:
  name: data
spec:
  accessModes: [ReadWriteOnce]
  {{- with .storageClass }}
  storageClassName: {{ quote . }}
  {{- end }}
  resources:
    requests:
      storage: {{ quote .storage }}
{{- end }}
