{{/* The pod template of every part. Takes (dict "root" $ "part" PART "port" HTTP_PORT "args" ARGUMENTS). */}}
{{- define "understudy.pod" -}}
{{- $isNode := has .part (list "voters" "workers") -}}
{{- $spec := include "understudy.podSpec" (set . "isNode" $isNode) | fromYaml -}}
metadata:
  labels: {{- include "understudy.labels" (list .root .part) | nindent 4 }}
  {{- if $isNode }}
  annotations:
    checksum/settings: {{ include "understudy.settings" (list .root .part) | sha256sum | quote }}
  {{- end }}
spec: {{- mergeOverwrite $spec ((get .root.Values .part).pod | default dict) | toYaml | nindent 2 }}
{{- end }}

{{- define "understudy.podSpec" -}}
{{- $values := .root.Values -}}
{{- $own := get $values .part -}}
{{- $name := include "understudy.name" .root -}}
{{- $service := eq .part "web" | ternary $name (printf "%s-%s" $name .part) -}}
{{- $qualified := printf "%s.%s" $service .root.Release.Namespace -}}
{{- $hosts := list $service $qualified (print $qualified ".svc") (print $qualified ".svc." $values.clusterDomain) -}}
automountServiceAccountToken: false
enableServiceLinks: false
# The pause process then reaps what jobs leave behind.
shareProcessNamespace: {{ .isNode }}
securityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
affinity:
  podAntiAffinity:
    preferredDuringSchedulingIgnoredDuringExecution:
      - weight: 100
        podAffinityTerm:
          topologyKey: kubernetes.io/hostname
          labelSelector:
            matchLabels: {{- include "understudy.labels" (list .root .part) | nindent 14 }}
containers:
  - name: understudy
    image: {{ printf "%s:%s" $values.image.repository ($values.image.tag | default .root.Chart.AppVersion) | quote }}
    imagePullPolicy: {{ $values.image.pullPolicy | quote }}
    args: {{ append .args (printf "--listen=0.0.0.0:%d" .port) | toJson }}
    env:
      - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
      - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
      # For commands in `kubectl exec`.
      - {name: UNDERSTUDY_SERVER, value: "http://127.0.0.1:{{ .port }}"}
      - {name: UNDERSTUDY_TOKEN_FILE, value: /run/understudy/token}
      - {name: UNDERSTUDY_ALLOWED_HOSTS, value: {{ concat $hosts $values.allowedHosts | join "," | quote }}}
      {{- if and $values.logs.enabled (ne .part "logs") }}
      - {name: UNDERSTUDY_LOGGER, value: "tcp://{{ $name }}-logs:9995"}
      - {name: UNDERSTUDY_LOGDB, value: "http://{{ $name }}-logs:3003"}
      {{- end }}
      {{- if .isNode }}
      - {name: UNDERSTUDY_CONFIG, value: /etc/understudy/{{ .part }}.toml}
      - {name: UNDERSTUDY_CLUSTER_KEY_FILE, value: /run/understudy/cluster.key}
      # A node makes its folder private, and the volume's own belongs to root.
      - {name: UNDERSTUDY_DATA, value: /var/lib/understudy/data}
      - {name: UNDERSTUDY_JOIN, value: {{ include "understudy.voters" (list .root "") | quote }}}
      {{- end }}
      {{- range $own.env }}
      - {{ toJson . }}
      {{- end }}
    ports:
      - {name: http, containerPort: {{ .port }}}
    startupProbe: {httpGet: {path: /livez, port: http}, periodSeconds: 2, timeoutSeconds: 2, failureThreshold: 300}
    livenessProbe: {httpGet: {path: /livez, port: http}, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6}
    readinessProbe: {httpGet: {path: /readyz, port: http}, periodSeconds: 3, timeoutSeconds: 3}
    resources: {{ $own.resources | default dict | toJson }}
    securityContext:
      allowPrivilegeEscalation: false
      readOnlyRootFilesystem: true
      capabilities: {drop: [ALL]}
    volumeMounts:
      - {name: data, mountPath: /var/lib/understudy}
      - {name: tmp, mountPath: /tmp}
      - {name: secrets, mountPath: /run/understudy, readOnly: true}
      {{- if .isNode }}
      - {name: settings, mountPath: /etc/understudy, readOnly: true}
      {{- end }}
      {{- range $own.volumeMounts }}
      - {{ toJson . }}
      {{- end }}
volumes:
  {{- if not $own.storage }}
  - {name: data, emptyDir: {}}
  {{- end }}
  - {name: tmp, emptyDir: {}}
  - name: secrets
    secret:
      secretName: {{ include "understudy.secret" .root | quote }}
      defaultMode: 0440
      items:
        - {key: token, path: token}
        {{- if .isNode }}
        - {key: cluster.key, path: cluster.key}
  - {name: settings, configMap: {name: {{ quote $name }}}}
        {{- end }}
  {{- range $own.volumes }}
  - {{ toJson . }}
  {{- end }}
{{- end }}
